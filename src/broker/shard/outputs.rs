//! Carries out the outputs of consensus: appends, messages, commits, and changes of leader or
//! members.

use corelog_base::{Entry, GroupId, HardState, LeaderEpoch, Offset, ProducerId};
use corelog_consensus::{Configuration, In, Out, PeerMessage, Role, StateLoss};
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

/// Gives consensus its queued inputs and carries out its outputs, until there are no more. This
/// doesn't flush the disk.
pub(crate) fn flush/*>flush_consensus*/(shard: &mut Shard, effects: &mut Effects) {
    loop {
        shard.raft.step(|| shard.site.rt.now(), effects);
        let Some(mut outputs) = shard.raft.take_outputs(shard.site.rt.now()) else {
            break;
        };
        for output in outputs.drain(..) {
            take_out(shard, output, effects);
        }
        shard.raft.recycle(outputs);
    }
    // A follower's acknowledgement may have satisfied `min.insync.replicas` for waiting batches.
    for group in std::mem::take(&mut shard.waiting.spreading) {
        shard.with(group, effects, confirm);
    }
    shard.meter.end_turn();
    shard.raft.end_turn(effects);
}

/// Carries out one output of consensus.
fn take_out/*>handle_output*/(shard: &mut Shard, output: Out, effects: &mut Effects) {
    match output {
        Out::Append {
            group,
            entries,
            hard_state,
        } => append(shard, group, entries, hard_state, effects),
        Out::Send { to, message } => effects.peers.push((to, annotate(shard, message))),
        Out::Committed { group, entries, .. } if group == GroupId::METADATA => {
            metadata_committed(shard, &entries, effects);
        }
        Out::Committed {
            group,
            entries,
            is_durable,
        } => {
            let now = || shard.site.rt.now();
            shard.meter.committed(group, &entries, now);
            shard.with(group, effects, |replica, cx| {
                replica.committed(&entries, is_durable, cx);
            });
        }
        Out::Durable { group, upto: through } => {
            shard.with(group, effects, |replica, cx| settle(replica, through, cx));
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
            take_role(shard, group, leadership, role, log_end, effects);
        }
        Out::Refused { group, base_offset } => handle_refusal(shard, group, base_offset, effects),
        Out::Read {
            group,
            from,
            bytes_max,
        } => effects.jobs.push(Job::CatchUp(CatchUpJob {
            group,
            from,
            bytes_max,
        })),
        Out::Members {
            group,
            configuration,
        } => take_members(shard, group, &configuration),
        Out::Quarantined { group, reason } => shard.fail(group, &reason, effects),
        Out::Ready { group } => handle_leader_ready(shard, group, effects),
        other => take_repair_news(shard, other, effects),
    }
}

/// Handles a proposal that consensus has refused: the controller or the replica stops leading.
fn handle_refusal(shard: &mut Shard, group: GroupId, base_offset: Offset, effects: &mut Effects) {
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => controller.refused(base_offset, effects),
        _ => {
            shard.with(group, effects, |replica, cx| replica.step_down(cx));
        }
    }
}

/// Lets a new leader start serving, now that it has committed an entry of its own term.
fn handle_leader_ready(shard: &mut Shard, group: GroupId, effects: &mut Effects) {
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => {
            let updates = controller.opened(&shard.image);
            publish(shard, updates, effects);
        }
        _ => {
            shard.with(group, effects, |replica, cx| replica.opened(cx));
        }
    }
}

/// Adds the state that consensus doesn't track to an outgoing message: a full disk, the log start,
/// and the load from producers.
fn annotate(shard: &Shard, mut message: PeerMessage) -> PeerMessage {
    full_disk::tell(shard, &mut message);
    shard.replication.with_strain(message)
}

/// Appends entries and the hard state to a group's log, if the replica's condition allows writes.
fn append/*>append_to_log*/(
    shard: &mut Shard,
    group: GroupId,
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
    effects: &mut Effects,
) {
    let now = || shard.site.rt.now();
    shard.meter.appended(group, &entries, now);
    match shard.conditions.of(group) {
        // A corrupt replica's vote doesn't count, so it is reported as persisted without being
        // stored.
        Condition::Corrupt => {
            let stored = hard_state.map(|hard_state| In::HardStatePersisted { group, hard_state });
            effects.inputs.extend(stored);
        }
        // The log has refused an entry, so later entries can't be appended either.
        Condition::Failed { .. } | Condition::ReadOnly | Condition::Removing => {}
        Condition::Serving | Condition::Recovering(_) => {
            if let Err(error) = shard.site.log.append(group, entries, hard_state) {
                append_failed(shard, group, &error, effects);
            }
        }
    }
}

