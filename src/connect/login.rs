//! Who a client says that it is.

use std::path::Path;
use std::time::Duration;

use corelog_auth::{ClientLogin, Credentials, ExposeSecret, Hash, Jaas, LoginModule, Mechanism};

use crate::properties::secret_of;
use crate::tokens::Tokens;
use crate::{Properties, SecurityError};

/// Brokers refuse a login that comes sooner after the last one (KIP-368).
const RENEWAL_MIN: Duration = Duration::from_millis(1100);

/// What is left of a session at its renewal, unless that is under 15 % or over half: the login may wait behind requests.
const MARGIN_MS: u64 = 10_000;

/// The credentials of a client, or where it gets them.
#[derive(Debug)]
pub struct Login(Source);

#[derive(Debug)]
enum Source {
    Password(Credentials),
    Tokens(Box<Tokens>),
}

/// How long after a login the next one is due, in a session of so many milliseconds. None for 0, which never ends.
pub fn renewal_after(lifetime_ms: u64) -> Option<Duration> {
    let margin_ms = (lifetime_ms / 100 * 15).max(MARGIN_MS.min(lifetime_ms / 2));
    let most = Duration::from_millis(lifetime_ms - margin_ms);
    (lifetime_ms > 0).then_some(most.max(RENEWAL_MIN))
}

impl Login {
    pub(crate) fn of(properties: &Properties) -> Result<Self, SecurityError> {
        let jaas = properties
            .get("sasl.jaas.config")
            .map(Jaas::parse)
            .transpose();
        let jaas = jaas.map_err(|why| SecurityError::new(format!("sasl.jaas.config: {why}")))?;
        let given = Given {
            properties,
            jaas: jaas.as_ref(),
        };
        let hash = match given.mechanism()? {
            Mechanism::OAuthBearer => {
                return Ok(Self(Source::Tokens(Box::new(Tokens::of(given)?))));
            }
            Mechanism::Scram(hash) => Some(hash),
            Mechanism::Plain => None,
        };
        let password = match properties.get("sasl.password.file") {
            Some(path) => Some(secret_of(Path::new(path))?),
            None => given
                .first(&["sasl.password"], &["password"])
                .map(Into::into),
        };
        let user = given.first(&["sasl.username"], &["username"]);
        let (Some(user), Some(password)) = (user.map(str::to_owned), password) else {
            return Err(SecurityError::new(
                "a login needs a user and a password: set sasl.username and either sasl.password or \
                 sasl.password.file, or set sasl.jaas.config",
            ));
        };
        Ok(Self(Source::Password(match hash {
            Some(hash) => Credentials::Scram {
                hash,
                user,
                password,
            },
            None => Credentials::Plain { user, password },
        })))
    }

    /// The mechanism's name, as a broker is told it.
    pub fn mechanism(&self) -> &'static str {
        match &self.0 {
            Source::Password(credentials) => credentials.mechanism().name(),
            Source::Tokens(_) => Mechanism::OAuthBearer.name(),
        }
    }

    /// Starts one login, and gives its first message. It fetches a token if the last one is too old.
    ///
    /// # Errors
    /// If there is no token to be had.
    pub async fn start(&self) -> Result<(ClientLogin, Message), corelog_auth::Error> {
        Ok(match &self.0 {
            Source::Password(credentials) => ClientLogin::start(credentials),
            Source::Tokens(tokens) => ClientLogin::start(&tokens.credentials().await?),
        })
    }
}

/// What a client sends in one step of a login.
type Message = corelog_auth::SecretSlice<u8>;

/// Settings, and the options of their JAAS line.
#[derive(Clone, Copy)]
pub(crate) struct Given<'a> {
    pub properties: &'a Properties,
    pub jaas: Option<&'a Jaas>,
}

impl<'a> Given<'a> {
    /// A key goes before an option, so that `-X sasl.username=NAME` overrides a file for Java.
    pub(crate) fn first(self, keys: &[&str], options: &[&str]) -> Option<&'a str> {
        let option = || options.iter().find_map(|name| self.jaas?.get(name));
        let key = self.properties.first(keys);
        key.or_else(|| option().map(ExposeSecret::expose_secret))
    }

    /// Kafka's default is GSSAPI, which is not supported. So without a name the credentials decide.
    fn mechanism(self) -> Result<Mechanism, SecurityError> {
        if let Some(name) = self
            .properties
            .first(&["sasl.mechanism", "sasl.mechanisms"])
        {
            let named = name.parse();
            return named.map_err(|why| SecurityError::new(format!("sasl.mechanism: {why}")));
        }
        let mut keys = self.properties.iter();
        let has_token = keys.any(|(key, _)| key.starts_with("sasl.oauthbearer."));
        match self.jaas.map(|jaas| (jaas.kind(), &jaas.module)) {
            Some((Some(LoginModule::Plain), _)) => Ok(Mechanism::Plain),
            Some((Some(LoginModule::OAuthBearer), _)) => Ok(Mechanism::OAuthBearer),
            Some((None, module)) => Err(SecurityError::new(format!(
                "sasl.jaas.config: {module} is not supported: use ScramLoginModule, PlainLoginModule or \
                 OAuthBearerLoginModule"
            ))),
            None if has_token => Ok(Mechanism::OAuthBearer),
            None | Some((Some(LoginModule::Scram), _)) => Ok(Mechanism::Scram(Hash::Sha512)),
        }
    }
}
