//! The SASL credentials of a client, as read from its properties.

use std::path::Path;

use corelog_auth::{
    ClientCredentials, ClientLogin, ExposeSecret, JaasConfig, LoginModule, SaslMechanism,
    ScramHash, describe_stray_characters,
};

use crate::properties::read_secret;
use crate::tokens::TokenProvider;
use crate::{Properties, SecurityError};

/// The SASL credentials of a client, or the source of its OAuth tokens.
#[derive(Debug)]
pub struct Login(CredentialSource);

/// The origin of the credentials for each login.
#[derive(Debug)]
enum CredentialSource {
    /// A user and password for PLAIN or SCRAM.
    Password(ClientCredentials),
    /// Tokens for OAUTHBEARER.
    Tokens(Box<TokenProvider>),
}

impl Login {
    /// Reads the mechanism and the credentials from the `sasl.*` keys and the JAAS line.
    pub(crate) fn from_properties(properties: &Properties) -> Result<Self, SecurityError> {
        let jaas = properties.get("sasl.jaas.config").map(JaasConfig::parse).transpose();
        let jaas =
            jaas.map_err(|error| SecurityError::new(format!("sasl.jaas.config: {error}")))?;
        let config = SaslProperties { properties, jaas: jaas.as_ref() };

        let hash = match config.mechanism()? {
            SaslMechanism::OAuthBearer => {
                return Ok(Self(CredentialSource::Tokens(Box::new(
                    TokenProvider::from_properties(config)?,
                ))));
            }
            SaslMechanism::Scram(hash) => Some(hash),
            SaslMechanism::Plain => None,
        };

        let password = match properties.get("sasl.password.file") {
            Some(path) => Some(read_secret(Path::new(path))?),
            None => config.lookup(&["sasl.password"], &["password"]).map(Into::into),
        };
        let user = config.lookup(&["sasl.username"], &["username"]);
        let (Some(user), Some(password)) = (user.map(str::to_owned), password) else {
            return Err(SecurityError::new(
                "a login needs a user and a password: set sasl.username and either sasl.password or \
                 sasl.password.file, or set sasl.jaas.config",
            ));
        };

        Ok(Self(CredentialSource::Password(match hash {
            Some(hash) => ClientCredentials::Scram { hash, user, password },
            None => ClientCredentials::Plain { user, password },
        })))
    }

    /// Describes the likely cause of a rejected login: stray characters in the user or password, or
    /// characters that Java reads differently.
    pub(crate) fn credentials_warning(&self) -> Option<String> {
        const BEYOND_ASCII: &str = "has characters beyond ASCII, which are sent as UTF-8; if Java's \
            tools have set it from a file, set it again";

        let (user, password) = self.user_and_password()?;
        let fields = [("user's name", user), ("password", password)];
        let stray = fields.iter().find_map(|(label, text)| {
            Some(format!("the {label} {}", describe_stray_characters(text)?))
        });
        stray.or_else(|| (!password.is_ascii()).then(|| format!("the password {BEYOND_ASCII}")))
    }

    /// Returns the user name. `None` for a token, which only the broker parses.
    pub fn user(&self) -> Option<&str> {
        self.user_and_password().map(|(user, _)| user)
    }

    fn user_and_password(&self) -> Option<(&str, &str)> {
        match &self.0 {
            CredentialSource::Password(
                ClientCredentials::Plain { user, password }
                | ClientCredentials::Scram { user, password, .. },
            ) => Some((user, password.expose_secret())),
            _ => None,
        }
    }

    /// Returns the name of the SASL mechanism, such as `SCRAM-SHA-512`.
    pub fn mechanism(&self) -> &'static str {
        match &self.0 {
            CredentialSource::Password(credentials) => credentials.mechanism().name(),
            CredentialSource::Tokens(_) => SaslMechanism::OAuthBearer.name(),
        }
    }

    /// Returns whether each login reads its token from a file.
    pub fn reads_file(&self) -> bool {
        matches!(&self.0, CredentialSource::Tokens(tokens) if tokens.reads_file())
    }

    /// Starts one login, and returns its state machine and first message. Fetches a new token if
    /// the last one is too old.
    ///
    /// # Errors
    /// If no token can be obtained.
    pub async fn start(&self) -> Result<(ClientLogin, SaslMessage), corelog_auth::Error> {
        Ok(ClientLogin::start(&self.credentials().await?))
    }

    /// Returns the password or the token for one login. Fetches a new token if the last one is too
    /// old.
    ///
    /// # Errors
    /// If no token can be obtained.
    pub async fn credentials(&self) -> Result<ClientCredentials, corelog_auth::Error> {
        Ok(match &self.0 {
            CredentialSource::Password(credentials) => credentials.clone(),
            CredentialSource::Tokens(tokens) => tokens.credentials().await?,
        })
    }
}

/// The secret bytes that a client sends in one step of a login.
type SaslMessage = corelog_auth::SecretSlice<u8>;

/// A client's properties, together with their parsed `sasl.jaas.config`.
#[derive(Clone, Copy)]
pub(crate) struct SaslProperties<'a> {
    pub properties: &'a Properties,
    pub jaas: Option<&'a JaasConfig>,
}

impl<'a> SaslProperties<'a> {
    /// Returns the first of `keys` that is set, or else the first of the JAAS `options`. Keys take
    /// precedence, so that `-X sasl.username=NAME` overrides a file written for Java.
    pub(crate) fn lookup(self, keys: &[&str], options: &[&str]) -> Option<&'a str> {
        let option = || options.iter().find_map(|name| self.jaas?.get(name));
        let key = self.properties.get_any(keys);
        key.or_else(|| option().map(ExposeSecret::expose_secret))
    }

    /// Returns the configured mechanism, or else infers it from the credentials. Kafka's default,
    /// GSSAPI, is not supported.
    fn mechanism(self) -> Result<SaslMechanism, SecurityError> {
        if let Some(name) = self.properties.get_any(&["sasl.mechanism", "sasl.mechanisms"]) {
            let parsed = name.parse();
            return parsed.map_err(|error| SecurityError::new(format!("sasl.mechanism: {error}")));
        }

        let has_token = self.properties.iter().any(|(key, _)| key.starts_with("sasl.oauthbearer."));
        match self.jaas.map(|jaas| (jaas.login_module(), &jaas.module)) {
            Some((Some(LoginModule::Plain), _)) => Ok(SaslMechanism::Plain),
            Some((Some(LoginModule::OAuthBearer), _)) => Ok(SaslMechanism::OAuthBearer),
            Some((None, module)) => Err(SecurityError::new(format!(
                "sasl.jaas.config: {module} is not supported: use ScramLoginModule, PlainLoginModule or \
                 OAuthBearerLoginModule"
            ))),
            None if has_token => Ok(SaslMechanism::OAuthBearer),
            None | Some((Some(LoginModule::Scram), _)) => {
                Ok(SaslMechanism::Scram(ScramHash::Sha512))
            }
        }
    }
}
