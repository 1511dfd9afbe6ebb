//! The TLS configuration of a server.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;

use crate::error::{Error, ErrorKind};
use crate::identity::KeyWithChain;
use crate::provider::{TlsVersions, provider};
use crate::trust::TrustStore;
use crate::verifiers::ClientVerifier;

/// Whether a server requests or requires client certificates: Kafka's `ssl.client.auth`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum ClientAuth {
    /// The server requests no certificate.
    #[default]
    None,
    /// A certificate is optional, but an untrusted one is refused.
    Requested,
    /// The client must present a trusted certificate.
    Required,
    /// The server requests a certificate, and accepts any whose private key the client has. The
    /// caller must verify the chain. No setting selects this mode.
    Unchecked,
}

/// The TLS settings of a listener, from which an [`Acceptor`] is built.
#[derive(Clone, Debug)]
pub struct TlsServerOptions {
    /// The server's private key and certificate chain.
    pub identity: KeyWithChain,
    pub client_auth: ClientAuth,
    /// The trust store for client certificates. It never defaults to the host's authorities,
    /// because anybody can get a certificate from those.
    pub trust: Option<TrustStore>,
    /// The cluster's certificate authority. Its certificates for member nodes are accepted too, but
    /// no others that it has signed.
    pub cluster_authority: Option<TrustStore>,
    pub versions: TlsVersions,
}

/// A server's replaceable TLS configuration. Clones share it. A replacement applies to later
/// handshakes, and doesn't affect open connections.
#[derive(Clone)]
pub struct Acceptor(Arc<RwLock<Option<Arc<ServerConfig>>>>);

impl TlsServerOptions {
    /// Creates options for a server that requests no client certificate.
    pub fn new(identity: KeyWithChain) -> Self {
        Self {
            identity,
            client_auth: ClientAuth::None,
            trust: None,
            cluster_authority: None,
            versions: TlsVersions::Both,
        }
    }

    fn build_config(&self) -> Result<ServerConfig, Error> {
        let key = SingleCertAndKey::from(self.identity.certified_key());
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&self.versions.to_rustls())
            .map_err(|error| Error::new(ErrorKind::Setting, error.to_string()))?
            .with_client_cert_verifier(self.client_verifier()?)
            .with_cert_resolver(Arc::new(key));
        // Disable session resumption, so that each connection's certificate is checked against the
        // current time and trust store.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Builds the verifier of client certificates for the `client_auth` mode.
    fn client_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, Error> {
        if self.client_auth == ClientAuth::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let trust = self.trust.as_ref().ok_or_else(|| {
            let message =
                "ssl.client.auth needs the authorities of the clients: set ssl.truststore.location";
            Error::new(ErrorKind::Setting, message)
        })?;
        let mut verifier = ClientVerifier::new(trust);
        verifier.is_required = self.client_auth == ClientAuth::Required;
        verifier.checks_chain = self.client_auth != ClientAuth::Unchecked;
        verifier
            .cluster_authority
            .clone_from(&self.cluster_authority);
        Ok(Arc::new(verifier))
    }
}

impl Acceptor {
    /// Builds a server's TLS configuration from `options`.
    ///
    /// # Errors
    /// If client certificates are requested without a trust store.
    pub fn new(options: &TlsServerOptions) -> Result<Self, Error> {
        options.build_config().map(Self::from_config)
    }

    /// Creates an acceptor without a configuration, which refuses handshakes until it gets one.
    pub fn pending() -> Self {
        Self(Arc::default())
    }

    pub fn from_config(config: impl Into<Arc<ServerConfig>>) -> Self {
        Self(Arc::new(RwLock::new(Some(config.into()))))
    }

    /// Replaces the configuration for later handshakes.
    ///
    /// # Errors
    /// The same as for [`Acceptor::new`]. The old configuration then stays in use.
    pub fn replace(&self, options: &TlsServerOptions) -> Result<(), Error> {
        options
            .build_config()
            .map(|config| self.replace_config(config))
    }

    /// Uses `config` for later handshakes.
    pub fn replace_config(&self, config: impl Into<Arc<ServerConfig>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(config.into());
    }

    /// Returns the current configuration, or `None` if a pending acceptor has none yet.
    pub fn config(&self) -> Option<Arc<ServerConfig>> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Acceptor")
    }
}

impl FromStr for ClientAuth {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_lowercase().as_str() {
            "none" => Ok(Self::None),
            "requested" => Ok(Self::Requested),
            "required" => Ok(Self::Required),
            _ => Err("is none, requested or required".into()),
        }
    }
}
