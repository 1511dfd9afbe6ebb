//! Keeps the key set of an identity provider current.

use std::sync::Arc;
use std::time::Duration;

use corelog_auth::{KeySet, TokenVerifier};
use corelog_tls::rustls::ClientConfig;
use corelog_tls::{ClientOptions, Connector, Stores};
use tokio::time::{sleep, timeout};

use crate::config::sasl::OAuth;
use crate::error::{Context, Error};

/// Anybody can send a token with an unknown key, so the provider is asked at most this often. A failed fetch is tried
/// again after this time too.
const FETCH_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct KeySource {
    oauth: OAuth,
    tls: Option<Arc<ClientConfig>>,
    pub(super) verifier: Arc<TokenVerifier>,
}

impl KeySource {
    /// Reads what is on this machine, and asks nobody.
    ///
    /// # Errors
    /// A file can't be read, or holds something else.
    pub(super) async fn open(oauth: OAuth) -> Result<Self, Error> {
        let stores = Stores {
            truststore: oauth.authority.clone(),
            ..Stores::default()
        };
        let connector = stores.trust().and_then(|trust| {
            let options = |trust| ClientOptions {
                trust: Some(trust),
                ..ClientOptions::default()
            };
            trust
                .map(|trust| Connector::new(&options(trust)))
                .transpose()
        });
        let connector = connector.context("sasl.oauth.jwks_ca_file")?;
        let source = Self {
            tls: connector.map(|connector| connector.config()),
            verifier: Arc::new(TokenVerifier::new(oauth.rules.clone())),
            oauth,
        };
        if source.oauth.url.file().is_some() {
            source.load().await.context("sasl.oauth.jwks_url")?;
        }
        Ok(source)
    }

    pub(super) fn is_for(&self, oauth: &OAuth) -> bool {
        self.oauth == *oauth
    }

    /// A provider that is down stops no node: the last keys stay, and without any, no token passes.
    pub(super) async fn keep_current(self) {
        let refresh = self.oauth.refresh;
        let mut has_failed = false;
        let pause = FETCH_PAUSE.min(refresh);
        loop {
            let loaded = self.load().await;
            match &loaded {
                Err(why) if !has_failed => tracing::warn!(
                    "{why}. Tokens are checked against the keys that were read before, if any; trying again"
                ),
                Ok(()) if has_failed => tracing::info!("read the key set {}", self.oauth.url),
                _ => {}
            }
            has_failed = loaded.is_err();
            sleep(pause).await;
            if !has_failed {
                timeout(refresh - pause, self.verifier.key_missed())
                    .await
                    .ok();
            }
        }
    }

    async fn load(&self) -> Result<(), Error> {
        let url = &self.oauth.url;
        let json = url.get(self.tls.clone()).await.map_err(Error::new)?;
        self.set_keys(&json)
    }

    pub(super) fn set_keys(&self, json: &[u8]) -> Result<(), Error> {
        let url = &self.oauth.url;
        let keys = KeySet::parse(json).with_context(|| url)?;
        self.verifier.set_keys(keys);
        Ok(())
    }
}
