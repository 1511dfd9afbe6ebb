//! The keys of a `client.properties`: which are read, and which client spells them so.

use corelog_base::nearest;

pub(crate) const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";

/// Only librdkafka's files have these, or they are corelog's own.
pub(crate) const OF_LIBRDKAFKA: &[&str] = &[
    "enable.ssl.certificate.verification",
    "https.ca.location",
    "metadata.broker.list",
    "sasl.mechanisms",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.token",
    "sasl.oauthbearer.token.file",
    "sasl.password",
    "sasl.password.file",
    "sasl.username",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
];

/// The files of both clients have these.
pub(crate) const OF_BOTH: &[&str] = &[
    "bootstrap.servers",
    "client.id",
    "sasl.mechanism",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "security.protocol",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.location",
    "ssl.keystore.password",
];

/// Only Java's files have these.
const OF_JAVA: &[&str] = &[
    "sasl.jaas.config",
    URLENCODE,
    "ssl.enabled.protocols",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Real keys that change nothing here, by how they begin. They are not taken for misspellings.
const WITHOUT_EFFECT: &[&str] = &[
    "sasl.client.callback.",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.oauthbearer.clock.",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.expected.",
    "sasl.oauthbearer.grant.",
    "sasl.oauthbearer.jwks.",
    "sasl.oauthbearer.jwt.",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.scope.claim.",
    "sasl.oauthbearer.sub.",
    "security.providers",
    "ssl.ca.certificate.stores",
    "ssl.cipher.",
    "ssl.client.auth",
    "ssl.engine.",
    "ssl.keymanager.",
    "ssl.protocol",
    "ssl.provider",
    "ssl.trustmanager.",
];

fn all() -> impl Iterator<Item = &'static str> {
    [OF_LIBRDKAFKA, OF_BOTH, OF_JAVA]
        .into_iter()
        .flatten()
        .copied()
}

pub(crate) fn is_read(key: &str) -> bool {
    all().any(|known| known == key)
}

/// The key that was probably meant by one that isn't read.
pub(crate) fn meant(key: &str) -> Option<&'static str> {
    let is_real = WITHOUT_EFFECT.iter().any(|start| key.starts_with(start));
    nearest(key, all()).filter(|_| !is_real)
}

/// Whether a key is about TLS or logins. A file's other keys, such as `acks`, are meant for other programs.
pub(crate) fn is_about_security(key: &str) -> bool {
    ["sasl.", "ssl.", "security."]
        .iter()
        .any(|start| key.starts_with(start))
}

/// Whether the value names a file.
pub(crate) fn is_path(key: &str) -> bool {
    key.ends_with(".location") || key.ends_with(".file")
}
