//! The SASL settings: global values, and overrides for individual listeners.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use corelog_auth::{
    ConfiguredPasswords, DocumentUrl, JaasConfig, LoginModule, SaslMechanism, ScramHash, TokenRules,
};
use corelog_base::SettingUnit;
use corelog_tls::Protocol;

use crate::values::parse_path;

pub(crate) const MECHANISMS: &str = "sasl.mechanisms";
pub(crate) const SESSION_MAX: &str = "sasl.session_max_ms";
pub(crate) const FAILURE_DELAY: &str = "sasl.failure_delay_ms";
pub(crate) const JWKS_URL: &str = "sasl.oauth.jwks_url";
pub(crate) const JWKS_REFRESH: &str = "sasl.oauth.jwks_refresh_ms";
pub(crate) const JWKS_AUTHORITY: &str = "sasl.oauth.jwks_ca_file";
pub(crate) const ISSUER: &str = "sasl.oauth.issuer";
pub(crate) const AUDIENCE: &str = "sasl.oauth.audience";
pub(crate) const PRINCIPAL_CLAIM: &str = "sasl.oauth.principal_claim";
pub(crate) const CLOCK_SKEW: &str = "sasl.oauth.clock_skew_seconds";
/// The key of Kafka's JAAS line, which has no corelog name. Its value is never printed.
pub(super) const JAAS: &str = "sasl.jaas.config";

const DEFAULT_FAILURE_DELAY: Duration = Duration::from_millis(100);
const DEFAULT_JWKS_REFRESH: Duration = Duration::from_secs(3600);
const DEFAULT_CLOCK_SKEW: Duration = Duration::from_secs(30);

/// The SASL settings of a node as they were given, before defaults apply.
#[derive(Clone, Default, Debug)]
pub(crate) struct SaslSettings {
    /// The settings for all listeners.
    pub(crate) global: SaslLayer,
    /// The overrides of each listener, by its name in upper case.
    pub(super) per_listener: BTreeMap<String, SaslLayer>,
    /// The file that holds the password of the first administrator.
    pub(crate) admin_password_file: Option<PathBuf>,
    /// The value of Kafka's `security.inter.broker.protocol`.
    pub(super) inter_broker_protocol: Option<Protocol>,
}

/// The SASL values that are set either globally or for one listener. A listener's layer overrides
/// the global one.
#[derive(Clone, Default, Debug)]
pub(crate) struct SaslLayer {
    mechanisms: Option<Vec<SaslMechanism>>,
    /// The PLAIN users of a JAAS line.
    passwords: Option<ConfiguredPasswords>,
    /// The time after which a client must authenticate again. Zero means never.
    session_max: Option<Duration>,
    /// The delay before the response to a failed login.
    failure_delay: Option<Duration>,
    jwks_url: Option<DocumentUrl>,
    jwks_refresh: Option<Duration>,
    /// The file with the certificate authorities of the JWKS server.
    jwks_authority: Option<PathBuf>,
    issuer: Option<String>,
    audiences: Option<Vec<String>>,
    /// The token claim that holds the user name.
    principal_claim: Option<String>,
    clock_skew: Option<Duration>,
}

/// The effective SASL settings of one listener.
#[derive(Debug)]
pub struct ListenerSasl {
    pub mechanisms: Vec<SaslMechanism>,
    /// The users of a JAAS line. Empty unless PLAIN is enabled.
    pub passwords: ConfiguredPasswords,
    /// The time after which a client must authenticate again, if there is a limit.
    pub session_max: Option<Duration>,
    /// The delay before the response to a failed login.
    pub failure_delay: Duration,
    /// The token validation settings, if OAUTHBEARER is enabled.
    pub oauth: Option<OAuthSettings>,
}

/// The settings for validating OAUTHBEARER tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OAuthSettings {
    pub jwks_url: DocumentUrl,
    /// The interval at which the key set is fetched again.
    pub refresh_interval: Duration,
    /// The file with the certificate authorities of the JWKS server. If `None`, the host's
    /// authorities are trusted.
    pub authority: Option<PathBuf>,
    pub rules: TokenRules,
}

/// Whether a listener may receive unhashed passwords, as PLAIN sends them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClearPasswords {
    /// The listener has TLS, or the operator has accepted the risk.
    Allowed,
    Refused,
}

