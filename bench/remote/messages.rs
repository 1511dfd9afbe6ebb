//! The messages between a controller and a generator. Both must run the same version.

use std::io::{self, BufRead, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::load::share::GeneratorShare;
use crate::load::threads::LoadEnding;
use crate::measure::totals::IntervalStats;
use crate::{BenchTarget, GeneratorOverhead, RunSettings};

/// The version of corelog that this process runs.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The most characters of an unexpected line that an error quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// A message from the controller to a generator.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Prepare(Box<LoadOrder>),
    ReportTime,
    /// Start the load at this time of the generator's monotonic clock.
    Start {
        at_ns: u64,
    },
}

/// A run, and one generator's share of it. It holds no credentials.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LoadOrder {
    pub settings: RunSettings,
    pub share: GeneratorShare,
    /// The limit on this generator's requests in a closed loop.
    pub requests_max: Option<u64>,
    /// Another topic, which the consumers read again and again instead of the run's own.
    pub backlog: Option<BenchTarget>,
}

/// A message from a generator to the controller.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The first message, which every version must write and read alike.
    Version(String),
    Ready(GeneratorSetup),
    Time {
        now_ns: u64,
    },
    Interval {
        stats: Box<IntervalStats>,
        /// When consumers first requested records and last received some, by the generator's clock.
        active_period_ns: Option<(u64, u64)>,
    },
    Ended(LoadEnding),
}

/// The description of a generator that has connected to the brokers.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GeneratorSetup {
    pub environment: Value,
    pub overhead: GeneratorOverhead,
    pub security_protocol: String,
}

/// Writes `message` as one line, and flushes it.
pub(super) fn write_message(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line)?;
    output.flush()
}

/// Returns the messages in the lines of `input`. An error completes a sentence about the sender.
pub(super) fn read_messages<T: DeserializeOwned>(
    input: impl BufRead,
) -> impl Iterator<Item = Result<T, String>> {
    input.lines().map(|line| {
        let line = line.map_err(|error| format!("cannot be read: {error}"))?;
        serde_json::from_str(&line).map_err(|_| {
            let start = String::from_iter(line.chars().take(QUOTED_CHARS_MAX));
            format!("wrote {start:?}, which is no message of the benchmark")
        })
    })
}
