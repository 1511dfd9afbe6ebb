//! How clients log in: the settings for all listeners, and those that one listener has of its own.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use corelog_auth::{Hash, Jaas, LoginModule, Mechanism, Passwords, TokenRules, Url};
use corelog_base::Unit;
use corelog_tls::Protocol;

use crate::config::values::folder;

pub(crate) const MECHANISMS: &str = "sasl.mechanisms";
pub(crate) const SESSION: &str = "sasl.session_max_ms";
pub(crate) const FAILURE_DELAY: &str = "sasl.failure_delay_ms";
pub(crate) const JWKS_URL: &str = "sasl.oauth.jwks_url";
pub(crate) const JWKS_REFRESH: &str = "sasl.oauth.jwks_refresh_ms";
pub(crate) const JWKS_AUTHORITY: &str = "sasl.oauth.jwks_ca_file";
pub(crate) const ISSUER: &str = "sasl.oauth.issuer";
pub(crate) const AUDIENCE: &str = "sasl.oauth.audience";
pub(crate) const PRINCIPAL_CLAIM: &str = "sasl.oauth.principal_claim";
pub(crate) const CLOCK_SKEW: &str = "sasl.oauth.clock_skew_seconds";
/// Only Kafka's format has it. Its value is never repeated.
pub(super) const JAAS: &str = "sasl.jaas.config";

#[derive(Clone, Default, Debug)]
pub(crate) struct SaslSettings {
    pub(crate) all: Layer,
    /// By the listener's name, in capitals.
    pub(super) own: BTreeMap<String, Layer>,
    /// Holds the password of the first administrator.
    pub(crate) admin_password_file: Option<PathBuf>,
    /// What Kafka's `security.inter.broker.protocol` asks for.
    pub(super) between_nodes: Option<Protocol>,
}

/// What has been set. A listener's own layer lies over that of all listeners.
#[derive(Clone, Default, Debug)]
pub(crate) struct Layer {
    mechanisms: Option<Vec<Mechanism>>,
    passwords: Option<Passwords>,
    session_max: Option<Duration>,
    failure_delay: Option<Duration>,
    jwks_url: Option<Url>,
    jwks_refresh: Option<Duration>,
    jwks_authority: Option<PathBuf>,
    issuer: Option<String>,
    audiences: Option<Vec<String>>,
    principal_claim: Option<String>,
    clock_skew: Option<Duration>,
}

/// What holds at one listener.
#[derive(Debug)]
pub(crate) struct ListenerSasl {
    pub(crate) mechanisms: Vec<Mechanism>,
    pub(crate) passwords: Passwords,
    pub(crate) session_max: Option<Duration>,
    pub(crate) failure_delay: Duration,
    pub(crate) oauth: Option<OAuth>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OAuth {
    pub(crate) url: Url,
    pub(crate) refresh: Duration,
    /// Without it, the host's authorities are trusted.
    pub(crate) authority: Option<PathBuf>,
    pub(crate) rules: TokenRules,
}

/// Whether a listener may receive a password as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClearPasswords {
    /// It has TLS, or the risk is accepted.
    Allowed,
    Refused,
}

impl SaslSettings {
    /// Of one listener, or of all.
    pub(super) fn layer(&mut self, listener: Option<String>) -> &mut Layer {
        match listener {
            Some(name) => self.own.entry(name).or_default(),
            None => &mut self.all,
        }
    }

    /// # Errors
    /// The settings contradict each other, or would let tokens pass unchecked.
    pub(crate) fn of(&self, listener: &str, clear: ClearPasswords) -> Result<ListenerSasl, String> {
        let layer = self
            .own
            .get(listener)
            .cloned()
            .unwrap_or_default()
            .over(self.all.clone());
        let is_default = |mechanism: &Mechanism| match mechanism {
            Mechanism::Scram(Hash::Sha256 | Hash::Sha512) => true,
            Mechanism::Plain => clear == ClearPasswords::Allowed,
            Mechanism::OAuthBearer => layer.jwks_url.is_some(),
        };
        let default = || Mechanism::ALL.into_iter().filter(is_default).collect();
        let mechanisms: Vec<Mechanism> = layer.mechanisms.clone().unwrap_or_else(default);
        if mechanisms.contains(&Mechanism::Plain) && clear == ClearPasswords::Refused {
            return Err(format!(
                "listener {listener} has PLAIN without TLS, so passwords travel in the clear: make it SASL_SSL, use \
                 SCRAM, or accept the risk with --insecure"
            ));
        }
        let oauth = mechanisms
            .contains(&Mechanism::OAuthBearer)
            .then(|| layer.oauth(listener));
        // The users of a JAAS line are PLAIN's. HTTP would otherwise take them where PLAIN is turned off.
        let has_plain = mechanisms.contains(&Mechanism::Plain);
        Ok(ListenerSasl {
            oauth: oauth.transpose()?,
            mechanisms,
            passwords: layer.passwords.filter(|_| has_plain).unwrap_or_default(),
            session_max: layer.session_max.filter(|max| !max.is_zero()),
            failure_delay: layer.failure_delay.unwrap_or(Duration::from_millis(100)),
        })
    }
}

