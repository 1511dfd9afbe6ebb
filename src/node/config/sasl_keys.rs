//! Kafka's settings for SASL. Each may stand behind `listener.name.NAME.`, and there behind a mechanism.

use corelog_auth::Mechanism;

use super::sasl::{
    AUDIENCE, CLOCK_SKEW, FAILURE_DELAY, ISSUER, JAAS, JWKS_REFRESH, JWKS_URL, MECHANISMS,
    PRINCIPAL_CLAIM, SESSION,
};

/// What one of them asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum SaslKey {
    /// A setting of `sasl.rs`, for one listener (in capitals) or for all.
    Applied {
        listener: Option<String>,
        name: &'static str,
    },
    /// It is so anyway.
    Silent,
    Idle(&'static str),
    Refused(&'static str),
}

#[derive(Clone, Copy)]
enum Use {
    As(&'static str),
    /// Only these values ask for what is so anyway. A class counts by its last name, if it is Kafka's own.
    Only(&'static [&'static str], &'static str),
    Idle(&'static str),
}

const BETWEEN_NODES: Use = Use::Idle("nodes authenticate each other by certificates");
const NO_CLASSES: &str = "corelog runs no Java classes: it checks stored users, user_NAME of a JAAS line, and \
                          tokens against sasl.oauthbearer.jwks.endpoint.url";
const VERIFIED: Use = Use::Only(
    &["false"],
    "a token's issuer and audience are always checked",
);

/// A name, or the beginning of names if it ends with a dot. The first that fits counts.
const KEYS: &[(&str, Use)] = &[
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

/// None if the name is none of these.
pub(super) fn sasl_key(name: &str, value: &str) -> Option<SaslKey> {
    let (listener, bare) = split(name);
    let fits = |(known, _): &&(&str, Use)| {
        *known == bare || known.ends_with('.') && bare.starts_with(known)
    };
    let (_, usage) = KEYS.iter().find(fits)?;
    let value = value.trim();
    let short = match value.strip_prefix("org.apache.kafka.common.security.") {
        Some(class) => class.rsplit('.').next().unwrap_or(class),
        None => value,
    };
    Some(match *usage {
        _ if value.is_empty() => SaslKey::Silent,
        Use::As(name) => SaslKey::Applied { listener, name },
        Use::Only(same, _) if same.iter().any(|word| word.eq_ignore_ascii_case(short)) => {
            SaslKey::Silent
        }
        Use::Only(_, why) => SaslKey::Refused(why),
        Use::Idle(why) => SaslKey::Idle(why),
    })
}

/// The listener, and the name without it and without a mechanism. A variable makes dots of the underscores in a
/// listener's name, so `listener.name.sasl.ssl.` is SASL_SSL's too.
fn split(name: &str) -> (Option<String>, &str) {
    let Some(rest) = name.strip_prefix("listener.name.") else {
        return (None, name);
    };
    let beginnings = [".sasl.", ".connections.max.", ".connection.failed."];
    let Some(at) = beginnings
        .iter()
        .filter_map(|beginning| rest.rfind(beginning))
        .max()
    else {
        return (None, name);
    };
    let listener = match rest[..at].rsplit_once('.') {
        Some((listener, last)) if last.parse::<Mechanism>().is_ok() || last == "gssapi" => listener,
        _ => &rest[..at],
    };
    (
        Some(listener.replace('.', "_").to_uppercase()),
        &rest[at + 1..],
    )
}
