//! What one node tells the others of itself.

use serde::{Deserialize, Serialize};

use crate::figures::ClusterFigures;
use crate::recent::RecentFigures;
use crate::troubles::Hint;

/// Of an encoded report.
const LONG_REPORT_BYTES_MAX: usize = 4 << 20;
/// A node below feature level 6 reads no more.
pub(super) const REPORT_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Of the program.
    pub version: String,
    pub up_seconds: u64,
    /// Each list has its most important items first.
    pub figures: RecentFigures,
    /// One per [`crate::POINT_SECONDS`], the oldest first.
    pub points: Vec<Point>,
    pub hints: Vec<Hint>,
}

/// A moment of the history.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Point {
    /// Bytes per second from producers.
    #[serde(rename = "in")]
    pub in_bytes: u64,
    /// Bytes per second to consumers.
    #[serde(rename = "out")]
    pub out_bytes: u64,
    /// Of produce requests; 0 if there was none.
    pub p99_us: u64,
}

impl Point {
    pub(crate) fn of(figures: &RecentFigures) -> Self {
        Self {
            in_bytes: figures.in_bytes_per_second,
            out_bytes: figures.out_bytes_per_second,
            p99_us: figures.produce.p99_us,
        }
    }
}

impl Report {
    /// Long lists lose their ends until all nodes of the cluster can read it.
    pub fn encode(mut self, cluster: &ClusterFigures) -> Vec<u8> {
        let bytes_max = if cluster.reads_long_reports {
            LONG_REPORT_BYTES_MAX
        } else {
            REPORT_BYTES_MAX
        };
        let mut items_max = self
            .figures
            .topics
            .len()
            .max(self.figures.groups.len())
            .max(1_024);
        loop {
            let bytes = serde_json::to_vec(&self).expect("a report has only strings as keys");
            if bytes.len() <= bytes_max || items_max == 0 {
                return bytes;
            }
            items_max /= 2;
            self.figures.topics.truncate(items_max);
            self.figures.groups.truncate(items_max);
            self.figures.clients.truncate(items_max);
            self.figures.mirrors.truncate(items_max);
            self.hints.truncate(items_max);
            self.figures.cores.truncate(items_max.max(512));
        }
    }

    /// None if it is no report.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fits = bytes.len() <= LONG_REPORT_BYTES_MAX;
        fits.then(|| serde_json::from_slice(bytes).ok())?
    }
}
