//! The offsets of a local replica, for the simulator's checkers.

use corelog_base::Offset;
use corelog_tier::TierState;

use crate::{Broker, PartitionKey};

/// The committed offsets and the tier state of one replica, whether or not it leads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaOffsets {
    pub topic_start: Offset,
    pub local_start: Offset,
    pub high_watermark: Offset,
    pub tier_state: Option<TierState>,
}

impl Broker {
    /// Returns the offsets of a partition's replica, or `None` unless this core owns one.
    pub fn replica_offsets(&self, key: PartitionKey) -> Option<ReplicaOffsets> {
        self.0.view(|view| {
            let group = view.group_of(key).ok()?;
            let partition = view.replicas.get(&group)?.partition();
            Some(ReplicaOffsets {
                topic_start: partition.topic_start(),
                local_start: partition.local_start(),
                high_watermark: partition.high_watermark(),
                tier_state: partition.tier_state().cloned(),
            })
        })
    }
}
