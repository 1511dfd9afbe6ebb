//! Carries out what consensus puts out: appends, commits, changes of leader and of members.

use corelog_base::{Entry, GroupId, HardState, LeaderEpoch, Offset, ProducerId};
use corelog_consensus::{Configuration, In, Out, PeerMessage, Role};
use corelog_log::{Error, Kind};

use super::full_disk;
use super::lifecycle::publish;
use super::repairs::repair;
use super::shard::Shard;
use crate::api::Leadership;
use crate::metadata::config;
use crate::repair::snapshot;
use crate::replica::condition::{self, Condition};
use crate::replica::{confirm, lose_end, overhear, settle};
use crate::step::effects::Effects;
use crate::step::job::{CatchUpJob, InstallSnapshotJob, Job, SendSnapshotJob};

/// Takes every output that consensus has, and those that follow from it.
pub(crate) fn flush(shard: &mut Shard, fx: &mut Effects) {
    loop {
        shard.raft.step(|| shard.site.rt.now(), fx);
        let Some(mut outs) = shard.raft.take_outputs(shard.site.rt.now()) else {
            break;
        };
        for out in outs.drain(..) {
            take_out(shard, out, fx);
        }
        shard.raft.recycle(outs);
    }
    // A follower's answer may have been the one that was missing.
    for id in std::mem::take(&mut shard.waiting.spreading) {
        shard.with(id, fx, confirm);
    }
    shard.meter.end_turn();
    shard.raft.end_turn(fx);
}

fn take_out(shard: &mut Shard, out: Out, fx: &mut Effects) {
    match out {
        Out::Append {
            group,
            entries,
            hard_state,
        } => append(shard, group, entries, hard_state, fx),
        Out::Send { to, message } => fx.peers.push((to, annotate(shard, message))),
        Out::Committed { group, entries, .. } if group == GroupId::METADATA => {
            metadata_committed(shard, &entries, fx);
        }
        Out::Committed {
            group,
            entries,
            is_durable,
        } => {
            let now = || shard.site.rt.now();
            shard.meter.committed(group, &entries, now);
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
        } => fx.jobs.push(Job::CatchUp(CatchUpJob {
            group,
            from,
            bytes_max,
        })),
        Out::Members {
            group,
            configuration,
        } => take_members(shard, group, &configuration),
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
        news => take_repair_news(shard, news, fx),
    }
}

/// Adds what consensus doesn't know.
fn annotate(shard: &Shard, mut message: PeerMessage) -> PeerMessage {
    full_disk::tell(shard, &mut message);
    shard.replication.with_strain(message)
}

fn append(
    shard: &mut Shard,
    group: GroupId,
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
    fx: &mut Effects,
) {
    let now = || shard.site.rt.now();
    shard.meter.appended(group, &entries, now);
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

/// Outputs about replicas that have lost records or their state, here or elsewhere.
fn take_repair_news(shard: &mut Shard, out: Out, fx: &mut Effects) {
    match out {
        Out::SnapshotNeeded { group, member } => fx.jobs.push(Job::SendSnapshot(SendSnapshotJob {
            group,
            to: member.id,
        })),
        Out::InstallSnapshot {
            group,
            number,
            leader,
            hard_state,
            forgot,
            beginning,
        } => {
            // The new log needs space before the old one goes.
            if !forgot.is_state() {
                full_disk::trim(shard, group, beginning.start.offset, fx);
            }
            let job = InstallSnapshotJob {
                group,
                number,
                leader,
                hard_state,
                forgot,
                beginning,
                is_detached: false,
                began: shard.site.rt.now(),
                copied: Vec::new(),
            };
            repair(shard, fx, |cx| snapshot::receive(cx, job));
        }
        Out::StateLost { group, forgot, why } => {
            // A replica that gets its corrupt batches back has lost nothing. A snapshot notes the loss itself.
            if forgot.is_state() && shard.site.log.corrupt_batches(group).is_empty() {
                shard.site.log.set_lost_state(group, true);
            }
            shard.conditions.note(group, condition::Event::Lost(forgot));
            let partition = shard.view().label(group);
            tracing::warn!(
                partition,
                "this replica waits to be repaired by its leader: {why}"
            );
        }
        Out::Contradicted { group, why } => {
            let partition = shard.view().label(group);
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
        Out::Recovered { group } => {
            shard.site.log.set_lost_state(group, false);
            shard.conditions.note(group, condition::Event::Repaired);
            let partition = shard.view().label(group);
            tracing::info!(partition, "this replica is repaired and in sync again");
        }
        _ => unreachable!("all other news is taken where it comes in"),
    }
}

/// A group has other members from here on.
fn take_members(shard: &mut Shard, group: GroupId, configuration: &Configuration) {
    if let Some(replica) = shard.replicas.get_mut(&group) {
        let copies = configuration.members().len();
        replica.assigned.replica_count = u32::try_from(copies).expect("a group has few members");
        shard.site.log.configure(group, config(&replica.assigned));
    }
}

/// Other nodes may still send entries to one that stops: its log is closed, and nothing is wrong.
fn append_failed(shard: &mut Shard, id: GroupId, error: &Error, fx: &mut Effects) {
    match error.kind {
        Kind::Closed => shard.conditions.note(id, condition::Event::Failed),
        _ => shard.fail(id, &format!("append: {error}"), fx),
    }
}

/// Every core hears who leads; the group's own state follows.
fn take_role(
    shard: &mut Shard,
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
        if role == Role::Leader && known != leadership {
            let reason = shard.raft.consensus.election_reason(group);
            shard.meter.elected(reason);
        }
        shard.leaders.set(group, leadership);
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

fn metadata_committed(shard: &mut Shard, entries: &[Entry], fx: &mut Effects) {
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
pub(super) fn shorten_metadata(shard: &mut Shard, fx: &mut Effects) {
    let group = GroupId::METADATA;
    let Some(controller) = &mut shard.controller else {
        return;
    };
    if let Some(start) = controller.take_start(&shard.raft.consensus, shard.site.rt.now()) {
        shard.site.log.set_start(group, start);
        fx.inputs.push(In::Compact { group, start });
    }
}
