//! Lets a follower with a full disk free space. Such a follower receives no batches, and so none of
//! the log start entries that follow them. It uses the log start in its leader's heartbeats
//! instead. See `full_disk.rs` of consensus.

use corelog_base::{GroupId, Offset};
use corelog_consensus::PeerMessage;
use corelog_log::DiskFill;

use super::shard::Shard;
use crate::replica::condition::ReplicaCondition;
use crate::step::effects::Effects;

impl Shard {
    /// Adds to an outgoing Raft message whether a follower's disk is full, or where a leader's log
    /// starts.
    pub(super) fn add_disk_state(&self, message: &mut PeerMessage) {
        if self.env.log.disk_fill() > DiskFill::Free {
            message.set_disk_full();
        }

        let group = message.group();
        message.set_log_start(|| Some(self.replicas.get(&group)?.partition().local_start()));
    }

    /// Deletes the records below the log start in a leader's heartbeat, if the local disk is full.
    pub(crate) fn apply_leader_log_start(&mut self, message: &PeerMessage, effects: &mut Effects) {
        let group = message.group();
        if let Some(start) = self.raft.consensus.leader_log_start(message) {
            self.trim_if_full(group, start, effects);
        }
    }

    /// Deletes the committed records below the leader's start, if the disk is full.
    pub(super) fn trim_if_full(&mut self, group: GroupId, start: Offset, effects: &mut Effects) {
        if self.env.log.disk_fill() > DiskFill::Free
            && matches!(
                self.conditions.get(group),
                ReplicaCondition::Serving | ReplicaCondition::Recovering(_)
            )
        {
            self.with_replica(group, effects, |replica, cx| {
                replica.adopt_leader_log_start(start, cx)
            });
        }
    }
}
