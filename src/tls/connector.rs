//! The client's side of handshakes.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;

use crate::error::{Error, ErrorKind};
use crate::identity::Identity;
use crate::provider::{Versions, provider};
use crate::trust::Trust;
use crate::verifiers::Servers;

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
        let servers = Servers {
            trust: self.trust.clone().map_or_else(Trust::of_host, Ok)?,
            checks_name: self.host_name_check == HostNameCheck::On,
        };
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&self.versions.enabled())
            .map_err(|why| Error::new(ErrorKind::Setting, why.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers));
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

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Connector")
    }
}
