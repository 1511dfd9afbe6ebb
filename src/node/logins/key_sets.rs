//! Keeps the JSON Web Key Set (JWKS) of an OAuth identity provider current.

use std::sync::Arc;
use std::time::Duration;

use corelog_auth::{KeySet, TokenVerifier};
use corelog_config::OAuthSettings;
use corelog_node_error::{Context, Error};
use corelog_tls::rustls::ClientConfig;
use corelog_tls::{Connector, StoreOptions, TlsClientOptions};
use tokio::time::{sleep, timeout};

/// The pause after each fetch of the key set, including a failed one. It protects the provider,
/// because anybody can trigger a fetch by sending a token with an unknown key.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Fetches one provider's signing keys, and installs them in a token verifier.
pub(super) struct JwksSource {
    oauth: OAuthSettings,
    /// The TLS configuration for the fetch, if `sasl.oauth.jwks_ca_file` is set.
    tls: Option<Arc<ClientConfig>>,
    pub(super) verifier: Arc<TokenVerifier>,
}

impl JwksSource {
    /// Reads the CA file, and the key set if it is a local file. It doesn't use the network.
    ///
    /// So an unreadable file stops the node's start, but a provider that is down doesn't.
    ///
    /// # Errors
    /// If a file can't be read or parsed.
    pub(super) async fn open(oauth: OAuthSettings) -> Result<Self, Error> {
        let stores =
            StoreOptions { truststore: oauth.authority.clone(), ..StoreOptions::default() };
        let connector = stores.load_trust_store().and_then(|trust| {
            let options =
                |trust| TlsClientOptions { trust: Some(trust), ..TlsClientOptions::default() };
            trust.map(|trust| Connector::new(&options(trust))).transpose()
        });
        let connector = connector.context("sasl.oauth.jwks_ca_file")?;

        let source = Self {
            tls: connector.map(|connector| connector.config()),
            verifier: Arc::new(TokenVerifier::new(oauth.rules.clone())),
            oauth,
        };
        if source.oauth.jwks_url.file_path().is_some() {
            source.load().await.context("sasl.oauth.jwks_url")?;
        }
        Ok(source)
    }

    /// Returns whether this source was opened with the same settings.
    pub(super) fn matches(&self, oauth: &OAuthSettings) -> bool {
        self.oauth == *oauth
    }

    /// Fetches the key set periodically, and earlier when a token names an unknown key. If the
    /// provider is down, the last keys stay in use. Without any keys, all tokens are rejected.
    pub(super) async fn refresh_loop(self) {
        let refresh = self.oauth.refresh_interval;
        let mut has_failed = false;
        let pause = FETCH_INTERVAL_MIN.min(refresh);

        loop {
            let loaded = self.load().await;
            match &loaded {
                Err(error) if !has_failed => tracing::warn!(
                    "{error}. Tokens are checked against the keys that were read before, if any; trying again"
                ),
                Ok(()) if has_failed => tracing::info!("read the key set {}", self.oauth.jwks_url),
                _ => {}
            }
            has_failed = loaded.is_err();

            sleep(pause).await;
            if !has_failed {
                timeout(refresh - pause, self.verifier.wait_for_unknown_key()).await.ok();
            }
        }
    }

    /// Fetches the key set once, and installs it.
    async fn load(&self) -> Result<(), Error> {
        let url = &self.oauth.jwks_url;
        let json = url.fetch(self.tls.clone()).await.map_err(Error::new)?;
        self.set_keys(&json)
    }

    /// Parses a JWKS document, and replaces the verifier's keys.
    pub(super) fn set_keys(&self, json: &[u8]) -> Result<(), Error> {
        let url = &self.oauth.jwks_url;
        let keys = KeySet::parse(json).with_context(|| url)?;
        self.verifier.set_keys(keys);
        Ok(())
    }
}
