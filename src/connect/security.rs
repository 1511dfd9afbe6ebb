//! All that secures a client's connections.

use std::path::Path;
use std::sync::Arc;

use corelog_tls::Protocol;

use crate::{Login, Mismatch, Properties, SecurityError, Tls};

/// Whether a client speaks TLS, and how it logs in. Clones share keys and tokens. The default has neither.
#[derive(Clone, Default, Debug)]
pub struct Security {
    tls: Option<Arc<Tls>>,
    login: Option<Arc<Login>>,
}

impl Security {
    /// No TLS and no login.
    pub fn plaintext() -> Self {
        Self::default()
    }

    /// Reads a `client.properties`, and the key stores that it names.
    ///
    /// # Errors
    /// Those of [`Properties::read`] and [`Security::from_properties`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SecurityError> {
        Self::from_properties(&Properties::read(path)?)
    }

    /// Reads the key stores that the settings name. Without `security.protocol`, any `sasl.*` key means `SASL_SSL`,
    /// and any `ssl.*` key means `SSL`.
    ///
    /// # Errors
    /// A key that nothing reads, a value or a file that can't be used, or missing credentials.
    pub fn from_properties(properties: &Properties) -> Result<Self, SecurityError> {
        properties.check_keys()?;
        let has = |start| properties.iter().any(|(key, _)| key.starts_with(start));
        let protocol = match properties.protocol() {
            Some(name) => name
                .parse()
                .map_err(|why| SecurityError::new(format!("security.protocol: {why}")))?,
            None if has("sasl.") => Protocol::SaslSsl,
            None if has("ssl.") => Protocol::Ssl,
            None => Protocol::Plaintext,
        };
        let login = protocol.has_sasl().then(|| Login::of(properties));
        let tls = protocol.has_tls().then(|| Tls::of(properties));
        Ok(Self {
            login: login.transpose()?.map(Arc::new),
            tls: tls.transpose()?.map(Arc::new),
        })
    }

    /// Opens a connection by `open`. Java reads a file as Latin-1, so a password beyond ASCII in a JAAS line has a second
    /// reading. That is tried if the first one is refused, and stays in use once it has passed.
    ///
    /// # Errors
    /// Those of `open`. `mismatch` tells whether one is a refusal.
    pub async fn open<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        open: impl Fn(Self) -> F,
        mismatch: fn(&E) -> Option<Mismatch>,
    ) -> Result<T, E> {
        let second = self
            .login()
            .and_then(|login| Some((login, login.of_java()?)));
        let (login, of_java) = match (open(self.clone()).await, second) {
            (Err(error), Some(second)) if mismatch(&error) == Some(Mismatch::Credentials) => second,
            (outcome, _) => return outcome,
        };
        let second = Self {
            tls: self.tls.clone(),
            login: Some(Arc::new(of_java)),
        };
        open(second).await.inspect(|_| login.keep_java())
    }

    pub fn protocol(&self) -> Protocol {
        match (&self.tls, &self.login) {
            (None, None) => Protocol::Plaintext,
            (Some(_), None) => Protocol::Ssl,
            (None, Some(_)) => Protocol::SaslPlaintext,
            (Some(_), Some(_)) => Protocol::SaslSsl,
        }
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_deref()
    }

    pub fn login(&self) -> Option<&Login> {
        self.login.as_deref()
    }
}
