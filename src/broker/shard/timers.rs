//! What a shard does by the clock.

use std::time::Duration;

use corelog_base::{CollectTree, GroupId, ProducerId};
use corelog_cluster::{LEVEL_OF_SAFETY_RULES, Observed};
use corelog_consensus::In;

use super::clocks;
use super::lifecycle::end_overdue_starts;
use super::log_events::release_blocked;
use super::outputs::{flush, shorten_metadata};
use super::shard::Shard;
use crate::replica::{self, COMMIT_WAIT_MAX, Deletion, Permit, delete};
use crate::status::findings::{Finding, FindingKind, Subject};
use crate::step::effects::Effects;
use crate::step::message::METADATA_CORE;
use crate::step::visits::ItemId;

/// A warning, because all partitions may take writes meanwhile, and a rolling restart may be what ends it.
const NO_PERMIT: FindingKind = FindingKind::warning("no_permit_to_delete");
/// A core asks for a permit every few seconds. An election or a restart takes far less than this.
const NO_PERMIT_AFTER: Duration = Duration::from_secs(120);

/// A node that is silent for this long is replaced where others can do its work.
const LOST_AFTER: Duration = Duration::from_secs(600);

/// Coordinators with more to do than this, at a tick, go on at the next one: the core has producers to serve.
const COORDINATORS_MAX: Duration = Duration::from_millis(5);

pub(crate) fn tick(shard: &mut Shard, fx: &mut Effects) {
    end_overdue_starts(shard, fx);
    fx.inputs.push(In::Tick);
    let now = shard.site.rt.now();
    let is_stalled = shard.site.log.is_stalled();
    // A node that is alone has nobody who could do better.
    let is_stuck = shard.view().has_peers() && shard.site.log.is_stuck();
    if shard.raft.consensus.is_stuck() != is_stuck {
        fx.inputs.push(In::Stuck(is_stuck));
    }
    shard.deleted.tick(now);
    if let Some(controller) = &mut shard.controller {
        controller.end_follows(now, fx);
        controller.go_on(fx);
        for (to, request) in std::mem::take(&mut shard.waiting.creations) {
            shard.admin(to, request, fx);
        }
    }
    for id in shard.coordinators.busy(now, is_stalled) {
        let room = shard.check_room(id, fx);
        shard.with_coordinator(id, fx, |hosted, cx| hosted.tick(room, cx));
        shard.coordinators.served(id);
        if shard.site.rt.now().since(now) >= COORDINATORS_MAX {
            break;
        }
    }
    flush(shard, fx);
}

/// Retention, expiry and the like, for a part of the replicas at a time. Gives the deletions that wait for a permit.
pub(crate) fn upkeep(shard: &mut Shard, fx: &mut Effects) -> Vec<(GroupId, Deletion)> {
    end_waits(shard, fx);
    release_blocked(shard, fx);
    shard.raft.consensus.set_short(shard.site.log.is_short());
    if shard.site.log.is_stalled() {
        for id in shard.replicas.keys().copied().collect::<Vec<_>>() {
            shard.with(id, fx, |replica, cx| replica.answer_stalled(cx));
        }
    }
    let next_producer = ProducerId(shard.image.next_producer());
    let next_producer = shard.boot.is_complete().then_some(next_producer);
    clocks::look(shard);
    if shard.view().has_peers() {
        shard.site.log.journal_commits();
    }
    let permit = permit_alone(shard);
    check_permit(shard);
    let settings = shard.image.broker_settings();
    let mut waiting = Vec::new();
    let round = shard
        .rounds
        .next(shard.site.rt.now(), shard.clock(), settings, next_producer);
    for id in shard.rounds.due(shard.replicas.keys().copied()) {
        shard.with(id, fx, |replica, cx| {
            match (replica.look_after(&round, cx), permit) {
                (Some(noted), Some(permit)) => delete(replica, noted, permit, cx),
                (Some(noted), None) => waiting.push((id, noted)),
                (None, _) => {}
            }
        });
    }
    if let Some(controller) = &mut shard.controller {
        let now = shard.site.rt.now();
        let node = shard.site.node;
        let voters = shard
            .raft
            .consensus
            .standings(GroupId::METADATA, now, Duration::ZERO);
        let mut others = voters.iter().filter(|voter| voter.member.node != node);
        controller.share_corruption(others.any(|voter| voter.is_corrupt && !voter.is_away), fx);
        controller.shorten_log(fx);
        shorten_metadata(shard, fx);
    }
    waiting
}

