//! What the loops of a core do with its shard: the news of the log and of consensus, and the clock.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{Entry, GroupId, HardState, LeaderEpoch, Offset, ProducerId};
use corelog_cluster::is_internal;
use corelog_consensus::{In, Out, Role, Roster};
use corelog_log::{Error, Event, Kind};
use corelog_rt::Runtime;

use super::begin::begin;
use super::follow::{end_raises, publish};
use super::{mend, permit, rescue, timeouts};
use crate::api::Leadership;
use crate::condition::{self, Condition};
use crate::effects::Effects;
use crate::job::{BeginJob, CatchupJob, Job, OfferJob};
use crate::metadata::config;
use crate::replica::{Deletion, confirm, delete, lose_end, overhear, settle};
use crate::shard::Shard;

/// Takes every output that consensus has, and those that follow from it.
pub(crate) fn flush<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    loop {
        shard.propose_all(fx);
        shard.consensus.flush(shard.site.rt.now(), &mut shard.outs);
        if shard.outs.is_empty() {
            break;
        }
        let mut outs = std::mem::take(&mut shard.outs);
        for out in outs.drain(..) {
            take_out(shard, out, fx);
        }
        if shard.outs.is_empty() {
            shard.outs = outs;
        }
    }
    // A member's answer may have been the one that was missing.
    for id in std::mem::take(&mut shard.spreading) {
        shard.with(id, fx, confirm);
    }
    // The flush task waits until consensus wants to be asked again: it hears of an earlier time.
    let due = shard.consensus.due();
    fx.flush = due.is_some_and(|due| shard.flush_due.is_none_or(|known| due < known));
    shard.flush_due = due;
}

fn take_out<R: Runtime>(shard: &mut Shard<R>, out: Out, fx: &mut Effects) {
    match out {
        Out::Append {
            group,
            entries,
            hard_state,
        } => append(shard, group, entries, hard_state, fx),
        Out::Send { to, message } => fx.peers.push((to, message)),
        Out::Committed { group, entries, .. } if group == GroupId::METADATA => {
            metadata_committed(shard, &entries, fx);
        }
        Out::Committed {
            group,
            entries,
            is_durable,
        } => {
            shard.with(group, fx, |replica, cx| {
                replica.committed(&entries, is_durable, cx);
            });
        }
        Out::Durable { group, upto } => {
            shard.with(group, fx, |replica, cx| settle(replica, upto, cx));
        }
        Out::Leadership {
            group,
            term,
            leader,
            role,
            log_end,
        } => {
            let leadership = Leadership {
                leader: leader.map(|replica| replica.node),
                epoch: LeaderEpoch::of(term),
            };
            take_role(shard, group, leadership, (role, log_end), fx);
        }
        Out::Refused { group, base_offset } => match &mut shard.controller {
            Some(controller) if group == GroupId::METADATA => controller.refused(base_offset, fx),
            _ => {
                shard.with(group, fx, |replica, cx| replica.step_down(cx));
            }
        },
        Out::Read {
            group,
            from,
            bytes_max,
        } => fx.jobs.push(Job::Catchup(CatchupJob {
            group,
            from,
            bytes_max,
        })),
        Out::Members { group, roster } => take_members(shard, group, &roster),
        Out::Quarantined { group, reason } => shard.fail(group, &reason, fx),
        Out::Ready { group } => match &mut shard.controller {
            Some(controller) if group == GroupId::METADATA => {
                let complete = controller.opened(&shard.image);
                publish(shard, complete, fx);
            }
            _ => {
                shard.with(group, fx, |replica, cx| replica.opened(cx));
            }
        },
        news => take_memory(shard, news, fx),
    }
}

fn append<R: Runtime>(
    shard: &mut Shard<R>,
    group: GroupId,
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
    fx: &mut Effects,
) {
    match shard.conditions.of(group) {
        // Its vote doesn't count, so nobody minds that it is stored nowhere.
        Condition::Corrupt => {
            let stored = hard_state.map(|hard_state| In::HardStatePersisted { group, hard_state });
            fx.inputs.extend(stored);
        }
        // The log has refused an entry, so what follows cannot be appended either.
        Condition::Failed { .. } | Condition::ReadOnly | Condition::Removing => {}
        Condition::Serving | Condition::Recovering(_) => {
            if let Err(error) = shard.site.log.append(group, entries, hard_state) {
                append_failed(shard, group, &error, fx);
            }
        }
    }
}

