//! The steps of a rescue, which gives a coordinator's partition a new log when its only replica is
//! corrupt.
//!
//! `coordinators/rescue.rs` explains the procedure, and `core/jobs/rescue.rs` does its reads and writes.

use std::ops::Range;
use std::path::PathBuf;

use corelog_base::{GroupId, NodeId, Offset, Term};
use corelog_consensus::{In, Spec, StateLoss, TargetConfiguration};
use corelog_coordinator::Kind;
use corelog_log::RestoredGroup;

use super::shard::Shard;
use crate::api::PartitionKey;
use crate::metadata::{Placed, empty_log, open_replica};
use crate::replica::Assignment;
use crate::step::effects::Effects;
use crate::step::job::{Job, Known, RescueJob};

/// Fails the corrupt only replica of an internal partition, and starts its rescue.
pub(super) fn replace/*>replace_corrupt_log*/(shard: &mut Shard, group: GroupId, corrupt: &Range<Offset>, effects: &mut Effects) {
    // Export the state first. Only a loaded coordinator still has the content of the corrupt
    // records.
    let exported = known(shard, group, effects);
    let reason = format!("offsets {} to {} are corrupt on disk", corrupt.start, corrupt.end);
    shard.fail(group, &reason, effects);
    begin(shard, group, None, exported, effects);
}

/// Returns the state of a partition's coordinator as record batches, or `None` unless a loaded
/// coordinator serves the partition.
pub(crate) fn known/*>export_coordinator_state*/(shard: &mut Shard, group: GroupId, effects: &mut Effects) -> Option<Known> {
    if !shard.coordinators.serves(group) {
        return None;
    }
    let high_watermark = shard.replicas.get(&group)?.partition().high_watermark();
    let batches = shard.with_coordinator(group, effects, |hosted, cx| hosted.retell(cx))?;
    Some(Known { batches, upto: high_watermark })
}

/// Queues the job that moves the intact records of a corrupt partition into a new log. Does nothing
/// unless the partition belongs to a coordinator, has no other voter, and is not being rescued
/// already.
pub(crate) fn begin/*>begin_rescue*/(
    shard: &mut Shard,
    group: GroupId,
    restored_log: Option<&RestoredGroup>,
    exported: Option<Known>,
    effects: &mut Effects,
) {
    let Some(replica) = shard.replicas.get(&group) else {
        return;
    };
    let topic = shard.image.topic(replica.assigned.key.topic);
    let hosts_coordinator = topic.is_some_and(|topic| Kind::of_topic(&topic.name).is_some());
    // Learners don't prevent a rescue: they receive the new log too.
    let is_only_voter = shard.raft.consensus.configuration(group).is_some_and(|configuration| {
        !configuration.is_joint()
            && matches!(configuration.voters[..], [only] if only.node == shard.site.node)
    });
    let is_alone = replica.assigned.is_lone() || is_only_voter;
    if !hosts_coordinator || !is_alone || !shard.coordinators.rescues.begin(group) {
        return;
    }
    let corruption = restored_log.iter().flat_map(|restored_log| &restored_log.corruption);
    let corruption = corruption.map(|lost| lost.base_offset..lost.next_offset);
    effects.jobs.push(Job::Rescue(RescueJob {
        group,
        corruption: corruption.collect(),
        known: exported,
    }));
}

/// Returns the path at which a partition's intact records are stored during a rescue, and the term
/// of its last leader.
pub(crate) fn place_of/*>rescue_path_and_term*/(shard: &Shard, group: GroupId) -> Option<(PathBuf, Term)> {
    let key = shard.replicas.get(&group)?.assigned.key;
    let name = format!("{}-{}", key.topic, key.partition);
    let term = u64::try_from(shard.leadership(group).epoch.0).unwrap_or(0);
    Some((shard.site.dir.join("rescued").join(name), Term(term)))
}

