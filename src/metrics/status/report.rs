//! The report of metrics and hints that a node sends to the other nodes.

use serde::{Deserialize, Serialize};

use crate::diagnosis::Hint;
use crate::recent::RecentMetrics;

/// The maximum size of an encoded report.
pub(super) const REPORT_BYTES_MAX: usize = 4 << 20;
/// The lowest list length from which an oversized report starts to halve its lists.
const INITIAL_ITEMS_MIN: usize = 1_024;
/// The number of cores that a report keeps, however far its other lists are truncated.
const KEPT_CORES_MIN: usize = 512;

/// One node's recent metrics, history and hints, as it sends them to other nodes.
///
/// A report that would exceed its size limit has no lag per topic. A group's whole lag is then
/// attributed to the topic where it lags most.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricsReport {
    /// The version of corelog that the node runs.
    pub version: String,
    pub up_seconds: u64,
    /// The node's recent metrics. Each list has its most important items first.
    pub figures: RecentMetrics,
    /// The node's history, with one point per [`crate::HISTORY_STEP_SECONDS`], oldest first.
    pub points: Vec<HistoryPoint>,
    pub hints: Vec<Hint>,
}

/// The throughput and produce latency at one point in time.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryPoint {
    /// Bytes per second from producers.
    #[serde(rename = "in")]
    pub in_bytes: u64,
    /// Bytes per second to consumers.
    #[serde(rename = "out")]
    pub out_bytes: u64,
    /// The 99th percentile of produce latency, or 0 if there was no produce request.
    pub p99_us: u64,
}

impl HistoryPoint {
    pub(crate) fn from_metrics(metrics: &RecentMetrics) -> Self {
        Self {
            in_bytes: metrics.in_bytes_per_second,
            out_bytes: metrics.out_bytes_per_second,
            p99_us: metrics.produce.p99_us,
        }
    }
}

impl MetricsReport {
    /// Encodes the report as JSON. Truncates long lists until it is small enough.
    pub fn encode(mut self) -> Vec<u8> {
        let mut items_max =
            self.figures.topics.len().max(self.figures.groups.len()).max(INITIAL_ITEMS_MIN);

        loop {
            let bytes = serde_json::to_vec(&self).expect("a report has only strings as keys");
            if bytes.len() <= REPORT_BYTES_MAX || items_max == 0 {
                return bytes;
            }

            let groups = &mut self.figures.groups;
            if groups.iter().any(|group| !group.topic_lags.is_empty()) {
                // These details must not displace whole rows.
                for group in groups {
                    group.topic_lags.clear();
                }
                continue;
            }

            items_max /= 2;
            self.figures.topics.truncate(items_max);
            self.figures.groups.truncate(items_max);
            self.figures.clients.truncate(items_max);
            self.figures.limited_clients.truncate(items_max);
            self.figures.mirrors.truncate(items_max);
            self.figures.tiered_topics.truncate(items_max);
            self.hints.truncate(items_max);
            self.figures.cores.truncate(items_max.max(KEPT_CORES_MIN));
        }
    }

    /// Decodes a report from JSON. Returns `None` if it is malformed or too large.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fits = bytes.len() <= REPORT_BYTES_MAX;
        fits.then(|| serde_json::from_slice(bytes).ok())?
    }
}
