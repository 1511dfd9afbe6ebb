//! The TLS configuration of a server.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{NamedGroup, ServerConfig};

use crate::error::{Error, ErrorKind};
use crate::identity::KeyWithChain;
use crate::provider::{TlsVersions, provider, provider_without_p384};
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
/// handshakes. An open connection notices it only through its [`TrustWatch`].
#[derive(Clone)]
pub struct Acceptor(Arc<AcceptorState>);

/// The state that the clones of an [`Acceptor`] share.
#[derive(Default)]
struct AcceptorState {
    configs: RwLock<Option<ServerConfigs>>,
    /// The number of replacements that have removed a trusted certificate.
    trust_removals: AtomicU64,
}

/// Notices that the certificate of one connection's client is no longer trusted.
pub struct TrustWatch {
    acceptor: Acceptor,
    /// The time of the handshake. Later checks use it too, so an expiry closes no connection.
    handshake_time: UnixTime,
    /// The acceptor's number of removals at the last check that the client has passed.
    checked_removals: AtomicU64,
}

/// The configurations of a server, which differ only in their key exchanges.
#[derive(Clone)]
struct ServerConfigs {
    general: Arc<ServerConfig>,
    /// The configuration for clients whose first choice is X25519 or P-256.
    without_p384: Option<Arc<ServerConfig>>,
    /// The verifier of client certificates, if the configurations were built from options with one.
    client_verifier: Option<Arc<ClientVerifier>>,
}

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

    fn build_config(&self, provider: Arc<CryptoProvider>) -> Result<ServerConfig, Error> {
        let verifier: Arc<dyn ClientCertVerifier> = match self.client_verifier()? {
            Some(verifier) => verifier,
            None => WebPkiClientVerifier::no_client_auth(),
        };

        let key = SingleCertAndKey::from(self.identity.certified_key());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions.to_rustls())
            .map_err(|error| Error::new(ErrorKind::Setting, error.to_string()))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(key));

        // Disable session resumption, so that each connection's certificate is checked against the
        // current time and trust store.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Builds the verifier of client certificates for the `client_auth` mode, if it needs one.
    fn client_verifier(&self) -> Result<Option<Arc<ClientVerifier>>, Error> {
        if self.client_auth == ClientAuth::None {
            return Ok(None);
        }

        let trust = self.trust.as_ref().ok_or_else(|| {
            let message =
                "ssl.client.auth needs the authorities of the clients: set ssl.truststore.location";
            Error::new(ErrorKind::Setting, message)
        })?;

        let mut verifier = ClientVerifier::new(trust);
        verifier.is_required = self.client_auth == ClientAuth::Required;
        verifier.checks_chain = self.client_auth != ClientAuth::Unchecked;
        verifier.cluster_authority.clone_from(&self.cluster_authority);
        Ok(Some(Arc::new(verifier)))
    }
}

impl Acceptor {
    /// Builds a server's TLS configuration from `options`.
    ///
    /// # Errors
    /// If client certificates are requested without a trust store.
    pub fn new(options: &TlsServerOptions) -> Result<Self, Error> {
        let acceptor = Self::pending();
        acceptor.replace(options)?;
        Ok(acceptor)
    }

    /// Creates an acceptor without a configuration, which refuses handshakes until it gets one.
    pub fn pending() -> Self {
        Self(Arc::default())
    }

    pub fn from_config(config: impl Into<Arc<ServerConfig>>) -> Self {
        let acceptor = Self::pending();
        acceptor.replace_config(config);
        acceptor
    }

    /// Replaces the configuration for later handshakes.
    ///
    /// # Errors
    /// The same as for [`Acceptor::new`]. The old configuration then stays in use.
    pub fn replace(&self, options: &TlsServerOptions) -> Result<(), Error> {
        self.store(ServerConfigs {
            general: options.build_config(provider())?.into(),
            without_p384: Some(options.build_config(provider_without_p384())?.into()),
            client_verifier: options.client_verifier()?,
        });
        Ok(())
    }

    /// Uses `config` for later handshakes.
    pub fn replace_config(&self, config: impl Into<Arc<ServerConfig>>) {
        self.store(ServerConfigs {
            general: config.into(),
            without_p384: None,
            client_verifier: None,
        });
    }

    /// Returns the current configuration, or `None` if a pending acceptor has none yet.
    pub fn config(&self) -> Option<Arc<ServerConfig>> {
        Some(self.load()?.general)
    }

