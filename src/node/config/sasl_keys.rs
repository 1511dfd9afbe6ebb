//! The table of Kafka's SASL settings. Each may have the prefix `listener.name.NAME.`, optionally
//! followed by a mechanism.

use corelog_auth::Mechanism;

use super::sasl::{
    AUDIENCE, CLOCK_SKEW, FAILURE_DELAY, ISSUER, JAAS, JWKS_REFRESH, JWKS_URL, MECHANISMS,
    PRINCIPAL_CLAIM, SESSION,
};

/// The way corelog handles one of Kafka's SASL settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum SaslKey/*>SaslTranslation*/ {
    /// The setting maps to one of those in `sasl.rs`.
    Applied {
        /// The listener name in upper case, or `None` for all listeners.
        listener: Option<String>,
        /// The name of the corelog setting.
        name: &'static str,
    },
    /// The value is empty, or requests what corelog does anyway.
    Silent/*>Redundant*/,
    /// The setting has no effect, for the given reason.
    Idle/*>Ignored*/(&'static str),
    /// The setting prevents startup, for the given reason.
    Refused(&'static str),
}

/// The rule for one of Kafka's SASL settings in [`KEYS`].
#[derive(Clone, Copy)]
enum Use/*>SaslRule*/ {
    /// Applies the value to the corelog setting with this name.
    As/*>MapTo*/(&'static str),
    /// Accepts the listed values, which request what corelog does anyway, and refuses others with
    /// the given reason. Kafka's built-in classes are listed without their package.
    Only/*>AllowOnly*/(&'static [&'static str], &'static str),
    /// Ignores the setting, for the given reason.
    Idle/*>Ignore*/(&'static str),
}

/// The rule for settings with which Kafka's brokers log in to each other.
const BETWEEN_NODES/*>INTER_BROKER_ONLY*/: Use = Use::Idle("nodes authenticate each other by certificates");
const NO_CLASSES/*>REASON_NO_JAVA_CLASSES*/: &str = "corelog runs no Java classes: it checks stored users, user_NAME of a JAAS line, and \
                          tokens against sasl.oauthbearer.jwks.endpoint.url";
/// The rule for settings that would turn off a check of tokens.
const VERIFIED/*>ALWAYS_VERIFIED*/: Use = Use::Only(
    &["false"],
    "a token's issuer and audience are always checked",
);

/// The rule for each of Kafka's SASL settings. A name that ends with a dot is a prefix. The first
/// match wins.
const KEYS/*>SASL_RULES*/: &[(&str, Use)] = &[
    (
        "connection.failed.authentication.delay.ms",
        Use::As(FAILURE_DELAY),
    ),
    ("connections.max.reauth.ms", Use::As(SESSION)),
    ("sasl.client.callback.handler.class", BETWEEN_NODES),
    ("sasl.enabled.mechanisms", Use::As(MECHANISMS)),
    ("sasl.jaas.config", Use::As(JAAS)),
    (
        "sasl.kerberos.",
        Use::Only(
            &[],
            "Kerberos is not supported: leave it out, and use SCRAM or OAUTHBEARER",
        ),
    ),
    ("sasl.login.", BETWEEN_NODES),
    ("sasl.mechanism.controller.protocol", BETWEEN_NODES),
    ("sasl.mechanism.inter.broker.protocol", BETWEEN_NODES),
    ("sasl.oauthbearer.allow.unverified.audience", VERIFIED),
    ("sasl.oauthbearer.allow.unverified.issuer", VERIFIED),
    ("sasl.oauthbearer.assertion.", BETWEEN_NODES),
    ("sasl.oauthbearer.client.credentials.", BETWEEN_NODES),
    ("sasl.oauthbearer.clock.skew.seconds", Use::As(CLOCK_SKEW)),
    ("sasl.oauthbearer.expected.audience", Use::As(AUDIENCE)),
    ("sasl.oauthbearer.expected.issuer", Use::As(ISSUER)),
    ("sasl.oauthbearer.header.urlencode", BETWEEN_NODES),
    (
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Use::As(JWKS_REFRESH),
    ),
    (
        "sasl.oauthbearer.jwks.endpoint.retry.",
        Use::Idle("corelog does this by itself"),
    ),
    ("sasl.oauthbearer.jwks.endpoint.url", Use::As(JWKS_URL)),
    ("sasl.oauthbearer.jwt.retriever.class", BETWEEN_NODES),
    (
        "sasl.oauthbearer.jwt.validator.class",
        Use::Only(&["BrokerJwtValidator", "DefaultJwtValidator"], NO_CLASSES),
    ),
    ("sasl.oauthbearer.scope", BETWEEN_NODES),
    (
        "sasl.oauthbearer.scope.claim.name",
        Use::Idle("ACLs decide what a user may do"),
    ),
    ("sasl.oauthbearer.sub.claim.name", Use::As(PRINCIPAL_CLAIM)),
    ("sasl.oauthbearer.token.endpoint.url", BETWEEN_NODES),
    (
        "sasl.server.callback.handler.class",
        Use::Only(
            &[
                "OAuthBearerValidatorCallbackHandler",
                "PlainServerCallbackHandler",
                "ScramServerCallbackHandler",
            ],
            NO_CLASSES,
        ),
    ),
    (
        "sasl.server.max.receive.size",
        Use::Idle("a request before the login has at most 64 KiB"),
    ),
];

/// Decides how to handle a Kafka SASL setting. Returns `None` if `name` is not one.
pub(super) fn sasl_key/*>classify_sasl_setting*/(name: &str, value: &str) -> Option<SaslKey> {
    let (listener, key) = split(name);
    let matches_name = |(pattern, _): &&(&str, Use)| {
        *pattern == key || pattern.ends_with('.') && key.starts_with(pattern)
    };
    let (_, rule) = KEYS.iter().find(matches_name)?;
    let value = value.trim();
    let short_value = match value.strip_prefix("org.apache.kafka.common.security.") {
        Some(class) => class.rsplit('.').next().unwrap_or(class),
        None => value,
    };
    Some(match *rule {
        _ if value.is_empty() => SaslKey::Silent,
        Use::As(name) => SaslKey::Applied { listener, name },
        Use::Only(allowed, _) if allowed.iter().any(|word| word.eq_ignore_ascii_case(short_value)) => {
            SaslKey::Silent
        }
        Use::Only(_, reason) => SaslKey::Refused(reason),
        Use::Idle(reason) => SaslKey::Idle(reason),
    })
}

/// Splits a setting into its listener name, if any, and the key without listener and mechanism. An
/// environment variable turns the underscores of a listener name into dots, so
/// `listener.name.sasl.ssl.` also means SASL_SSL.
fn split/*>split_listener_prefix*/(name: &str) -> (Option<String>, &str) {
    let Some(rest) = name.strip_prefix("listener.name.") else {
        return (None, name);
    };
    let key_prefixes = [".sasl.", ".connections.max.", ".connection.failed."];
    let Some(dot) = key_prefixes
        .iter()
        .filter_map(|prefix| rest.rfind(prefix))
        .max()
    else {
        return (None, name);
    };
    let listener = match rest[..dot].rsplit_once('.') {
        Some((listener, last)) if last.parse::<Mechanism>().is_ok() || last == "gssapi" => listener,
        _ => &rest[..dot],
    };
    (
        Some(listener.replace('.', "_").to_uppercase()),
        &rest[dot + 1..],
    )
}