/// Answers producers whose requests have timed out, so that their batches take no memory any more.
/// A core may have many thousands of replicas, so they are looked at only if there is such a producer.
fn end_waits(shard: &mut Shard, fx: &mut Effects) {
    let now = shard.site.rt.now();
    let timed_out = shard.waiting.produces.timed_out(now);
    let oldest = shard.waiting.produces.oldest();
    if timed_out.is_empty() && oldest.is_none_or(|at| now.since(at) < COMMIT_WAIT_MAX) {
        return;
    }
    let waiting = shard.replicas.iter().filter(|(_, r)| replica::has_waits(r));
    let is_over = |item: ItemId| timed_out.contains(&item.visit());
    for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
        shard.with(id, fx, |one, cx| replica::end_waits(one, &is_over, cx));
    }
}

/// A node that is alone asks nobody. None if it has peers.
fn permit_alone(shard: &mut Shard) -> Option<Permit> {
    let is_own_quorum = !shard.view().has_peers() && is_current(shard);
    let now = shard.site.rt.now();
    let time = shard.clock();
    (is_own_quorum && shard.rounds.has_listened(now)).then(|| shard.rounds.permit_alone(now, time))
}

/// The start has replayed all metadata, and recorded what was edited in this node's file.
fn is_current(shard: &Shard) -> bool {
    shard.boot.is_complete() && shard.image.has_settings_to_delete_by()
}

/// Without a permit nothing is deleted and the disk fills, so health and the log say when there has long been none.
fn check_permit(shard: &mut Shard) {
    if shard.rounds.without_permit(shard.site.rt.now()) < NO_PERMIT_AFTER {
        return shard.findings.clear(NO_PERMIT, Subject::Node);
    }
    let cause = if shard.boot.is_complete() && !is_current(shard) {
        "the cluster has not recorded which settings to delete by. Give all nodes the same retention settings \
                 in their configuration files"
    } else {
        "no controller quorum confirms that its metadata is current. Check that it reaches a majority of the \
                  controller quorum"
    };
    let why = format!(
        "it has had no permit to delete for over {} minutes, so retention, compaction and expiry stand still and its \
         disk may fill: {cause}",
        NO_PERMIT_AFTER.as_secs() / 60
    );
    let is_new = shard.findings.why(NO_PERMIT, Subject::Node).is_none();
    if is_new && shard.site.core() == METADATA_CORE {
        tracing::warn!(node = shard.site.node.0, "{why}");
    }
    shard
        .findings
        .set(NO_PERMIT, Subject::Node, Finding::new(why));
}

/// Whether to start a quorum read for a permit now, while so many replicas wait for one.
pub(crate) fn start_quorum_read(shard: &mut Shard, waiting: usize) -> bool {
    let may_ask = shard.view().has_peers() && is_current(shard);
    may_ask && shard.rounds.start_read(shard.site.rt.now(), waiting)
}

/// With a permit, these replicas delete. Without one, they ask again in their next round.
pub(crate) fn end_quorum_read(
    shard: &mut Shard,
    permit: Option<Permit>,
    due: Vec<(GroupId, Deletion)>,
    fx: &mut Effects,
) {
    shard.rounds.end_read(permit);
    let Some(permit) = permit else {
        return;
    };
    for (id, noted) in due {
        shard.with(id, fx, |replica, cx| delete(replica, noted, permit, cx));
    }
}

/// Tells the controller which nodes are silent and which replicas are out of sync, so that it can plan what the cluster does by itself.
pub(crate) fn look_after_cluster(shard: &mut Shard, fx: &mut Effects) {
    let view = shard.view();
    let now = view.now();
    let mut observed = Observed::default();
    for (node, at) in view.status.lost() {
        observed.unreachable.insert(node);
        if now.since(at) >= LOST_AFTER {
            observed.lost.insert(node);
        }
    }
    if let Some(configuration) = view.consensus.configuration(GroupId::METADATA) {
        // Until all have heard of the last change, a node that has lost its vote by it may be needed.
        let needed = if configuration.is_final {
            configuration.voters.clone()
        } else {
            configuration.members()
        };
        observed.needed_voters = needed.iter().map(|member| member.node).collect_tree();
    }
    let is_led = |group| {
        let leader = view.leadership(group).leader;
        leader.is_some_and(|leader| !observed.unreachable.contains(&leader))
    };
    if view.leads_metadata() {
        let partitions = view.image.topics().flat_map(|topic| topic.partitions());
        let groups = partitions.map(|partition| partition.group);
        observed.leaderless = groups.filter(|group| !is_led(*group)).collect_tree();
    }
    if view.has_controller {
        for (group, replicas) in view.status.all_behind() {
            let replicas = replicas.iter().map(|replica| (group, replica.node));
            observed.out_of_sync.extend(replicas);
        }
    }
    observed.awaits_disks = view.image.level() >= LEVEL_OF_SAFETY_RULES;
    if let Some(controller) = &mut shard.controller {
        controller.look_after(now, observed, fx);
    }
}