impl SaslSettings {
    /// Returns the layer of `listener`, and creates it if needed. `None` selects the global layer.
    pub(super) fn layer_mut(&mut self, listener: Option<String>) -> &mut SaslLayer {
        match listener {
            Some(name) => self.per_listener.entry(name).or_default(),
            None => &mut self.global,
        }
    }

    /// Returns the effective settings of a listener, from its overrides, the global values and the
    /// defaults.
    ///
    /// # Errors
    /// If PLAIN is enabled although `clear` refuses it, or OAUTHBEARER lacks a setting that token
    /// validation needs.
    pub(crate) fn for_listener(
        &self,
        listener: &str,
        clear: ClearPasswords,
    ) -> Result<ListenerSasl, String> {
        let layer = self
            .per_listener
            .get(listener)
            .cloned()
            .unwrap_or_default()
            .with_fallback(self.global.clone());

        let is_default = |mechanism: &SaslMechanism| match mechanism {
            SaslMechanism::Scram(ScramHash::Sha256 | ScramHash::Sha512) => true,
            SaslMechanism::Plain => clear == ClearPasswords::Allowed,
            SaslMechanism::OAuthBearer => layer.jwks_url.is_some(),
        };
        let default = || SaslMechanism::ALL.into_iter().filter(is_default).collect();
        let mechanisms: Vec<SaslMechanism> = layer.mechanisms.clone().unwrap_or_else(default);
        if mechanisms.contains(&SaslMechanism::Plain) && clear == ClearPasswords::Refused {
            return Err(format!(
                "listener {listener} has PLAIN without TLS, so passwords travel in the clear: make it SASL_SSL, use \
                 SCRAM, or accept the risk with --insecure"
            ));
        }

        let oauth = mechanisms.contains(&SaslMechanism::OAuthBearer).then(|| layer.oauth(listener));
        // The users of a JAAS line belong to PLAIN. Drop them if PLAIN is off, or HTTP would still
        // accept them.
        let has_plain = mechanisms.contains(&SaslMechanism::Plain);
        Ok(ListenerSasl {
            oauth: oauth.transpose()?,
            mechanisms,
            passwords: layer.passwords.filter(|_| has_plain).unwrap_or_default(),
            session_max: layer.session_max.filter(|max| !max.is_zero()),
            failure_delay: layer.failure_delay.unwrap_or(DEFAULT_FAILURE_DELAY),
        })
    }
}

impl SaslLayer {
    /// Parses and stores one SASL setting.
    ///
    /// # Errors
    /// If the name or the value is invalid. The message continues a sentence that starts with the
    /// name.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        const HOUR_MS: u64 = 3_600_000;
        let list = || value.split(',').map(str::trim).filter(|part| !part.is_empty());
        let millis = |min, max| {
            parse_amount(value, SettingUnit::Milliseconds, min, max).map(Duration::from_millis)
        };

        match name {
            MECHANISMS | AUDIENCE if list().next().is_none() => {
                return Err("must not be an empty list".into());
            }
            MECHANISMS => {
                let mechanisms: Result<_, String> = list().map(str::parse).collect();
                self.mechanisms =
                    Some(mechanisms.map_err(|reason| format!("can't be used: {reason}"))?);
            }
            SESSION_MAX => self.session_max = Some(millis(0, i64::MAX.unsigned_abs())?),
            FAILURE_DELAY => self.failure_delay = Some(millis(0, HOUR_MS)?),
            JWKS_URL => self.jwks_url = Some(value.parse()?),
            JWKS_REFRESH => self.jwks_refresh = Some(millis(100, 30 * 24 * HOUR_MS)?),
            JWKS_AUTHORITY => self.jwks_authority = Some(parse_path(value)?),
            ISSUER => self.issuer = Some(value.to_owned()),
            AUDIENCE => self.audiences = Some(list().map(str::to_owned).collect()),
            PRINCIPAL_CLAIM => self.principal_claim = Some(value.to_owned()),
            CLOCK_SKEW => {
                self.clock_skew =
                    Some(Duration::from_secs(parse_amount(value, SettingUnit::Seconds, 0, 3600)?))
            }
            JAAS => self.apply_jaas(&JaasConfig::parse(value)?)?,
            _ => return Err("is not a SASL setting".into()),
        }

