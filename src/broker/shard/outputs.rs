//! Carries out the outputs of consensus: appends, messages, commits, and changes of leader or
//! members.

use corelog_base::{GroupId, HardState, LeaderEpoch, LogEntry, Offset, ProducerId};
use corelog_consensus::{
    Configuration, ConsensusInput, ConsensusOutput, PeerMessage, RaftRole, StateLoss,
};
use corelog_log::{Error, ErrorKind};

use super::full_disk;
use super::lifecycle::publish_updates;
use super::repairs::run_repair_step;
use super::shard::Shard;
use crate::api::Leadership;
use crate::metadata::log_config;
use crate::repair::snapshot;
use crate::replica::condition::{self, ReplicaCondition};
use crate::replica::{
    acknowledge_replicated, allow_settling, mark_tail_lost, record_announced_leader,
};
use crate::step::effects::Effects;
use crate::step::job::{CatchUpJob, InstallSnapshotJob, Job, SendSnapshotJob};

/// Gives consensus its queued inputs and carries out its outputs, until there are no more. This
/// doesn't flush the disk.
pub(crate) fn flush_consensus(shard: &mut Shard, effects: &mut Effects) {
    loop {
        shard.raft.step(|| shard.site.rt.now(), effects);
        let Some(mut outputs) = shard.raft.take_outputs(shard.site.rt.now()) else {
            break;
        };
        for output in outputs.drain(..) {
            handle_output(shard, output, effects);
        }
        shard.raft.recycle(outputs);
    }
    // A follower's acknowledgement may have satisfied `min.insync.replicas` for waiting batches.
    for group in std::mem::take(&mut shard.waiting.awaiting_min_isr) {
        shard.with_replica(group, effects, acknowledge_replicated);
    }
    shard.meter.end_turn();
    shard.raft.end_turn(effects);
}

/// Carries out one output of consensus.
fn handle_output(shard: &mut Shard, output: ConsensusOutput, effects: &mut Effects) {
    match output {
        ConsensusOutput::Append {
            group,
            entries,
            hard_state,
        } => append_to_log(shard, group, entries, hard_state, effects),
        ConsensusOutput::Send { to, message } => {
            effects.raft_messages.push((to, annotate(shard, message)))
        }
        ConsensusOutput::Committed { group, entries, .. } if group == GroupId::METADATA => {
            handle_metadata_commit(shard, &entries, effects);
        }
        ConsensusOutput::Committed {
            group,
            entries,
            is_durable,
        } => {
            let now = || shard.site.rt.now();
            shard.meter.record_commit(group, &entries, now);
            shard.with_replica(group, effects, |replica, cx| {
                replica.apply_committed(&entries, is_durable, cx);
            });
        }
        ConsensusOutput::Durable { group, through } => {
            shard.with_replica(group, effects, |replica, cx| {
                allow_settling(replica, through, cx)
            });
        }
        ConsensusOutput::Leadership {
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
            handle_role_change(shard, group, leadership, role, log_end, effects);
        }
        ConsensusOutput::ProposalRefused { group, base_offset } => {
            handle_refusal(shard, group, base_offset, effects)
        }
        ConsensusOutput::ReadEntries {
            group,
            from,
            bytes_max,
        } => effects.jobs.push(Job::CatchUp(CatchUpJob {
            group,
            from,
            bytes_max,
        })),
        ConsensusOutput::ConfigurationChanged {
            group,
            configuration,
        } => handle_members_change(shard, group, &configuration),
        ConsensusOutput::Quarantined { group, reason } => {
            shard.fail_replica(group, &reason, effects)
        }
        ConsensusOutput::LeaderReady { group } => handle_leader_ready(shard, group, effects),
        other => handle_repair_output(shard, other, effects),
    }
}

/// Handles a proposal that consensus has refused: the controller or the replica stops leading.
fn handle_refusal(shard: &mut Shard, group: GroupId, base_offset: Offset, effects: &mut Effects) {
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => {
            controller.handle_refused_proposal(base_offset, effects)
        }
        _ => {
            shard.with_replica(group, effects, |replica, cx| replica.step_down(cx));
        }
    }
}

