//! Stops the replicas that the metadata no longer assigns to this core.

use corelog_base::{GroupId, RaftMember};
use corelog_consensus::ConsensusInput;

use super::shard::Shard;
use crate::Error;
use crate::api::PartitionKey;
use crate::replica::condition::ConditionEvent;
use crate::replica::{Replica, ReplicaAssignment, last_known_leadership};
use crate::step::effects::Effects;
use crate::step::job::{Job, RemoveReplicaJob};

/// Whether the metadata still assigns this replica, with the same id, to this node. A later move
/// may have brought the partition back as a new replica.
fn is_still_assigned(shard: &Shard, replica: &Replica) -> bool {
    let ReplicaAssignment {
        key, replica_id, ..
    } = replica.assignment;
    let topic = shard.image.topic(key.topic);
    let partition = topic.and_then(|topic| topic.partition(key.partition));
    let is_this_replica =
        |member: &RaftMember| member.node == shard.site.node && member.id == replica_id;
    // Check `replicas` too: the survivor of a forced reconfiguration may still have its old id.
    partition.is_some_and(|partition| {
        partition
            .replicas
            .iter()
            .chain(partition.members())
            .any(is_this_replica)
    })
}

/// Stops the replicas of `groups` that the metadata no longer assigns to this node.
pub(super) fn stop_moved_replicas(shard: &mut Shard, groups: Vec<GroupId>, effects: &mut Effects) {
    for group in groups {
        let replica = shard.replicas.get(&group);
        let Some(replica) = replica.filter(|replica| !is_still_assigned(shard, replica)) else {
            continue;
        };
        let key = replica.assignment.key;
        let last_followed = last_known_leadership(replica);
        let current = shard.leadership(group);
        // Keep directing clients to the leader that this replica followed, unless a later one is
        // known. Post either to all cores, where this replica's candidacy may have cleared it.
        let latest = if last_followed.epoch == current.epoch {
            last_followed
        } else {
            current
        };
        if latest
            .leader
            .is_some_and(|leader| leader != shard.site.node)
        {
            shard.leaders.set(group, latest);
            effects.leader_changes.push((group, latest));
        }
        let not_leader = shard.leadership(group).not_leader_error(shard.site.node);
        stop_replica(shard, group, key, &not_leader, effects);
    }
}

/// Stops a replica whose topic is deleted or whose partition has moved away. Fails its waiting
/// requests with `error`, and queues the removal of its files: see `repair/kept_logs.rs`.
pub(super) fn stop_replica(
    shard: &mut Shard,
    group: GroupId,
    key: PartitionKey,
    error: &Error,
    effects: &mut Effects,
) {
    let stopped = shard.with_replica(group, effects, |replica, cx| {
        replica.fail_pending_requests(error, cx)
    });
    if stopped.is_none() && shard.boot.take_stashed(group).is_none() {
        return;
    }
    shard.remove_replica(group, effects);
    shard.conditions.apply(group, ConditionEvent::Left);
    shard.repairs.forget_scrub(group);
    effects
        .consensus_inputs
        .push(ConsensusInput::Remove { group });
    effects
        .jobs
        .push(Job::RemoveReplica(RemoveReplicaJob { group, key }));
    // A metadata update may still be waiting for this group to start.
    shard.mark_group_started(group, effects);
}