impl Layer {
    /// # Errors
    /// The end of a sentence that starts with the setting.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        const HOUR_MS: u64 = 3_600_000;
        let list = || {
            value
                .split(',')
                .map(str::trim)
                .filter(|part| !part.is_empty())
        };
        let millis =
            |min, max| amount(value, Unit::Milliseconds, min, max).map(Duration::from_millis);
        match name {
            MECHANISMS | AUDIENCE if list().next().is_none() => return Err("names none".into()),
            MECHANISMS => {
                let all: Result<_, String> = list().map(str::parse).collect();
                self.mechanisms = Some(all.map_err(|why| format!("can't be used: {why}"))?);
            }
            SESSION => self.session_max = Some(millis(0, i64::MAX.unsigned_abs())?),
            FAILURE_DELAY => self.failure_delay = Some(millis(0, HOUR_MS)?),
            JWKS_URL => self.jwks_url = Some(value.parse()?),
            JWKS_REFRESH => self.jwks_refresh = Some(millis(100, 30 * 24 * HOUR_MS)?),
            JWKS_AUTHORITY => self.jwks_authority = Some(folder(value)?),
            ISSUER => self.issuer = Some(value.to_owned()),
            AUDIENCE => self.audiences = Some(list().map(str::to_owned).collect()),
            PRINCIPAL_CLAIM => self.principal_claim = Some(value.to_owned()),
            CLOCK_SKEW => {
                self.clock_skew = Some(Duration::from_secs(amount(value, Unit::Seconds, 0, 3600)?))
            }
            JAAS => self.take_jaas(&Jaas::parse(value)?)?,
            _ => return Err("is no setting of SASL".into()),
        }
        Ok(())
    }

    /// `username` and `password` are for logins between Kafka's brokers, and mean nothing here.
    fn take_jaas(&mut self, jaas: &Jaas) -> Result<(), String> {
        let mut options = jaas.options();
        match jaas.kind() {
            Some(LoginModule::Plain) => {
                let mut passwords = Passwords::default();
                for (name, password) in options.filter_map(|(name, value)| Some((name.strip_prefix("user_")?, value))) {
                    passwords.insert(name, password);
                }
                self.passwords = Some(passwords);
                Ok(())
            }
            Some(LoginModule::OAuthBearer) if options.any(|(name, _)| name.starts_with("unsecuredValidator")) => {
                Err("asks for unsigned tokens, which are never accepted: set sasl.oauthbearer.jwks.endpoint.url".into())
            }
            Some(LoginModule::Scram | LoginModule::OAuthBearer) => Ok(()),
            None => Err("names another login module than Kafka's for PLAIN, SCRAM or OAUTHBEARER, and corelog runs \
                         no Java classes"
                .into()),
        }
    }

    fn over(self, below: Layer) -> Layer {
        Layer {
            mechanisms: self.mechanisms.or(below.mechanisms),
            passwords: self.passwords.or(below.passwords),
            session_max: self.session_max.or(below.session_max),
            failure_delay: self.failure_delay.or(below.failure_delay),
            jwks_url: self.jwks_url.or(below.jwks_url),
            jwks_refresh: self.jwks_refresh.or(below.jwks_refresh),
            jwks_authority: self.jwks_authority.or(below.jwks_authority),
            issuer: self.issuer.or(below.issuer),
            audiences: self.audiences.or(below.audiences),
            principal_claim: self.principal_claim.or(below.principal_claim),
            clock_skew: self.clock_skew.or(below.clock_skew),
        }
    }

    /// Whether somebody has said how clients are to log in.
    pub(super) fn expects_logins(&self) -> bool {
        self.mechanisms.is_some() || self.passwords.is_some() || self.jwks_url.is_some()
    }

    fn oauth(&self, listener: &str) -> Result<OAuth, String> {
        let lacks = |own: &str, kafkas: &str| {
            format!(
                "listener {listener} has OAUTHBEARER, which needs {own} (Kafka's sasl.oauthbearer.{kafkas})"
            )
        };
        Ok(OAuth {
            url: self
                .jwks_url
                .clone()
                .ok_or_else(|| lacks(JWKS_URL, "jwks.endpoint.url"))?,
            refresh: self.jwks_refresh.unwrap_or(Duration::from_secs(3600)),
            authority: self.jwks_authority.clone(),
            rules: TokenRules {
                issuer: self
                    .issuer
                    .clone()
                    .ok_or_else(|| lacks(ISSUER, "expected.issuer"))?,
                audiences: self
                    .audiences
                    .clone()
                    .ok_or_else(|| lacks(AUDIENCE, "expected.audience"))?,
                principal_claim: self.principal_claim.as_deref().unwrap_or("sub").to_owned(),
                clock_skew: self.clock_skew.unwrap_or(Duration::from_secs(30)),
            },
        })
    }
}

/// A number of this unit, or a time such as `15min`. Both bounds are inclusive.
fn amount(value: &str, unit: Unit, min: u64, max: u64) -> Result<u64, String> {
    let converted = unit
        .convert(value)
        .and_then(|number| u64::try_from(number).ok());
    let number = converted.or_else(|| value.parse().ok());
    let within = number.filter(|number| (min..=max).contains(number));
    within.ok_or_else(|| format!("is a number from {min} to {max}, or {}", unit.example()))
}