        Ok(())
    }

    /// Validates a JAAS line, and stores its `user_NAME` passwords if it is for PLAIN. The options
    /// `username` and `password` are ignored, because they are for logins between Kafka's brokers.
    fn apply_jaas(&mut self, jaas: &JaasConfig) -> Result<(), String> {
        let mut options = jaas.options();
        match jaas.login_module() {
            Some(LoginModule::Plain) => {
                let mut passwords = ConfiguredPasswords::default();
                for (name, password) in options.filter_map(|(name, value)| Some((name.strip_prefix("user_")?, value))) {
                    passwords.insert(name, password);
                }
                self.passwords = Some(passwords);
                Ok(())
            }
            Some(LoginModule::OAuthBearer) if options.any(|(name, _)| name.starts_with("unsecuredValidator")) => {
                Err("enables unsigned tokens, which are never accepted: set sasl.oauthbearer.jwks.endpoint.url".into())
            }
            Some(LoginModule::Scram | LoginModule::OAuthBearer) => Ok(()),
            None => Err("names another login module than Kafka's for PLAIN, SCRAM or OAUTHBEARER, and corelog runs \
                         no Java classes"
                .into()),
        }
    }

    /// Fills in each unset value from `fallback`.
    fn with_fallback(self, fallback: SaslLayer) -> SaslLayer {
        SaslLayer {
            mechanisms: self.mechanisms.or(fallback.mechanisms),
            passwords: self.passwords.or(fallback.passwords),
            session_max: self.session_max.or(fallback.session_max),
            failure_delay: self.failure_delay.or(fallback.failure_delay),
            jwks_url: self.jwks_url.or(fallback.jwks_url),
            jwks_refresh: self.jwks_refresh.or(fallback.jwks_refresh),
            jwks_authority: self.jwks_authority.or(fallback.jwks_authority),
            issuer: self.issuer.or(fallback.issuer),
            audiences: self.audiences.or(fallback.audiences),
            principal_claim: self.principal_claim.or(fallback.principal_claim),
            clock_skew: self.clock_skew.or(fallback.clock_skew),
        }
    }

    /// Returns whether mechanisms, passwords or a key set are configured, which shows that the
    /// operator expects clients to log in.
    pub(super) fn expects_logins(&self) -> bool {
        self.mechanisms.is_some() || self.passwords.is_some() || self.jwks_url.is_some()
    }

    /// Builds the OAUTHBEARER settings. `listener` is used only in messages.
    ///
    /// # Errors
    /// If the JWKS URL, the issuer or the audience is not set.
    fn oauth(&self, listener: &str) -> Result<OAuthSettings, String> {
        let missing = |key: &str, kafka_key: &str| {
            format!(
                "listener {listener} has OAUTHBEARER, which needs {key} (Kafka's sasl.oauthbearer.{kafka_key})"
            )
        };

        Ok(OAuthSettings {
            jwks_url: self
                .jwks_url
                .clone()
                .ok_or_else(|| missing(JWKS_URL, "jwks.endpoint.url"))?,
            refresh_interval: self.jwks_refresh.unwrap_or(DEFAULT_JWKS_REFRESH),
            authority: self.jwks_authority.clone(),
            rules: TokenRules {
                issuer: self.issuer.clone().ok_or_else(|| missing(ISSUER, "expected.issuer"))?,
                audiences: self
                    .audiences
                    .clone()
                    .ok_or_else(|| missing(AUDIENCE, "expected.audience"))?,
                principal_claim: self.principal_claim.as_deref().unwrap_or("sub").to_owned(),
                clock_skew: self.clock_skew.unwrap_or(DEFAULT_CLOCK_SKEW),
                reserved_principal: None,
            },
        })
    }
}

/// Parses a number of `unit`, or a time with a suffix such as `15min`. Both bounds are inclusive.
fn parse_amount(value: &str, unit: SettingUnit, min: u64, max: u64) -> Result<u64, String> {
    let converted = unit.parse_value(value).and_then(|number| u64::try_from(number).ok());
    let number = converted.or_else(|| value.parse().ok());
    let within = number.filter(|number| (min..=max).contains(number));
    within.ok_or_else(|| format!("must be a number from {min} to {max}, or {}", unit.example()))
}
