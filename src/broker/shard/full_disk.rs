//! Lets a follower with a full disk free space. Such a follower receives no batches, and so none of
//! the log start entries that follow them. It uses the log start in its leader's heartbeats
//! instead. See `full_disk.rs` of consensus.

use corelog_base::{GroupId, Offset};
use corelog_consensus::PeerMessage;
use corelog_log::DiskFill;

use super::shard::Shard;
use crate::replica::adopt_leader_log_start;
use crate::replica::condition::ReplicaCondition;
use crate::step::effects::Effects;

/// Adds to an outgoing Raft message whether a follower's disk is full, or where a leader's log
/// starts.
pub(super) fn annotate_message(shard: &Shard, message: &mut PeerMessage) {
    if shard.site.log.disk_fill() > DiskFill::Free {
        message.set_disk_full();
    }
    let group = message.group();
    message.set_log_start(|| Some(shard.replicas.get(&group)?.partition().local_start()));
}

/// Deletes the records below the log start in a leader's heartbeat, if the local disk is full.
pub(crate) fn apply_leader_log_start(
    shard: &mut Shard,
    message: &PeerMessage,
    effects: &mut Effects,
) {
    let group = message.group();
    if let Some(start) = shard.raft.consensus.leader_log_start(message) {
        trim_if_full(shard, group, start, effects);
    }
}

/// Deletes the committed records below the leader's start, if the disk is full.
pub(super) fn trim_if_full(
    shard: &mut Shard,
    group: GroupId,
    start: Offset,
    effects: &mut Effects,
) {
    if shard.site.log.disk_fill() > DiskFill::Free
        && matches!(
            shard.conditions.get(group),
            ReplicaCondition::Serving | ReplicaCondition::Recovering(_)
        )
    {
        shard.with_replica(group, effects, |replica, cx| {
            adopt_leader_log_start(replica, start, cx)
        });
    }
}
