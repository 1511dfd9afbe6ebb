//! The steps by which the corrupt only replica of a coordinator's partition gets a new log.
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

/// The only replica of an internal partition is corrupt, so its log ends. Only a coordinator that has loaded still
/// knows what the corrupt records said.
pub(super) fn replace(shard: &mut Shard, id: GroupId, lost: &Range<Offset>, fx: &mut Effects) {
    let known = known(shard, id, fx);
    let why = format!("offsets {} to {} are corrupt on disk", lost.start, lost.end);
    shard.fail(id, &why, fx);
    begin(shard, id, None, known, fx);
}

pub(crate) fn known(shard: &mut Shard, id: GroupId, fx: &mut Effects) -> Option<Known> {
    if !shard.coordinators.serves(id) {
        return None;
    }
    let upto = shard.replicas.get(&id)?.partition().high_watermark();
    let batches = shard.with_coordinator(id, fx, |hosted, cx| hosted.retell(cx))?;
    Some(Known { batches, upto })
}

/// The only replica of a partition is corrupt. Nothing happens if it is no coordinator's.
pub(crate) fn begin(
    shard: &mut Shard,
    id: GroupId,
    found: Option<&RestoredGroup>,
    known: Option<Known>,
    fx: &mut Effects,
) {
    let Some(replica) = shard.replicas.get(&id) else {
        return;
    };
    let topic = shard.image.topic(replica.assigned.key.topic);
    let coordinated = topic.is_some_and(|topic| Kind::of_topic(&topic.name).is_some());
    // Others may be members that have no vote yet: they take a new log, too.
    let voters = shard
        .raft
        .consensus
        .configuration(id)
        .filter(|r| !r.is_joint());
    let is_only =
        voters.is_some_and(|r| matches!(r.voters[..], [only] if only.node == shard.site.node));
    let is_alone = replica.assigned.is_lone() || is_only;
    if !coordinated || !is_alone || !shard.coordinators.rescues.begin(id) {
        return;
    }
    let corruption = found.iter().flat_map(|found| &found.corruption);
    let corruption = corruption.map(|lost| lost.base_offset..lost.next_offset);
    fx.jobs.push(Job::Rescue(RescueJob {
        group: id,
        corruption: corruption.collect(),
        known,
    }));
}

/// Where a partition's sound records are kept meanwhile, and the term of its last leader.
pub(crate) fn place_of(shard: &Shard, id: GroupId) -> Option<(PathBuf, Term)> {
    let key = shard.replicas.get(&id)?.assigned.key;
    let name = format!("{}-{}", key.topic, key.partition);
    let term = u64::try_from(shard.leadership(id).epoch.0).unwrap_or(0);
    Some((shard.site.dir.join("rescued").join(name), Term(term)))
}

/// A replica without a vote on another node, which may have records that the only voter has lost.
pub(crate) struct Learner {
    pub(crate) node: NodeId,
    /// Nothing is given up without its answer. False once an operator has drained its node.
    pub(crate) must_answer: bool,
}

/// The other replicas that the metadata lists for a partition whose only voter is here.
pub(crate) fn learners(shard: &Shard, id: GroupId) -> Vec<Learner> {
    let key = shard.replicas.get(&id).map(|replica| replica.assigned.key);
    let Some(placed) = key.and_then(|key| shard.placed_at(key)) else {
        return Vec::new();
    };
    // After a recovery the metadata still lists the former voters, whose records were given up.
    let added = placed
        .others
        .iter()
        .filter(|m| !placed.replicas.contains(m));
    let learners = added.map(|member| Learner {
        node: member.node,
        must_answer: shard.image.node(member.node).is_some()
            && !shard.image.is_drained(member.node),
    });
    learners.collect()
}

/// The partition leads no more; its clients are told to come again.
pub(crate) fn abandon(shard: &mut Shard, id: GroupId, fx: &mut Effects) -> Option<PartitionKey> {
    let key = shard.with(id, fx, |replica, cx| {
        replica.step_down(cx);
        replica.assigned.key
    })?;
    fx.inputs.push(In::Remove { group: id });
    Some(key)
}

pub(crate) fn restart_empty(shard: &mut Shard, id: GroupId, term: Term, fx: &mut Effects) {
    shard.coordinators.rescues.expect_file(id);
    let Some(key) = shard.replicas.get(&id).map(|replica| replica.assigned.key) else {
        return;
    };
    let Some(placed) = shard.placed_at(key) else {
        return;
    };
    let none = StateLoss::Nothing;
    let replica = open_replica(
        &placed,
        None,
        none,
        &shard.image,
        &shard.deleted,
        &shard.site,
    );
    let health = replica.check_health();
    shard.replicas.insert(id, Box::new(replica));
    if let Err(why) = health {
        tracing::error!(
            partition = shard.view().label(id),
            "start an empty log: {why}"
        );
        return;
    }
    let found = empty_log(id, key, term);
    let known = (Some(&found), StateLoss::Nothing);
    let wish = wish_for(shard, &placed, placed.me.id);
    // After a recovery, the metadata names the former voters until the partition has its replicas again.
    let spec = if placed.survives() {
        Spec {
            voters: vec![placed.me],
            ..placed.spec()
        }
    } else {
        placed.spec()
    };
    shard.start_engine(spec, wish, known, fx);
}

/// The log has all that it shall have, and others may get it.
pub(crate) fn restored(shard: &mut Shard, id: GroupId, fx: &mut Effects) {
    shard.coordinators.rescues.restored(id);
    let Some(Assignment { key, me, .. }) = shard.replicas.get(&id).map(|r| &r.assigned) else {
        return;
    };
    let wish = shard
        .placed_at(*key)
        .and_then(|placed| wish_for(shard, &placed, *me));
    fx.inputs
        .extend(wish.map(|wish| In::TargetConfiguration { group: id, wish }));
}

/// What a partition's members shall be, for the replica `me`. None while a file may have records that the only log
/// lacks: another node with a vote could lead without them.
pub(super) fn wish_for(shard: &Shard, placed: &Placed, me: u64) -> Option<TargetConfiguration> {
    let may_lack = shard.coordinators.rescues.may_have_file(placed.group);
    let must_wait = may_lack && placed.is_first_alone();
    placed.wish_for(me).filter(|_| !must_wait)
}
