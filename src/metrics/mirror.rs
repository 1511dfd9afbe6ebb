//! How the mirroring of a topic goes, summed up over its partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The worst is last.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MirrorState {
    /// The topic needs no mirror process.
    #[default]
    Idle,
    Running,
    /// For the first report, or for the other cluster.
    Waiting,
    /// It has waited too long.
    Silent,
    Stopped,
    Stranded,
    /// A later version has told it.
    #[serde(other)]
    Unknown,
}

/// One or more partitions of a topic that is or was mirrored.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Mirror {
    pub topic: String,
    pub role: String,
    /// Its records go back to the other cluster.
    pub reverse: bool,
    /// How many are summed up here.
    pub partitions: u32,
    /// Of the worst partition, as is the message.
    pub state: MirrorState,
    pub message: String,
    /// Both lags are only known while all partitions are running.
    pub lag_records: Option<u64>,
    pub lag_seconds: Option<u64>,
    pub skipped_offsets: u64,
}

impl MirrorState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Silent => "silent",
            Self::Stopped => "stopped",
            Self::Stranded => "stranded",
            Self::Unknown => "unknown",
        }
    }
}

impl Mirror {
    /// One per topic, the worst first.
    pub fn by_topic<'a>(parts: impl Iterator<Item = &'a Self>) -> Vec<Self> {
        let mut sums: BTreeMap<&str, Self> = BTreeMap::new();
        for part in parts {
            let sum = sums.entry(&part.topic).and_modify(|sum| sum.absorb(part));
            sum.or_insert_with(|| part.clone());
        }
        let mut sums = Vec::from_iter(sums.into_values());
        sums.sort_by_key(|sum| Reverse((sum.state, sum.lag_seconds)));
        sums
    }

    fn absorb(&mut self, part: &Self) {
        if (part.state, !part.message.is_empty()) > (self.state, !self.message.is_empty()) {
            (self.state, self.message) = (part.state, part.message.clone());
        }
        let records = self.lag_records.zip(part.lag_records);
        self.lag_records = records.map(|(sum, more)| sum.saturating_add(more));
        let seconds = self.lag_seconds.zip(part.lag_seconds);
        self.lag_seconds = seconds.map(|(one, other)| one.max(other));
        self.skipped_offsets = self.skipped_offsets.saturating_add(part.skipped_offsets);
        self.partitions += part.partitions;
    }
}