/// Lets a new leader start serving, now that it has committed an entry of its own term.
fn handle_leader_ready(shard: &mut Shard, group: GroupId, effects: &mut Effects) {
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => {
            let updates = controller.handle_leader_ready(&shard.image);
            publish_updates(shard, updates, effects);
        }
        _ => {
            shard.with_replica(group, effects, |replica, cx| {
                replica.handle_leader_ready(cx)
            });
        }
    }
}

/// Adds the state that consensus doesn't track to an outgoing message: a full disk, the log start,
/// and the load from producers.
fn annotate(shard: &Shard, mut message: PeerMessage) -> PeerMessage {
    full_disk::annotate_message(shard, &mut message);
    shard.replication.with_producer_load(message)
}

/// Appends entries and the hard state to a group's log, if the replica's condition allows writes.
fn append_to_log(
    shard: &mut Shard,
    group: GroupId,
    entries: Vec<LogEntry>,
    hard_state: Option<HardState>,
    effects: &mut Effects,
) {
    let now = || shard.site.rt.now();
    shard.meter.record_append(group, &entries, now);
    match shard.conditions.get(group) {
        // A corrupt replica's vote doesn't count, so it is reported as persisted without being
        // stored.
        ReplicaCondition::Corrupt => {
            let stored = hard_state
                .map(|hard_state| ConsensusInput::HardStatePersisted { group, hard_state });
            effects.consensus_inputs.extend(stored);
        }
        // The log has refused an entry, so later entries can't be appended either.
        ReplicaCondition::Failed { .. }
        | ReplicaCondition::ReadOnly
        | ReplicaCondition::Removing => {}
        ReplicaCondition::Serving | ReplicaCondition::Recovering(_) => {
            if let Err(error) = shard.site.log.append(group, entries, hard_state) {
                handle_append_error(shard, group, &error, effects);
            }
        }
    }
}

/// Carries out an output of consensus about a local or remote replica that has lost records or its
/// state.
fn handle_repair_output(shard: &mut Shard, output: ConsensusOutput, effects: &mut Effects) {
    match output {
        ConsensusOutput::SnapshotNeeded { group, member } => {
            effects.jobs.push(Job::SendSnapshot(SendSnapshotJob {
                group,
                follower_id: member.id,
            }))
        }
        ConsensusOutput::InstallSnapshot {
            group,
            install_id: number,
            leader,
            hard_state,
            state_loss,
            snapshot: beginning,
        } => {
            // The new log needs space before the old one is deleted.
            if !state_loss.includes_votes() {
                full_disk::trim_if_full(shard, group, beginning.start.offset, effects);
            }
            let job = InstallSnapshotJob {
                group,
                snapshot_number: number,
                leader,
                hard_state,
                state_loss,
                snapshot: beginning,
                is_detached: false,
                started_at: shard.site.rt.now(),
                copied_segments: Vec::new(),
            };
            run_repair_step(shard, effects, |cx| snapshot::receive(cx, job));
        }
        ConsensusOutput::StateLost {
            group,
            state_loss,
            reason,
        } => handle_state_loss(shard, group, state_loss, &reason),
        ConsensusOutput::Contradicted { group, reason } => {
            let partition = shard.view().label(group);
            tracing::error!(
                partition,
                "this replica keeps its log, and refuses its leader: {reason}"
            );
        }
        ConsensusOutput::TailMayBeLost { group } => handle_lost_tail(shard, group),
        ConsensusOutput::Recovered { group } => {
            shard.site.log.set_lost_state(group, false);
            shard
                .conditions
                .apply(group, condition::ConditionEvent::Repaired);
            let partition = shard.view().label(group);
            tracing::info!(partition, "this replica is repaired and in sync again");
        }
        _ => unreachable!("the caller handles all other outputs"),
    }
}

/// Warns that a partition goes on from a log that may lack acknowledged records, and lets its
/// producers continue.
pub(super) fn handle_lost_tail(shard: &mut Shard, group: GroupId) {
    let next_producer = ProducerId(shard.image.next_producer());
    let Some(replica) = shard.replicas.get_mut(&group) else {
        return;
    };
    mark_tail_lost(replica, next_producer);

    let end = shard.site.log.last_position(group);
    let end = end.map_or(0, |last| last.next_offset.0);
    let partition = shard.view().label(group);
    tracing::warn!(
        partition,
        "acknowledged records from offset {end} on may be lost: no quorum of the replicas is \
         known to have kept its latest writes"
    );
}

