//! The client's side of handshakes.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::error::{Error, ErrorKind};
use crate::identity::Identity;
use crate::provider::{Versions, provider};
use crate::trust::Trust;

/// Whether the server's certificate must name the host. Its chain is checked in any case.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum HostNameCheck {
    #[default]
    On,
    Off,
}

#[derive(Clone, Default, Debug)]
pub struct ClientOptions {
    /// None for the host's authorities.
    pub trust: Option<Trust>,
    /// Shown to a server that asks for a certificate.
    pub identity: Option<Identity>,
    pub host_name_check: HostNameCheck,
    pub versions: Versions,
}

/// What the next handshake uses. Clones share it. A replacement leaves open connections alone.
#[derive(Clone)]
pub struct Connector(Arc<RwLock<Arc<ClientConfig>>>);

impl Connector {
    /// # Errors
    /// No authority is named, and the host has none.
    pub fn new(options: &ClientOptions) -> Result<Self, Error> {
        options.config().map(Self::from_config)
    }

    pub fn from_config(config: impl Into<Arc<ClientConfig>>) -> Self {
        Self(Arc::new(RwLock::new(config.into())))
    }

    /// # Errors
    /// As [`Connector::new`]. Then nothing has changed.
    pub fn replace(&self, options: &ClientOptions) -> Result<(), Error> {
        options.config().map(|config| self.replace_config(config))
    }

    pub fn replace_config(&self, config: impl Into<Arc<ClientConfig>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = config.into();
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The name that a server's certificate must have. An IPv6 address may stand in brackets.
///
/// # Errors
/// It is neither a host name nor an address.
pub fn server_name(host: &str) -> Result<ServerName<'static>, Error> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        let text = format!("{host:?} is no name or address that a certificate can have");
        Error::new(ErrorKind::Setting, text)
    })
}

impl ClientOptions {
    fn config(&self) -> Result<ClientConfig, Error> {
        let wrong = |why: &dyn fmt::Display| Error::new(ErrorKind::Setting, why.to_string());
        let roots = self.trust.clone().map_or_else(Trust::of_host, Ok)?.roots();
        let full = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let full = full.build().map_err(|why| wrong(&why))?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&self.versions.enabled())
            .map_err(|why| wrong(&why))?;
        let builder = match self.host_name_check {
            HostNameCheck::On => builder.with_webpki_verifier(full),
            HostNameCheck::Off => builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyName { roots, full })),
        };
        let mut config = match &self.identity {
            Some(identity) => {
                let key = SingleCertAndKey::from(identity.certified_key());
                builder.with_client_cert_resolver(Arc::new(key))
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Checks all but the name.
#[derive(Debug)]
struct AnyName {
    roots: Arc<RootCertStore>,
    full: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &leaf,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.full.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.full.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.full.supported_verify_schemes()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Connector")
    }
}
