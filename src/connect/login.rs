//! The SASL credentials of a client, as read from its properties.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use corelog_auth::{
    ClientLogin, Credentials, ExposeSecret, Hash, Jaas, LoginModule, Mechanism, read_as_latin1,
    stray_characters,
};

use crate::properties::secret_of;
use crate::tokens::Tokens;
use crate::{Properties, SecurityError};

/// The SASL credentials of a client, or the source of its OAuth tokens.
#[derive(Debug)]
pub struct Login(Source);

/// The origin of the credentials for each login.
#[derive(Debug)]
enum Source/*>CredentialSource*/ {
    /// A user and password for PLAIN or SCRAM.
    Password(Credentials),
    /// A JAAS line with non-ASCII characters, which Java would read as Latin-1. Only a login shows
    /// which decoding the broker expects.
    Ambiguous/*>AmbiguousEncoding*/ {
        written/*>as_written*/: Credentials,
        /// The credentials as Java reads them from a UTF-8 file.
        of_java/*>as_latin1*/: Credentials,
        /// Whether a broker has accepted the Latin-1 form, which is used from then on.
        is_of_java/*>uses_latin1*/: AtomicBool,
    },
    /// Tokens for OAUTHBEARER.
    Tokens(Box<Tokens>),
}

impl Login {
    /// Reads the mechanism and the credentials from the `sasl.*` keys and the JAAS line.
    pub(crate) fn of/*>from_properties*/(properties: &Properties) -> Result<Self, SecurityError> {
        let jaas = properties
            .get("sasl.jaas.config")
            .map(Jaas::parse)
            .transpose();
        let jaas = jaas.map_err(|error| SecurityError::new(format!("sasl.jaas.config: {error}")))?;
        let config = Given {
            properties,
            jaas: jaas.as_ref(),
        };
        let hash = match config.mechanism()? {
            Mechanism::OAuthBearer => {
                return Ok(Self(Source::Tokens(Box::new(Tokens::of(config)?))));
            }
            Mechanism::Scram(hash) => Some(hash),
            Mechanism::Plain => None,
        };
        let password = match properties.get("sasl.password.file") {
            Some(path) => Some(secret_of(Path::new(path))?),
            None => config
                .first(&["sasl.password"], &["password"])
                .map(Into::into),
        };
        let user = config.first(&["sasl.username"], &["username"]);
        let (Some(user), Some(password)) = (user.map(str::to_owned), password) else {
            return Err(SecurityError::new(
                "a login needs a user and a password: set sasl.username and either sasl.password or \
                 sasl.password.file, or set sasl.jaas.config",
            ));
        };
        let build = |decode: fn(&str) -> String| {
            let user = decode(&user);
            let password = decode(password.expose_secret()).into();
            match hash {
                Some(hash) => Credentials::Scram {
                    hash,
                    user,
                    password,
                },
                None => Credentials::Plain { user, password },
            }
        };
        let is_from_jaas = properties
            .first(&["sasl.username", "sasl.password", "sasl.password.file"])
            .is_none();
        let is_ascii = user.is_ascii() && password.expose_secret().is_ascii();
        Ok(Self(if is_from_jaas && !is_ascii {
            Source::Ambiguous {
                written: build(str::to_owned),
                of_java: build(read_as_latin1),
                is_of_java: AtomicBool::new(false),
            }
        } else {
            Source::Password(build(str::to_owned))
        }))
    }

    /// Returns the login as Java would decode it, if that differs and is not in use yet.
    pub(crate) fn of_java/*>latin1_fallback*/(&self) -> Option<Self> {
        match &self.0 {
            Source::Ambiguous {
                of_java: as_latin1,
                is_of_java: uses_latin1,
                ..
            } if !uses_latin1.load(Ordering::Relaxed) => {
                Some(Self(Source::Password(as_latin1.clone())))
            }
            _ => None,
        }
    }

