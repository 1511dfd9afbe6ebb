//! The TLS and SASL configuration of a client.

use std::path::Path;
use std::sync::Arc;

use corelog_tls::Protocol;

use crate::{Login, Properties, SecurityError, Tls};

/// The TLS and SASL configuration of a client. The default has neither. Clones share keys and
/// tokens.
#[derive(Clone, Default, Debug)]
pub struct Security {
    tls: Option<Arc<Tls>>,
    login: Option<Arc<Login>>,
}

impl Security {
    /// Returns a configuration without TLS and without a login.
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

    /// Builds the configuration, and reads the key stores that the settings name. Without
    /// `security.protocol`, any `sasl.*` key means `SASL_SSL`, and any `ssl.*` key means `SSL`.
    ///
    /// # Errors
    /// If a key is unsupported, a value or a file can't be used, or credentials are missing.
    pub fn from_properties(properties: &Properties) -> Result<Self, SecurityError> {
        properties.check_keys()?;

        let has_prefix = |prefix| properties.iter().any(|(key, _)| key.starts_with(prefix));
        let protocol = match properties.protocol() {
            Some(name) => name
                .parse()
                .map_err(|error| SecurityError::new(format!("security.protocol: {error}")))?,
            None if has_prefix("sasl.") => Protocol::SaslSsl,
            None if has_prefix("ssl.") => Protocol::Ssl,
            None => Protocol::Plaintext,
        };

        let login = protocol.has_sasl().then(|| Login::from_properties(properties));
        let tls = protocol.has_tls().then(|| Tls::from_properties(properties));
        Ok(Self { login: login.transpose()?.map(Arc::new), tls: tls.transpose()?.map(Arc::new) })
    }

    /// Returns the effective `security.protocol`.
    pub fn protocol(&self) -> Protocol {
        match (&self.tls, &self.login) {
            (None, None) => Protocol::Plaintext,
            (Some(_), None) => Protocol::Ssl,
            (None, Some(_)) => Protocol::SaslPlaintext,
            (Some(_), Some(_)) => Protocol::SaslSsl,
        }
    }

    /// Returns the TLS configuration, or `None` without TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_deref()
    }

    /// Returns the SASL credentials, or `None` without a login.
    pub fn login(&self) -> Option<&Login> {
        self.login.as_deref()
    }
}