/// News of copies that have forgotten something, here or elsewhere.
fn take_memory<R: Runtime>(shard: &mut Shard<R>, out: Out, fx: &mut Effects) {
    match out {
        Out::Lacks { group, member } => fx.jobs.push(Job::Offer(OfferJob {
            group,
            to: member.id,
        })),
        Out::Begin {
            group,
            number,
            leader,
            hard_state,
            forgot,
            beginning,
        } => begin(
            shard,
            BeginJob {
                group,
                number,
                leader,
                hard_state,
                forgot,
                beginning,
                has_ended: false,
                copied: Vec::new(),
            },
            fx,
        ),
        Out::Forgotten { group, forgot, why } => {
            if forgot.is_state() {
                shard.site.log.set_forgetful(group, true);
            }
            shard.conditions.note(group, condition::Event::Lost(forgot));
            let partition = shard.label(group);
            tracing::warn!(partition, "this copy waits to be whole again: {why}");
        }
        Out::Contradicted { group, why } => {
            let partition = shard.label(group);
            tracing::error!(
                partition,
                "this replica keeps its log, and refuses its leader: {why}"
            );
        }
        Out::Shortened { group } => {
            let next = ProducerId(shard.image.next_producer());
            if let Some(replica) = shard.replicas.get_mut(&group) {
                lose_end(replica, next);
            }
        }
        Out::Recalled { group } => {
            shard.site.log.set_forgetful(group, false);
            shard.conditions.note(group, condition::Event::Repaired);
            let partition = shard.label(group);
            tracing::info!(partition, "this copy is whole again");
        }
        _ => unreachable!("all other news is taken where it comes in"),
    }
}

/// A group has other members from here on.
fn take_members<R: Runtime>(shard: &mut Shard<R>, group: GroupId, roster: &Roster) {
    if let Some(replica) = shard.replicas.get_mut(&group) {
        let copies = roster.members().len();
        replica.assigned.copies = u32::try_from(copies).expect("a group has few members");
        shard.site.log.configure(group, config(&replica.assigned));
    }
}

/// Other nodes may still send entries to one that stops: its log is closed, and nothing is wrong.
fn append_failed<R: Runtime>(shard: &mut Shard<R>, id: GroupId, error: &Error, fx: &mut Effects) {
    match error.kind {
        Kind::Closed => shard.conditions.note(id, condition::Event::Failed),
        _ => shard.fail(id, &format!("append: {error}"), fx),
    }
}

/// Every core hears who leads; the group's own state follows.
fn take_role<R: Runtime>(
    shard: &mut Shard<R>,
    group: GroupId,
    leadership: Leadership,
    (role, log_end): (Role, Offset),
    fx: &mut Effects,
) {
    // A replica that is no member any more hears nothing, and others know better; so they do once it is gone.
    let known = shard.leadership(group);
    let is_here = match shard.replicas.get_mut(&group) {
        Some(replica) => {
            overhear(replica, known);
            true
        }
        None => group == GroupId::METADATA,
    };
    if is_here && leadership.epoch >= known.epoch {
        if known.leader == Some(shard.site.node) && leadership.leader.is_none() {
            fx.resigned.push(group);
        }
        shard.leaders.insert(group, leadership);
        fx.leaders.push((group, leadership));
    }
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => {
            controller.take_role(leadership, role, log_end, fx);
        }
        _ => {
            shard.with(group, fx, |replica, cx| {
                replica.take_role(leadership, role, log_end, cx);
            });
        }
    }
}

fn metadata_committed<R: Runtime>(shard: &mut Shard<R>, entries: &[Entry], fx: &mut Effects) {
    let (Some(controller), Some(last)) = (&mut shard.controller, entries.last()) else {
        return;
    };
    let group = GroupId::METADATA;
    let log = shard.site.log.clone();
    let updates = controller.committed(entries, &|index| log.term_at(group, index), fx);
    publish(shard, updates, fx);
    log.commit(group, last.index);
    shorten_metadata(shard, fx);
}

/// The metadata's log starts with its latest snapshot, once it has waited for members that need what lies before.
fn shorten_metadata<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    let group = GroupId::METADATA;
    let Some(controller) = &mut shard.controller else {
        return;
    };
    if let Some(start) = controller.take_start(&shard.consensus, shard.site.rt.now()) {
        shard.site.log.set_start(group, start);
        fx.inputs.push(In::Compact { group, start });
    }
}

