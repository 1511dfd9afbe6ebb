//! Types and constants that the drivers of all protocols share.

use serde::{Deserialize, Serialize};

/// The buffer size of a client library's producer. It is large, so that records that wait for one
/// partition don't block those of another.
pub(crate) const BUFFERED_BYTES_MAX: u32 = 512 << 20;

/// The protocol and client implementation that carry the benchmark's load.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Driver {
    /// Kafka's protocol on the benchmark's own sockets.
    Kafka,
    /// corelog's native protocol.
    Native,
    /// Kafka's protocol through the client library, which finds new leaders and retries as an
    /// application does.
    Client,
}

impl Driver {
    /// Returns the driver's name for the title of a report.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Kafka => "Kafka's protocol",
            Self::Native => "the native protocol",
            Self::Client => "Kafka's protocol by the client library",
        }
    }
}

/// The result of one Produce request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ProduceOutcome {
    Acknowledged,
    /// The request failed. Holds the name of the broker's error code, or the client library's kind
    /// of error.
    Refused(String),
}

/// The settings of a topic or broker that decide which failures a record survives.
const DURABILITY_SETTINGS: [&str; 8] = [
    "durability",
    "corelog.durability",
    "flush.messages",
    "flush.ms",
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
];

/// Returns a setting's label and value for the report, or `None` if it is unset or doesn't affect
/// durability. `scope` is `topic` or `broker`.
pub(crate) fn durability_entry(
    scope: &str,
    name: &str,
    value: Option<String>,
) -> Option<(String, String)> {
    let value = value.filter(|_| DURABILITY_SETTINGS.contains(&name))?;
    Some((format!("{scope} {name}"), value))
}