/// Carries out an output of consensus about a local or remote replica that has lost records or its
/// state.
fn take_repair_news/*>handle_repair_output*/(shard: &mut Shard, output: Out, effects: &mut Effects) {
    match output {
        Out::SnapshotNeeded { group, member } => effects.jobs.push(Job::SendSnapshot(SendSnapshotJob {
            group,
            to: member.id,
        })),
        Out::InstallSnapshot {
            group,
            number,
            leader,
            hard_state,
            forgot: state_loss,
            beginning,
        } => {
            // The new log needs space before the old one is deleted.
            if !state_loss.is_state() {
                full_disk::trim(shard, group, beginning.start.offset, effects);
            }
            let job = InstallSnapshotJob {
                group,
                number,
                leader,
                hard_state,
                forgot: state_loss,
                beginning,
                is_detached: false,
                began: shard.site.rt.now(),
                copied: Vec::new(),
            };
            repair(shard, effects, |cx| snapshot::receive(cx, job));
        }
        Out::StateLost { group, forgot: state_loss, why: reason } => handle_state_loss(shard, group, state_loss, &reason),
        Out::Contradicted { group, why: reason } => {
            let partition = shard.view().label(group);
            tracing::error!(
                partition,
                "this replica keeps its log, and refuses its leader: {reason}"
            );
        }
        Out::Shortened { group } => {
            let next_producer = ProducerId(shard.image.next_producer());
            if let Some(replica) = shard.replicas.get_mut(&group) {
                lose_end(replica, next_producer);
            }
        }
        Out::Recovered { group } => {
            shard.site.log.set_lost_state(group, false);
            shard.conditions.note(group, condition::Event::Repaired);
            let partition = shard.view().label(group);
            tracing::info!(partition, "this replica is repaired and in sync again");
        }
        _ => unreachable!("the caller handles all other outputs"),
    }
}

/// Records that a local replica has lost records or votes, and waits for its leader to repair it.
fn handle_state_loss(shard: &mut Shard, group: GroupId, state_loss: StateLoss, reason: &str) {
    // A replica that gets its corrupt batches back has lost nothing. If it gets a snapshot instead,
    // the install records the loss.
    if state_loss.is_state() && shard.site.log.corrupt_batches(group).is_empty() {
        shard.site.log.set_lost_state(group, true);
    }
    shard.conditions.note(group, condition::Event::Lost(state_loss));
    let partition = shard.view().label(group);
    tracing::warn!(
        partition,
        "this replica waits to be repaired by its leader: {reason}"
    );
}

/// Updates a replica's member count, and the log configuration that depends on it.
fn take_members/*>handle_members_change*/(shard: &mut Shard, group: GroupId, configuration: &Configuration) {
    if let Some(replica) = shard.replicas.get_mut(&group) {
        let count = configuration.members().len();
        replica.assigned.replica_count = u32::try_from(count).expect("a group has few members");
        shard.site.log.configure(group, config(&replica.assigned));
    }
}

/// Fails a replica whose append the log has refused. A closed log is not reported as an error,
/// because other nodes may still send entries to a node that is stopping.
fn append_failed/*>handle_append_error*/(shard: &mut Shard, group: GroupId, error: &Error, effects: &mut Effects) {
    match error.kind {
        Kind::Closed => shard.conditions.note(group, condition::Event::Failed),
        _ => shard.fail(group, &format!("append: {error}"), effects),
    }
}

/// Announces a group's new leadership to all cores, and passes the new role to the controller or
/// the replica.
fn take_role/*>handle_role_change*/(
    shard: &mut Shard,
    group: GroupId,
    leadership: Leadership,
    role: Role,
    log_end: Offset,
    effects: &mut Effects,
) {
    // A replica that is no longer a member receives no Raft messages, so other nodes may have
    // announced a newer leader. The same holds once the replica is removed.
    let announced = shard.leadership(group);
    let is_local = match shard.replicas.get_mut(&group) {
        Some(replica) => {
            overhear(replica, announced);
            true
        }
        None => group == GroupId::METADATA,
    };
    if is_local && leadership.epoch >= announced.epoch {
        if announced.leader == Some(shard.site.node) && leadership.leader.is_none() {
            effects.resigned.push(group);
        }
        if role == Role::Leader && announced != leadership {
            let reason = shard.raft.consensus.election_reason(group);
            shard.meter.elected(reason);
        }
        shard.leaders.set(group, leadership);
        effects.leaders.push((group, leadership));
    }
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => {
            controller.take_role(leadership, role, log_end, effects);
        }
        _ => {
            shard.with(group, effects, |replica, cx| {
                replica.take_role(leadership, role, log_end, cx);
            });
        }
    }
}

/// Passes committed metadata entries to the controller, publishes the resulting updates, and marks
/// the entries as committed in the log.
fn metadata_committed/*>handle_metadata_commit*/(shard: &mut Shard, entries: &[Entry], effects: &mut Effects) {
    let (Some(controller), Some(last)) = (&mut shard.controller, entries.last()) else {
        return;
    };
    let group = GroupId::METADATA;
    let log = shard.site.log.clone();
    let updates = controller.committed(entries, &|index| log.term_at(group, index), effects);
    publish(shard, updates, effects);
    log.commit(group, last.index);
    shorten_metadata(shard, effects);
}

/// Moves the start of the metadata log to its latest snapshot, once the wait for lagging members is
/// over.
pub(super) fn shorten_metadata/*>advance_metadata_log_start*/(shard: &mut Shard, effects: &mut Effects) {
    let group = GroupId::METADATA;
    let Some(controller) = &mut shard.controller else {
        return;
    };
    if let Some(start) = controller.take_start(&shard.raft.consensus, shard.site.rt.now()) {
        shard.site.log.set_start(group, start);
        effects.inputs.push(In::Compact { group, start });
    }
}