    /// Uses [`Login::of_java`] for all further logins, after a broker has accepted it.
    pub(crate) fn keep_java/*>switch_to_latin1*/(&self) {
        if let Source::Ambiguous { is_of_java: uses_latin1, .. } = &self.0 {
            uses_latin1.store(true, Ordering::Relaxed);
        }
    }

    /// Describes stray characters in the user or password, as the likely cause of a rejected login.
    pub(crate) fn doubt/*>credentials_warning*/(&self) -> Option<String> {
        let (Source::Password(as_written) | Source::Ambiguous { written: as_written, .. }) = &self.0 else {
            return None;
        };
        let (Credentials::Plain { user, password } | Credentials::Scram { user, password, .. }) =
            as_written
        else {
            return None;
        };
        let fields = [
            ("user's name", user.as_str()),
            ("password", password.expose_secret()),
        ];
        fields.iter()
            .find_map(|(label, text)| Some(format!("the {label} {}", stray_characters(text)?)))
    }

    /// Returns the user name as written. `None` for a token, which only the broker parses.
    pub fn user(&self) -> Option<&str> {
        let (Source::Password(as_written) | Source::Ambiguous { written: as_written, .. }) = &self.0 else {
            return None;
        };
        match as_written {
            Credentials::Plain { user, .. } | Credentials::Scram { user, .. } => Some(user),
            Credentials::Bearer { .. } => None,
        }
    }

    /// Returns the name of the SASL mechanism, such as `SCRAM-SHA-512`.
    pub fn mechanism(&self) -> &'static str {
        match &self.0 {
            Source::Password(as_written) | Source::Ambiguous { written: as_written, .. } => {
                as_written.mechanism().name()
            }
            Source::Tokens(_) => Mechanism::OAuthBearer.name(),
        }
    }

    /// Returns whether each login reads its token from a file.
    pub fn reads_file(&self) -> bool {
        matches!(&self.0, Source::Tokens(tokens) if tokens.reads_file())
    }

    /// Starts one login, and returns its state machine and first message. Fetches a new token if
    /// the last one is too old.
    ///
    /// # Errors
    /// If no token can be obtained.
    pub async fn start(&self) -> Result<(ClientLogin, Message), corelog_auth::Error> {
        Ok(match &self.0 {
            Source::Ambiguous {
                of_java: as_latin1,
                is_of_java: uses_latin1,
                ..
            } if uses_latin1.load(Ordering::Relaxed) => ClientLogin::start(as_latin1),
            Source::Password(as_written) | Source::Ambiguous { written: as_written, .. } => {
                ClientLogin::start(as_written)
            }
            Source::Tokens(tokens) => ClientLogin::start(&tokens.credentials().await?),
        })
    }
}

/// The secret bytes that a client sends in one step of a login.
type Message/*>SaslMessage*/ = corelog_auth::SecretSlice<u8>;

/// A client's properties, together with their parsed `sasl.jaas.config`.
#[derive(Clone, Copy)]
pub(crate) struct Given/*>SaslProperties*/<'a> {
    pub properties: &'a Properties,
    pub jaas: Option<&'a Jaas>,
}

impl<'a> Given<'a> {
    /// Returns the first of `keys` that is set, or else the first of the JAAS `options`. Keys take
    /// precedence, so that `-X sasl.username=NAME` overrides a file written for Java.
    pub(crate) fn first/*>lookup*/(self, keys: &[&str], options: &[&str]) -> Option<&'a str> {
        let option = || options.iter().find_map(|name| self.jaas?.get(name));
        let key = self.properties.first(keys);
        key.or_else(|| option().map(ExposeSecret::expose_secret))
    }

    /// Returns the configured mechanism, or else infers it from the credentials. Kafka's default,
    /// GSSAPI, is not supported.
    fn mechanism(self) -> Result<Mechanism, SecurityError> {
        if let Some(name) = self
            .properties
            .first(&["sasl.mechanism", "sasl.mechanisms"])
        {
            let parsed = name.parse();
            return parsed.map_err(|error| SecurityError::new(format!("sasl.mechanism: {error}")));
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