    /// Returns the current configuration for a client that has sent these first bytes, or `None` if
    /// a pending acceptor has none yet.
    ///
    /// rustls chooses P-384 from any client that supports it and no post-quantum exchange. Java and
    /// OpenSSL send a key for their first choice, X25519, and would need a second round trip. So
    /// such clients get their first choice. A post-quantum exchange still comes before it.
    pub fn config_for(&self, client_hello: &[u8]) -> Option<Arc<ServerConfig>> {
        let configs = self.load()?;
        if let Some(config) = configs.without_p384
            && let Some(NamedGroup::X25519 | NamedGroup::secp256r1) = first_group(client_hello)
        {
            return Some(config);
        }
        Some(configs.general)
    }

    /// Returns the watch for a connection whose handshake begins at `handshake_time`. Call it
    /// before [`Acceptor::config_for`], so that a replacement during the handshake is noticed.
    pub fn watch_trust(&self, handshake_time: UnixTime) -> TrustWatch {
        let checked_removals = self.0.trust_removals.load(Ordering::Acquire).into();
        TrustWatch { acceptor: self.clone(), handshake_time, checked_removals }
    }

    fn load(&self) -> Option<ServerConfigs> {
        self.0.configs.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn store(&self, configs: ServerConfigs) {
        let mut stored = self.0.configs.write().unwrap_or_else(PoisonError::into_inner);

        let earlier = stored.as_ref().and_then(|stored| stored.client_verifier.as_ref());
        if let Some((new, earlier)) = configs.client_verifier.as_ref().zip(earlier)
            && !new.keeps_trust_of(earlier)
        {
            self.0.trust_removals.fetch_add(1, Ordering::Release);
        }
        *stored = Some(configs);
    }
}

impl TrustWatch {
    /// Checks the client's certificate `chain`, leaf first, against the current trust store. That
    /// verifies signatures once after each removal from the store, and otherwise compares a number.
    ///
    /// # Errors
    /// If a handshake would no longer accept the chain.
    pub fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let removals = self.acceptor.0.trust_removals.load(Ordering::Acquire);
        if removals == self.checked_removals.load(Ordering::Relaxed) {
            return Ok(());
        }

        let verifier = self.acceptor.load().and_then(|configs| configs.client_verifier);
        if let Some((verifier, (leaf, intermediates))) = verifier.zip(chain.split_first()) {
            verifier.verify_client_cert(leaf, intermediates, self.handshake_time)?;
        }
        self.checked_removals.store(removals, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the key exchange that a ClientHello lists first, or `None` if the message is incomplete
/// or invalid.
fn first_group(mut client_hello: &[u8]) -> Option<NamedGroup> {
    let mut parser = rustls::server::Acceptor::default();
    parser.read_tls(&mut client_hello).ok()?;
    let accepted = parser.accept().ok()??;
    accepted.client_hello().named_groups()?.first().copied()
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

#[cfg(test)]
mod tests {
    use rustls::crypto::SupportedKxGroup;
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConnection};

    use super::*;
    use crate::testing::TestAuthority;

    /// Returns the key exchange that a server chooses for a client with these, in this order. The
    /// client sends a key for its first one.
    fn chosen_exchange(groups: &[&'static dyn SupportedKxGroup]) -> Option<NamedGroup> {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.kx_groups = groups.to_vec();
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let mut client =
            ClientConnection::new(config.into(), "broker".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();

        let identity = TestAuthority::new("test").issue("broker", &["broker"]).identity();
        let acceptor = Acceptor::new(&TlsServerOptions::new(identity)).unwrap();
        let mut server = ServerConnection::new(acceptor.config_for(&hello).unwrap()).unwrap();
        server.read_tls(&mut &hello[..]).unwrap();
        server.process_new_packets().unwrap();
        Some(server.negotiated_key_exchange_group()?.name())
    }

    #[test]
    fn a_client_gets_its_first_key_exchange_unless_it_has_a_post_quantum_one() {
        for groups in [
            &[X25519, SECP256R1, SECP384R1][..],
            &[SECP256R1, SECP384R1],
            &[SECP384R1, X25519],
            &[SECP384R1],
            &[X25519MLKEM768, X25519],
        ] {
            assert_eq!(chosen_exchange(groups), Some(groups[0].name()));
        }
        assert_eq!(chosen_exchange(&[X25519, X25519MLKEM768]), Some(NamedGroup::X25519MLKEM768));
    }
}
