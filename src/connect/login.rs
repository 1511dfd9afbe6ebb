//! Who a client says that it is.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use corelog_auth::{
    ClientLogin, Credentials, ExposeSecret, Hash, Jaas, LoginModule, Mechanism, read_as_latin1,
    stray_characters,
};

use crate::properties::secret_of;
use crate::tokens::Tokens;
use crate::{Properties, SecurityError};

/// The credentials of a client, or where it gets them.
#[derive(Debug)]
pub struct Login(Source);

#[derive(Debug)]
enum Source {
    Password(Credentials),
    /// A JAAS line with more than ASCII. Only the broker can tell which reading is meant.
    Ambiguous {
        written: Credentials,
        of_java: Credentials,
        is_of_java: AtomicBool,
    },
    Tokens(Box<Tokens>),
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
        let read = |reading: fn(&str) -> String| {
            let user = reading(&user);
            let password = reading(password.expose_secret()).into();
            match hash {
                Some(hash) => Credentials::Scram {
                    hash,
                    user,
                    password,
                },
                None => Credentials::Plain { user, password },
            }
        };
        let is_of_jaas = properties
            .first(&["sasl.username", "sasl.password", "sasl.password.file"])
            .is_none();
        let is_ascii = user.is_ascii() && password.expose_secret().is_ascii();
        Ok(Self(if is_of_jaas && !is_ascii {
            Source::Ambiguous {
                written: read(str::to_owned),
                of_java: read(read_as_latin1),
                is_of_java: AtomicBool::new(false),
            }
        } else {
            Source::Password(read(str::to_owned))
        }))
    }

    /// The login as Java reads it, if that is another one and not yet in use.
    pub(crate) fn of_java(&self) -> Option<Self> {
        match &self.0 {
            Source::Ambiguous {
                of_java,
                is_of_java,
                ..
            } if !is_of_java.load(Ordering::Relaxed) => {
                Some(Self(Source::Password(of_java.clone())))
            }
            _ => None,
        }
    }

    /// A broker has accepted [`Login::of_java`].
    pub(crate) fn keep_java(&self) {
        if let Source::Ambiguous { is_of_java, .. } = &self.0 {
            is_of_java.store(true, Ordering::Relaxed);
        }
    }

    /// A likely cause, if a broker refuses this login.
    pub(crate) fn doubt(&self) -> Option<String> {
        let (Source::Password(written) | Source::Ambiguous { written, .. }) = &self.0 else {
            return None;
        };
        let (Credentials::Plain { user, password } | Credentials::Scram { user, password, .. }) =
            written
        else {
            return None;
        };
        let both = [
            ("user's name", user.as_str()),
            ("password", password.expose_secret()),
        ];
        both.iter()
            .find_map(|(what, text)| Some(format!("the {what} {}", stray_characters(text)?)))
    }

    /// The user's name as it is written. None for a token, which only the broker reads.
    pub fn user(&self) -> Option<&str> {
        let (Source::Password(written) | Source::Ambiguous { written, .. }) = &self.0 else {
            return None;
        };
        match written {
            Credentials::Plain { user, .. } | Credentials::Scram { user, .. } => Some(user),
            Credentials::Bearer { .. } => None,
        }
    }

    /// The mechanism's name, as a broker is told it.
    pub fn mechanism(&self) -> &'static str {
        match &self.0 {
            Source::Password(written) | Source::Ambiguous { written, .. } => {
                written.mechanism().name()
            }
            Source::Tokens(_) => Mechanism::OAuthBearer.name(),
        }
    }

    /// Whether each login reads its token from a file.
    pub fn reads_file(&self) -> bool {
        matches!(&self.0, Source::Tokens(tokens) if tokens.reads_file())
    }

    /// Starts one login, and gives its first message. It fetches a token if the last one is too old.
    ///
    /// # Errors
    /// If there is no token to be had.
    pub async fn start(&self) -> Result<(ClientLogin, Message), corelog_auth::Error> {
        Ok(match &self.0 {
            Source::Ambiguous {
                of_java,
                is_of_java,
                ..
            } if is_of_java.load(Ordering::Relaxed) => ClientLogin::start(of_java),
            Source::Password(written) | Source::Ambiguous { written, .. } => {
                ClientLogin::start(written)
            }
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
