//! The table of Kafka's SASL settings. Each may have the prefix `listener.name.NAME.`, optionally
//! followed by a mechanism.

use corelog_auth::SaslMechanism;

use super::sasl::{
    AUDIENCE, CLOCK_SKEW, FAILURE_DELAY, ISSUER, JAAS, JWKS_REFRESH, JWKS_URL, MECHANISMS,
    PRINCIPAL_CLAIM, SESSION_MAX,
};

/// The way corelog handles one of Kafka's SASL settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum SaslTranslation {
    /// The setting maps to one of those in `sasl.rs`.
    Applied {
        /// The listener name in upper case, or `None` for all listeners.
        listener: Option<String>,
        /// The name of the corelog setting.
        name: &'static str,
    },
    /// The value is empty, or requests what corelog does anyway.
    Redundant,
    /// The setting has no effect, for the given reason.
    Ignored(&'static str),
    /// The setting prevents startup, for the given reason.
    Refused(&'static str),
}

/// The rule for one of Kafka's SASL settings in [`SASL_RULES`].
#[derive(Clone, Copy)]
enum SaslRule {
    /// Applies the value to the corelog setting with this name.
    MapTo(&'static str),
    /// Accepts the listed values, which request what corelog does anyway, and refuses others with
    /// the given reason. Kafka's built-in classes are listed without their package.
    AllowOnly(&'static [&'static str], &'static str),
    /// Ignores the setting, for the given reason.
    Ignore(&'static str),
}

/// The rule for settings with which Kafka's brokers log in to each other.
const INTER_BROKER_ONLY: SaslRule =
    SaslRule::Ignore("nodes authenticate each other by certificates");
const REASON_NO_JAVA_CLASSES: &str = "corelog runs no Java classes: it checks stored users, user_NAME of a JAAS line, and \
                          tokens against sasl.oauthbearer.jwks.endpoint.url";
/// The rule for settings that would turn off a check of tokens.
const ALWAYS_VERIFIED: SaslRule =
    SaslRule::AllowOnly(&["false"], "a token's issuer and audience are always checked");

/// The rule for each of Kafka's SASL settings. A name that ends with a dot is a prefix. The first
/// match wins.
const SASL_RULES: &[(&str, SaslRule)] = &[
    ("connection.failed.authentication.delay.ms", SaslRule::MapTo(FAILURE_DELAY)),
    ("connections.max.reauth.ms", SaslRule::MapTo(SESSION_MAX)),
    ("sasl.client.callback.handler.class", INTER_BROKER_ONLY),
    ("sasl.enabled.mechanisms", SaslRule::MapTo(MECHANISMS)),
    ("sasl.jaas.config", SaslRule::MapTo(JAAS)),
    (
        "sasl.kerberos.",
        SaslRule::AllowOnly(
            &[],
            "Kerberos is not supported: leave it out, and use SCRAM or OAUTHBEARER",
        ),
    ),
    ("sasl.login.", INTER_BROKER_ONLY),
    ("sasl.mechanism.controller.protocol", INTER_BROKER_ONLY),
    ("sasl.mechanism.inter.broker.protocol", INTER_BROKER_ONLY),
    ("sasl.oauthbearer.allow.unverified.audience", ALWAYS_VERIFIED),
    ("sasl.oauthbearer.allow.unverified.issuer", ALWAYS_VERIFIED),
    ("sasl.oauthbearer.assertion.", INTER_BROKER_ONLY),
    ("sasl.oauthbearer.client.credentials.", INTER_BROKER_ONLY),
    ("sasl.oauthbearer.clock.skew.seconds", SaslRule::MapTo(CLOCK_SKEW)),
    ("sasl.oauthbearer.expected.audience", SaslRule::MapTo(AUDIENCE)),
    ("sasl.oauthbearer.expected.issuer", SaslRule::MapTo(ISSUER)),
    ("sasl.oauthbearer.header.urlencode", INTER_BROKER_ONLY),
    ("sasl.oauthbearer.jwks.endpoint.refresh.ms", SaslRule::MapTo(JWKS_REFRESH)),
    ("sasl.oauthbearer.jwks.endpoint.retry.", SaslRule::Ignore("corelog does this by itself")),
    ("sasl.oauthbearer.jwks.endpoint.url", SaslRule::MapTo(JWKS_URL)),
    ("sasl.oauthbearer.jwt.retriever.class", INTER_BROKER_ONLY),
    (
        "sasl.oauthbearer.jwt.validator.class",
        SaslRule::AllowOnly(&["BrokerJwtValidator", "DefaultJwtValidator"], REASON_NO_JAVA_CLASSES),
    ),
    ("sasl.oauthbearer.scope", INTER_BROKER_ONLY),
    ("sasl.oauthbearer.scope.claim.name", SaslRule::Ignore("ACLs decide what a user may do")),
    ("sasl.oauthbearer.sub.claim.name", SaslRule::MapTo(PRINCIPAL_CLAIM)),
    ("sasl.oauthbearer.token.endpoint.url", INTER_BROKER_ONLY),
    (
        "sasl.server.callback.handler.class",
        SaslRule::AllowOnly(
            &[
                "OAuthBearerValidatorCallbackHandler",
                "PlainServerCallbackHandler",
                "ScramServerCallbackHandler",
            ],
            REASON_NO_JAVA_CLASSES,
        ),
    ),
    (
        "sasl.server.max.receive.size",
        SaslRule::Ignore("a request before the login has at most 64 KiB"),
    ),
];

/// Decides how to handle a Kafka SASL setting. Returns `None` if `name` is not one.
pub(super) fn classify_sasl_setting(name: &str, value: &str) -> Option<SaslTranslation> {
    let (listener, key) = split_listener_prefix(name);
    let matches_name = |(pattern, _): &&(&str, SaslRule)| {
        *pattern == key || pattern.ends_with('.') && key.starts_with(pattern)
    };
    let (_, rule) = SASL_RULES.iter().find(matches_name)?;

    let value = value.trim();
    let short_value = match value.strip_prefix("org.apache.kafka.common.security.") {
        Some(class) => class.rsplit('.').next().unwrap_or(class),
        None => value,
    };

    Some(match *rule {
        _ if value.is_empty() => SaslTranslation::Redundant,
        SaslRule::MapTo(name) => SaslTranslation::Applied { listener, name },
        SaslRule::AllowOnly(allowed, _)
            if allowed.iter().any(|word| word.eq_ignore_ascii_case(short_value)) =>
        {
            SaslTranslation::Redundant
        }
        SaslRule::AllowOnly(_, reason) => SaslTranslation::Refused(reason),
        SaslRule::Ignore(reason) => SaslTranslation::Ignored(reason),
    })
}

/// Splits a setting into its listener name, if any, and the key without listener and mechanism. An
/// environment variable turns the underscores of a listener name into dots, so
/// `listener.name.sasl.ssl.` also means SASL_SSL.
fn split_listener_prefix(name: &str) -> (Option<String>, &str) {
    let Some(rest) = name.strip_prefix("listener.name.") else {
        return (None, name);
    };

    let key_prefixes = [".sasl.", ".connections.max.", ".connection.failed."];
    let Some(dot) = key_prefixes.iter().filter_map(|prefix| rest.rfind(prefix)).max() else {
        return (None, name);
    };

    let listener = match rest[..dot].rsplit_once('.') {
        Some((listener, last)) if last.parse::<SaslMechanism>().is_ok() || last == "gssapi" => {
            listener
        }
        _ => &rest[..dot],
    };
    (Some(listener.replace('.', "_").to_uppercase()), &rest[dot + 1..])
}