/// Records that a local replica has lost records or votes, and waits for its leader to repair it.
fn handle_state_loss(shard: &mut Shard, group: GroupId, state_loss: StateLoss, reason: &str) {
    // A replica that gets its corrupt batches back has lost nothing. If it gets a snapshot instead,
    // the install records the loss.
    if state_loss.includes_votes() && shard.site.log.corrupt_batches(group).is_empty() {
        shard.site.log.set_lost_state(group, true);
    }
    shard
        .conditions
        .apply(group, condition::ConditionEvent::LossDetected(state_loss));
    let partition = shard.view().label(group);
    tracing::warn!(
        partition,
        "this replica waits to be repaired by its leader: {reason}"
    );
}

/// Updates a replica's member count, and the log configuration that depends on it.
fn handle_members_change(shard: &mut Shard, group: GroupId, configuration: &Configuration) {
    if let Some(replica) = shard.replicas.get_mut(&group) {
        let count = configuration.members().len();
        replica.assignment.replica_count = u32::try_from(count).expect("a group has few members");
        shard
            .site
            .log
            .configure(group, log_config(&replica.assignment));
    }
}

/// Fails a replica whose append the log has refused. A closed log is not reported as an error,
/// because other nodes may still send entries to a node that is stopping.
fn handle_append_error(shard: &mut Shard, group: GroupId, error: &Error, effects: &mut Effects) {
    match error.kind {
        ErrorKind::Closed => shard
            .conditions
            .apply(group, condition::ConditionEvent::Failed),
        _ => shard.fail_replica(group, &format!("append: {error}"), effects),
    }
}

/// Announces a group's new leadership to all cores, and passes the new role to the controller or
/// the replica.
fn handle_role_change(
    shard: &mut Shard,
    group: GroupId,
    leadership: Leadership,
    role: RaftRole,
    log_end: Offset,
    effects: &mut Effects,
) {
    // A replica that is no longer a member receives no Raft messages, so other nodes may have
    // announced a newer leader. The same holds once the replica is removed.
    let announced = shard.leadership(group);
    let is_local = match shard.replicas.get_mut(&group) {
        Some(replica) => {
            record_announced_leader(replica, announced);
            true
        }
        None => group == GroupId::METADATA,
    };
    if is_local && leadership.epoch >= announced.epoch {
        if announced.leader == Some(shard.site.node) && leadership.leader.is_none() {
            effects.resigned_groups.push(group);
        }
        if role == RaftRole::Leader && announced != leadership {
            let reason = shard.raft.consensus.election_reason(group);
            shard.meter.record_election(reason);
        }
        shard.leaders.set(group, leadership);
        effects.leader_changes.push((group, leadership));
    }
    match &mut shard.controller {
        Some(controller) if group == GroupId::METADATA => {
            controller.handle_role_change(leadership, role, log_end, effects);
        }
        _ => {
            shard.with_replica(group, effects, |replica, cx| {
                replica.handle_role_change(leadership, role, log_end, cx);
            });
        }
    }
}

/// Passes committed metadata entries to the controller, publishes the resulting updates, and marks
/// the entries as committed in the log.
fn handle_metadata_commit(shard: &mut Shard, entries: &[LogEntry], effects: &mut Effects) {
    let (Some(controller), Some(last)) = (&mut shard.controller, entries.last()) else {
        return;
    };
    let group = GroupId::METADATA;
    let log = shard.site.log.clone();
    let updates = controller.handle_committed(entries, &|index| log.term_at(group, index), effects);
    publish_updates(shard, updates, effects);
    log.commit(group, last.index);
    advance_metadata_log_start(shard, effects);
}

/// Moves the start of the metadata log to its latest snapshot, once the wait for lagging members is
/// over.
pub(super) fn advance_metadata_log_start(shard: &mut Shard, effects: &mut Effects) {
    let group = GroupId::METADATA;
    let Some(controller) = &mut shard.controller else {
        return;
    };
    if let Some(start) = controller.take_log_start(&shard.raft.consensus, shard.site.rt.now()) {
        shard.site.log.advance_log_start(group, start);
        effects
            .consensus_inputs
            .push(ConsensusInput::Compact { group, start });
    }
}
