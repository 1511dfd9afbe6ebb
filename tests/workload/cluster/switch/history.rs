//! The earlier states of the ledger, which a mirror that lags may still have.

use std::collections::BTreeMap;

use corelog_base::{Monotonic, Offset};
use corelog_client::TopicPartition;
use corelog_simkafka::GroupOffsets;

/// The states of the ledger in order, each with the time at which it began.
pub(super) struct LedgerHistory(Vec<(Monotonic, LedgerState)>);

/// The topics, log ends and committed offsets that clients expected at one time.
#[derive(Default)]
pub(super) struct LedgerState {
    /// The known settings of each topic. Defaults are known only from the topic's first check on.
    pub settings: BTreeMap<&'static str, BTreeMap<String, String>>,
    pub ends: BTreeMap<TopicPartition, Offset>,
    pub offsets: GroupOffsets,
}

impl Default for LedgerHistory {
    fn default() -> Self {
        Self(vec![(Monotonic(0), LedgerState::default())])
    }
}

impl LedgerHistory {
    pub(super) fn push(&mut self, now: Monotonic, state: LedgerState) {
        self.0.push((now, state));
    }

    /// Returns the state at `time`, and all later ones.
    pub(super) fn since(&self, time: Monotonic) -> impl Iterator<Item = &LedgerState> {
        let first = self.0.partition_point(|(began, _)| *began <= time) - 1;
        self.0[first..].iter().map(|(_, state)| state)
    }

    /// Returns the lowest end that a partition has had since `time`, or 0 if it is newer.
    pub(super) fn end_min(&self, partition: &TopicPartition, time: Monotonic) -> Offset {
        let ends = self.since(time).map(|state| state.ends.get(partition));
        ends.min().flatten().copied().unwrap_or_default()
    }
}
