//! Replicas that the current metadata doesn't have on this core any more.

use corelog_base::{GroupId, Member};
use corelog_consensus::In;

use super::shard::Shard;
use crate::Error;
use crate::api::PartitionKey;
use crate::replica::condition::Event;
use crate::replica::{Assignment, Replica, followed};
use crate::step::effects::Effects;
use crate::step::job::{Job, RemoveJob};

/// Whether the metadata still has this replica here. A later move may have brought its partition back, as a new
/// one.
fn stays(shard: &Shard, replica: &Replica) -> bool {
    let Assignment { key, me, .. } = replica.assigned;
    let topic = shard.image.topic(key.topic);
    let partition = topic.and_then(|topic| topic.partition(key.partition));
    let is_it = |member: &Member| member.node == shard.site.node && member.id == me;
    // One that goes on alone may not know yet that it has another id.
    partition.is_some_and(|p| p.replicas.iter().chain(p.members()).any(is_it))
}

/// Partitions of these groups may have moved to other nodes.
pub(super) fn stop_moved(shard: &mut Shard, groups: Vec<GroupId>, fx: &mut Effects) {
    for group in groups {
        let replica = shard.replicas.get(&group);
        let Some(replica) = replica.filter(|replica| !stays(shard, replica)) else {
            continue;
        };
        let key = replica.assigned.key;
        let before = followed(replica);
        let known = shard.leadership(group);
        if before.epoch == known.epoch && before.leader != Some(shard.site.node) {
            shard.leaders.set(group, before);
            fx.leaders.push((group, before));
        }
        let elsewhere = shard.leadership(group).not_leader(shard.site.node);
        stop_replica(shard, group, key, &elsewhere, fx);
    }
}

/// A topic is deleted, or the partition is on other nodes now: its group leaves this core, and its files go: see `repair/kept.rs`.
pub(super) fn stop_replica(
    shard: &mut Shard,
    id: GroupId,
    key: PartitionKey,
    gone: &Error,
    fx: &mut Effects,
) {
    let here = shard.with(id, fx, |replica, cx| replica.turn_away(gone, cx));
    if here.is_none() && shard.boot.take_stashed(id).is_none() {
        return;
    }
    shard.replicas.remove(&id);
    shard.conditions.note(id, Event::Left);
    shard.repairs.forget_scrub(id);
    fx.inputs.push(In::Remove { group: id });
    fx.jobs.push(Job::Remove(RemoveJob { group: id, key }));
    shard.started(id, fx);
}
