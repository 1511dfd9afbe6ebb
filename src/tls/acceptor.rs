//! The server's side of handshakes.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;

use crate::error::{Error, ErrorKind};
use crate::identity::Identity;
use crate::provider::{Versions, provider};
use crate::trust::Trust;
use crate::verifiers::Clients;

/// Kafka's `ssl.client.auth`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum ClientAuth {
    #[default]
    None,
    /// A client may come without a certificate, but not with one that isn't trusted.
    Requested,
    Required,
    /// Asks for a certificate, and lets any pass whose key the client has. The caller checks the chain. No setting
    /// gives this.
    Unchecked,
}

#[derive(Clone, Debug)]
pub struct ServerOptions {
    pub identity: Identity,
    pub client_auth: ClientAuth,
    /// The authorities of clients. Never the host's: anybody can get a certificate from those.
    pub trust: Option<Trust>,
    /// The cluster's authority. The certificates of its members pass the handshake too, and no others that it has signed.
    pub nodes: Option<Trust>,
    pub versions: Versions,
}

/// What the next handshake uses. Clones share it. A replacement leaves open connections alone.
#[derive(Clone)]
pub struct Acceptor(Arc<RwLock<Option<Arc<ServerConfig>>>>);

impl ServerOptions {
    /// Asks for no client certificate.
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            client_auth: ClientAuth::None,
            trust: None,
            nodes: None,
            versions: Versions::Both,
        }
    }

    fn config(&self) -> Result<ServerConfig, Error> {
        let key = SingleCertAndKey::from(self.identity.certified_key());
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&self.versions.enabled())
            .map_err(|why| Error::new(ErrorKind::Setting, why.to_string()))?
            .with_client_cert_verifier(self.verifier()?)
            .with_cert_resolver(Arc::new(key));
        // No session is resumed, so each connection's certificate is checked against today's clock and trust.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, Error> {
        if self.client_auth == ClientAuth::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let trust = self.trust.as_ref().ok_or_else(|| {
            let text =
                "ssl.client.auth needs the authorities of the clients: set ssl.truststore.location";
            Error::new(ErrorKind::Setting, text)
        })?;
        let mut clients = Clients::new(trust);
        clients.is_required = self.client_auth == ClientAuth::Required;
        clients.checks_chain = self.client_auth != ClientAuth::Unchecked;
        clients.nodes.clone_from(&self.nodes);
        Ok(Arc::new(clients))
    }
}

impl Acceptor {
    /// # Errors
    /// Client certificates are asked for, and no authority is trusted.
    pub fn new(options: &ServerOptions) -> Result<Self, Error> {
        options.config().map(Self::from_config)
    }

    /// Refuses handshakes until it is replaced.
    pub fn pending() -> Self {
        Self(Arc::default())
    }

    pub fn from_config(config: impl Into<Arc<ServerConfig>>) -> Self {
        Self(Arc::new(RwLock::new(Some(config.into()))))
    }

    /// # Errors
    /// As [`Acceptor::new`]. Then nothing has changed.
    pub fn replace(&self, options: &ServerOptions) -> Result<(), Error> {
        options.config().map(|config| self.replace_config(config))
    }

    pub fn replace_config(&self, config: impl Into<Arc<ServerConfig>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(config.into());
    }

    /// None while it is pending.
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