/// A non-voting replica on another node, which may have records that the only voter has lost.
pub(crate) struct Learner/*>RescueLearner*/ {
    pub(crate) node: NodeId,
    /// Whether the rescue must get this learner's response before it gives up records. False once
    /// its node is drained or removed.
    pub(crate) must_answer/*>must_respond*/: bool,
}

/// Returns the replicas that are being added to a partition whose only voter is on this core.
pub(crate) fn learners(shard: &Shard, group: GroupId) -> Vec<Learner> {
    let key = shard.replicas.get(&group).map(|replica| replica.assigned.key);
    let Some(placement) = key.and_then(|key| shard.placed_at(key)) else {
        return Vec::new();
    };
    // After a recovery the metadata still lists the former voters, whose records were given up.
    let added = placement
        .others
        .iter()
        .filter(|member| !placement.replicas.contains(member));
    let learners = added.map(|member| Learner {
        node: member.node,
        must_answer: shard.image.node(member.node).is_some()
            && !shard.image.is_drained(member.node),
    });
    learners.collect()
}

/// Makes a replica step down, so that its clients retry, and removes its group from consensus.
/// Returns its partition, or `None` if the replica is not on this core.
pub(crate) fn abandon/*>leave_consensus*/(shard: &mut Shard, group: GroupId, effects: &mut Effects) -> Option<PartitionKey> {
    let key = shard.with(group, effects, |replica, cx| {
        replica.step_down(cx);
        replica.assigned.key
    })?;
    effects.inputs.push(In::Remove { group });
    Some(key)
}

/// Restarts a partition under rescue with an empty log, in `term`.
pub(crate) fn restart_empty(shard: &mut Shard, group: GroupId, term: Term, effects: &mut Effects) {
    shard.coordinators.rescues.expect_file(group);
    let Some(key) = shard.replicas.get(&group).map(|replica| replica.assigned.key) else {
        return;
    };
    let Some(placement) = shard.placed_at(key) else {
        return;
    };
    let replica = open_replica(
        &placement,
        None,
        StateLoss::Nothing,
        &shard.image,
        &shard.deleted,
        &shard.site,
    );
    let health = replica.check_health();
    shard.replicas.insert(group, Box::new(replica));
    if let Err(reason) = health {
        tracing::error!(
            partition = shard.view().label(group),
            "cannot restart the partition with an empty log: {reason}"
        );
        return;
    }
    let empty = empty_log(group, key, term);
    let target = wish_for(shard, &placement, placement.me.id);
    // After a recovery, the metadata names the former voters until the partition has its replicas again.
    let spec = if placement.survives() {
        Spec {
            voters: vec![placement.me],
            ..placement.spec()
        }
    } else {
        placement.spec()
    };
    shard.start_engine(spec, target, Some(&empty), StateLoss::Nothing, effects);
}

/// Records that the log has all rescued records, and resumes a reassignment that waited for them.
pub(crate) fn restored/*>finish_rescue*/(shard: &mut Shard, group: GroupId, effects: &mut Effects) {
    shard.coordinators.rescues.restored(group);
    let Some(Assignment { key, me: replica_id, .. }) = shard.replicas.get(&group).map(|replica| &replica.assigned) else {
        return;
    };
    let target = shard
        .placed_at(*key)
        .and_then(|placement| wish_for(shard, &placement, *replica_id));
    effects.inputs
        .extend(target.map(|target| In::TargetConfiguration { group, wish: target }));
}

/// Returns the reassignment target that the replica `replica_id` may follow now. Returns `None`
/// while a rescue file may have records that the only log lacks, because a new voter could lead
/// without them.
pub(super) fn wish_for/*>allowed_target*/(shard: &Shard, placement: &Placed, replica_id: u64) -> Option<TargetConfiguration> {
    let may_lack_records = shard.coordinators.rescues.may_have_file(placement.group);
    let must_wait = may_lack_records && placement.is_first_alone();
    placement.wish_for(replica_id).filter(|_| !must_wait)
}