pub(crate) fn log_events<R: Runtime>(shard: &mut Shard<R>, events: Vec<Event>, fx: &mut Effects) {
    for event in events {
        match event {
            Event::Persisted { group, index, term } => {
                fx.inputs.push(In::Persisted { group, index, term });
            }
            Event::HardStatePersisted { group, hard_state } => {
                fx.inputs.push(In::HardStatePersisted { group, hard_state });
            }
            // The core's log takes no more appends: every group of it is told.
            Event::Fenced { why } => {
                let all = shard.replicas.keys().copied();
                for group in all.chain([GroupId::METADATA]).collect::<Vec<_>>() {
                    shard.fail(group, &why, fx);
                }
                // Others may have disks that work.
                fx.inputs.push(In::GiveUpAll);
            }
            Event::Pressure(true) | Event::Settled { .. } => {}
            Event::Pressure(false) => release_blocked(shard, fx),
            Event::Damaged { group, range } | Event::Unreadable { group, range }
                if mend::has_others(shard, group) =>
            {
                mend::begin(shard, group, range, fx);
            }
            Event::Damaged { group, range } if is_internal_partition(shard, group) => {
                rescue::replace(shard, group, &range, fx);
            }
            // The next one could not load.
            Event::Unreadable { group, range } if shard.coordinators.serves(group) => {
                rescue::replace(shard, group, &range, fx);
            }
            Event::Damaged { group, range } | Event::Unreadable { group, range } => {
                tell_damage(shard, group, &range);
            }
        }
    }
    // The commit of what became durable is this turn's work, not the next one's.
    flush(shard, fx);
}

/// Nobody else has what is lost.
pub(super) fn tell_damage<R: Runtime>(shard: &mut Shard<R>, group: GroupId, range: &Range<Offset>) {
    shard.site.log.close_damaged(group, range);
    let partition = shard.label(group);
    let start = shard.site.log.stats(group).map(|log| log.start);
    if let Some(replica) = shard.replicas.get_mut(&group) {
        replica.upkeep.tell_damage(&partition, range);
    } else if let Some(controller) = &mut shard.controller
        && group == GroupId::METADATA
        // What lies below the start is never read again.
        && start.is_some_and(|start| start < range.end)
    {
        controller.tell_damage(range);
    }
}

/// A partition of which the broker itself lives.
pub(super) fn is_internal_partition<R: Runtime>(shard: &Shard<R>, id: GroupId) -> bool {
    shard.replicas.get(&id).is_some_and(|replica| {
        let topic = shard.image.topic(replica.assigned.key.topic);
        topic.is_none_or(|topic| is_internal(&topic.name))
    })
}

/// Coordinators with more to do than this, at a tick, go on at the next one: the core has producers to serve.
const COORDINATORS_MAX: Duration = Duration::from_millis(5);

pub(crate) fn tick<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    end_raises(shard, fx);
    fx.inputs.push(In::Tick);
    let (now, is_stalled) = (shard.site.rt.now(), shard.site.log.is_stalled());
    // A node that is alone has nobody who could do better.
    let is_stuck = shard.has_peers() && shard.site.log.is_stuck();
    if shard.consensus.is_stuck() != is_stuck {
        fx.inputs.push(In::Stuck(is_stuck));
    }
    if let Some(controller) = &mut shard.controller {
        controller.end_follows(now, fx);
        controller.go_on(fx);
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
pub(crate) fn upkeep<R: Runtime>(
    shard: &mut Shard<R>,
    fx: &mut Effects,
) -> Vec<(GroupId, Deletion)> {
    timeouts::end_waits(shard, fx);
    release_blocked(shard, fx);
    shard.consensus.set_short(shard.site.log.is_short());
    if shard.site.log.is_stalled() {
        for id in shard.replicas.keys().copied().collect::<Vec<_>>() {
            shard.with(id, fx, |replica, cx| replica.answer_stalled(cx));
        }
    }
    let next_producer = ProducerId(shard.image.next_producer());
    let next_producer = shard.boot.is_complete().then_some(next_producer);
    let permit = permit::alone(shard);
    let settings = shard.image.broker_settings();
    let mut waiting = Vec::new();
    let round = shard.rounds.next(&shard.site, settings, next_producer);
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
        let (now, node) = (shard.site.rt.now(), shard.site.node);
        let voters = shard
            .consensus
            .standings(GroupId::METADATA, now, Duration::ZERO);
        let mut others = voters.iter().filter(|voter| voter.member.node != node);
        controller.share_damage(others.any(|voter| voter.is_damaged && !voter.is_away), fx);
        controller.shorten_log(fx);
        shorten_metadata(shard, fx);
    }
    waiting
}

/// The log may have room again. Who finds none keeps its place before those behind, so that each
/// has its turn.
fn release_blocked<R: Runtime>(shard: &mut Shard<R>, fx: &mut Effects) {
    let mut waiting = std::mem::take(&mut shard.blocked);
    while let Some(id) = waiting.pop_front() {
        shard.with(id, fx, |replica, cx| replica.release(cx));
        if !shard.blocked.is_empty() {
            break;
        }
    }
    shard.blocked.append(&mut waiting);
}
