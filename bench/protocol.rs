//! What the drivers of all protocols have in common.

use serde::Serialize;

/// Of a client library's producer. Records that wait for one partition must not hold up those of another.
pub(crate) const BUFFERED_BYTES_MAX: u32 = 512 << 20;

/// A protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Driver {
    Kafka,
    Native,
    /// Kafka's protocol by the client library, which finds new leaders and tries again as an
    /// application does.
    Client,
}

impl Driver {
    /// As reports name it.
    pub(crate) fn protocol(self) -> &'static str {
        match self {
            Self::Kafka => "Kafka's protocol",
            Self::Native => "the native protocol",
            Self::Client => "Kafka's protocol by the client library",
        }
    }
}

/// What became of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    Acknowledged,
    /// In the broker's words.
    Refused(String),
}

/// Settings of a topic or broker that decide when a record survives what.
const DURABILITY: [&str; 8] = [
    "durability",
    "corelog.durability",
    "flush.messages",
    "flush.ms",
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
];

/// A setting as reports tell it, if it is one of those.
pub(crate) fn durability(
    whose: &str,
    name: &str,
    value: Option<String>,
) -> Option<(String, String)> {
    let value = value.filter(|_| DURABILITY.contains(&name))?;
    Some((format!("{whose} {name}"), value))
}
