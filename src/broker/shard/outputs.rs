//! Carries out the outputs of consensus: appends, messages, commits, and changes of leader or
//! members.

use corelog_base::{GroupId, HardState, LeaderEpoch, LogEntry, Offset, ProducerId};
use corelog_consensus::{Configuration, ConsensusInput, ConsensusOutput, RaftRole, StateLoss};
use corelog_log::{Error, ErrorKind};

use super::shard::Shard;
use crate::api::Leadership;
use crate::metadata::log_config;
use crate::repair::snapshot;
use crate::replica::Replica;
use crate::replica::condition::{self, ReplicaCondition};
use crate::step::effects::Effects;
use crate::step::job::{CatchUpJob, InstallSnapshotJob, Job, SendSnapshotJob};

impl Shard {
    /// Gives consensus its queued inputs and carries out its outputs, until there are no more. This
    /// doesn't flush the disk.
    pub(crate) fn flush_consensus(&mut self, effects: &mut Effects) {
        loop {
            self.raft.step(|| self.env.rt.now(), effects);
            // Each input has got a real reading, and the turn time is no older than that.
            let Some(mut outputs) = self.raft.take_outputs(self.env.rt.turn_time()) else {
                break;
            };

            for output in outputs.drain(..) {
                self.handle_output(output, effects);
            }
            self.raft.recycle(outputs);
        }

        // A follower's acknowledgement may have satisfied `min.insync.replicas` for waiting
        // batches.
        for group in std::mem::take(&mut self.waiting.awaiting_min_isr) {
            self.with_replica(group, effects, Replica::acknowledge_replicated);
        }

        self.meter.end_turn();
        self.raft.end_turn(effects);
    }

    /// Carries out one output of consensus.
    #[expect(clippy::too_many_lines, reason = "one exhaustive match")]
    fn handle_output(&mut self, output: ConsensusOutput, effects: &mut Effects) {
        match output {
            ConsensusOutput::Append { group, entries, hard_state } => {
                self.append_to_log(group, entries, hard_state, effects)
            }
            ConsensusOutput::Send { to, mut message } => {
                // Consensus tracks neither the disk, nor readers, nor the load from producers.
                self.add_disk_state(&mut message);
                self.add_commit_request(&mut message);
                let message = self.replication.with_producer_load(message);
                effects.raft_messages.push((to, message));
            }
            ConsensusOutput::Committed { group, entries, .. } if group == GroupId::METADATA => {
                self.handle_metadata_commit(&entries, effects);
            }
            ConsensusOutput::Committed { group, entries, is_durable } => {
                self.meter.record_commit(group, &entries, || self.env.rt.turn_time());
                self.with_replica(group, effects, |replica, cx| {
                    replica.apply_committed(&entries, is_durable, cx);
                });
            }
            ConsensusOutput::Durable { group, through } => {
                self.with_replica(group, effects, |replica, cx| {
                    replica.allow_settling(through, cx)
                });
            }
            ConsensusOutput::Leadership { group, term, leader, role, log_end } => {
                let leadership = Leadership {
                    leader: leader.map(|replica| replica.node),
                    epoch: LeaderEpoch::of(term),
                };
                self.handle_role_change(group, leadership, role, log_end, effects);
            }
            ConsensusOutput::ProposalRefused { group, base_offset } => {
                self.handle_refused_proposal(group, base_offset, effects)
            }
            ConsensusOutput::ReadEntries { group, from, bytes_max } => {
                effects.jobs.push(Job::CatchUp(CatchUpJob { group, from, bytes_max }))
            }
            ConsensusOutput::ConfigurationChanged { group, configuration } => {
                self.handle_members_change(group, &configuration)
            }
            ConsensusOutput::Quarantined { group, reason } => {
                self.fail_replica(group, &reason, effects)
            }
            ConsensusOutput::LeaderReady { group } => self.handle_leader_ready(group, effects),

            // The remaining outputs concern a replica that has lost records or its state.
            ConsensusOutput::SnapshotNeeded { group, member } => effects
                .jobs
                .push(Job::SendSnapshot(SendSnapshotJob { group, follower_id: member.id })),
            ConsensusOutput::InstallSnapshot {
                group,
                install_id,
                leader,
                hard_state,
                state_loss,
                snapshot,
            } => {
                // The new log needs space before the old one is deleted.
                if !state_loss.includes_votes() {
                    self.trim_if_full(group, snapshot.start.offset, effects);
                }

                let job = InstallSnapshotJob {
                    group,
                    snapshot_number: install_id,
                    leader,
                    hard_state,
                    state_loss,
                    snapshot,
                    is_detached: false,
                    started_at: self.env.rt.now(),
                    copied_segments: Vec::new(),
                };
                self.run_repair_step(effects, |cx| snapshot::receive(cx, job));
            }
            ConsensusOutput::StateLost { group, state_loss, reason } => {
                self.handle_state_loss(group, state_loss, &reason)
            }
            ConsensusOutput::Contradicted { group, reason } => {
                let partition = self.view().label(group);
                tracing::error!(
                    partition,
                    "this replica keeps its log, and refuses its leader: {reason}"
                );
            }
            ConsensusOutput::TailMayBeLost { group } => self.handle_lost_tail(group),
            ConsensusOutput::Recovered { group } => {
                self.env.log.set_lost_state(group, false);
                self.conditions.apply(group, condition::ConditionEvent::Repaired);

                let partition = self.view().label(group);
                tracing::info!(partition, "this replica is repaired and in sync again");
            }
        }
    }

    /// Handles a proposal that consensus has refused: the controller or the replica stops leading.
    fn handle_refused_proposal(
        &mut self,
        group: GroupId,
        base_offset: Offset,
        effects: &mut Effects,
    ) {
        match &mut self.controller {
            Some(controller) if group == GroupId::METADATA => {
                controller.handle_refused_proposal(base_offset, effects)
            }
            _ => {
                self.with_replica(group, effects, |replica, cx| replica.step_down(cx));
            }
        }
    }

    /// Lets a new leader start serving, now that it has committed an entry of its own term.
    fn handle_leader_ready(&mut self, group: GroupId, effects: &mut Effects) {
        match &mut self.controller {
            Some(controller) if group == GroupId::METADATA => {
                let updates = controller.handle_leader_ready(&self.image, effects);
                self.publish_updates(updates, effects);
            }
            _ => {
                self.with_replica(group, effects, |replica, cx| replica.handle_leader_ready(cx));
            }
        }
    }

    /// Appends entries and the hard state to a group's log, if the replica's condition allows
    /// writes.
    fn append_to_log(
        &mut self,
        group: GroupId,
        entries: Vec<LogEntry>,
        hard_state: Option<HardState>,
        effects: &mut Effects,
    ) {
        self.meter.record_append(group, &entries, || self.env.rt.turn_time());

        match self.conditions.get(group) {
            // A corrupt replica's vote doesn't count, so it is reported as persisted without being
            // stored.
            ReplicaCondition::Corrupt => {
                if let Some(hard_state) = hard_state {
                    effects
                        .consensus_inputs
                        .push(ConsensusInput::HardStatePersisted { group, hard_state });
                }
            }
            // The log has refused an entry, so later entries can't be appended either.
            ReplicaCondition::Failed { .. }
            | ReplicaCondition::ReadOnly
            | ReplicaCondition::Removing => {}
            ReplicaCondition::Serving | ReplicaCondition::Recovering(_) => {
                if let Err(error) = self.env.log.append(group, entries, hard_state) {
                    self.handle_append_error(group, &error, effects);
                }
            }
        }
    }

    /// Warns that a partition goes on from a log that may lack acknowledged records, and lets its
    /// producers continue.
    pub(super) fn handle_lost_tail(&mut self, group: GroupId) {
        let next_producer = ProducerId(self.image.next_producer());
        let Some(replica) = self.replicas.get_mut(&group) else {
            return;
        };
        replica.mark_tail_lost(next_producer);

        let last = self.env.log.last_position(group);
        let end = last.map_or(0, |position| position.next_offset.0);
        let partition = self.view().label(group);
        tracing::warn!(
            partition,
            "acknowledged records from offset {end} on may be lost: no quorum of the replicas is \
             known to have kept its latest writes"
        );
    }

    /// Records that a local replica has lost records or votes, and waits for its leader to repair
    /// it.
    fn handle_state_loss(&mut self, group: GroupId, state_loss: StateLoss, reason: &str) {
        // A replica that gets its corrupt batches back has lost nothing. If it gets a snapshot
        // instead, the install records the loss.
        if state_loss.includes_votes() && self.env.log.corrupt_batches(group).is_empty() {
            self.env.log.set_lost_state(group, true);
        }
        self.conditions.apply(group, condition::ConditionEvent::LossDetected(state_loss));

        let partition = self.view().label(group);
        tracing::warn!(partition, "this replica waits to be repaired by its leader: {reason}");
    }

    /// Updates a replica's member count, and the log configuration that depends on it.
    fn handle_members_change(&mut self, group: GroupId, configuration: &Configuration) {
        let Some(replica) = self.replicas.get_mut(&group) else {
            return;
        };

        let count = configuration.members().len();
        replica.assignment.replica_count = u32::try_from(count).expect("a group has few members");
        self.env.log.configure(group, log_config(&replica.assignment));
    }

    /// Fails a replica whose append the log has refused. A closed log is not reported as an error,
    /// because other nodes may still send entries to a node that is stopping.
    fn handle_append_error(&mut self, group: GroupId, error: &Error, effects: &mut Effects) {
        match error.kind {
            ErrorKind::Closed => self.conditions.apply(group, condition::ConditionEvent::Failed),
            _ => self.fail_replica(group, &format!("append: {error}"), effects),
        }
    }

    /// Announces a group's new leadership to all cores, and passes the new role to the controller
    /// or the replica.
    pub(crate) fn handle_role_change(
        &mut self,
        group: GroupId,
        leadership: Leadership,
        role: RaftRole,
        log_end: Offset,
        effects: &mut Effects,
    ) {
        // A replica that is no longer a member receives no Raft messages, so other nodes may have
        // announced a newer leader. The same holds once the replica is removed.
        let announced = self.leadership(group);
        let is_news = match self.replicas.get_mut(&group) {
            Some(replica) => {
                replica.record_announced_leader(announced);

                // A leader that has announced itself during this replica's candidacy still leads.
                let stays_leaderless =
                    leadership.leader.is_none() && replica.raft_leadership().leader.is_none();
                let is_led_elsewhere = announced.leader.is_some_and(|node| node != self.env.node);
                !(stays_leaderless && is_led_elsewhere && announced.epoch < leadership.epoch)
            }
            None => group == GroupId::METADATA,
        };

        if is_news && leadership.epoch >= announced.epoch {
            if announced.leader == Some(self.env.node) && leadership.leader.is_none() {
                effects.resigned_groups.push(group);
            }
            if role == RaftRole::Leader && announced != leadership {
                let reason = self.raft.consensus.election_reason(group);
                self.meter.record_election(reason);
            }
            self.leaders.set(group, leadership);
            effects.leader_changes.push((group, leadership));
        }

        match &mut self.controller {
            Some(controller) if group == GroupId::METADATA => {
                controller.handle_role_change(leadership, role, log_end, effects);
            }
            _ => {
                self.with_replica(group, effects, |replica, cx| {
                    replica.handle_role_change(leadership, role, log_end, cx);
                });
            }
        }
    }

    /// Passes committed metadata entries to the controller, publishes the resulting updates, and
    /// marks the entries as committed in the log.
    fn handle_metadata_commit(&mut self, entries: &[LogEntry], effects: &mut Effects) {
        let Some(controller) = &mut self.controller else {
            return;
        };
        let Some(last) = entries.last() else {
            return;
        };

        let group = GroupId::METADATA;
        let log = self.env.log.clone();
        let updates =
            controller.handle_committed(entries, &|index| log.term_at(group, index), effects);
        self.publish_updates(updates, effects);

        log.commit(group, last.index);
        self.advance_metadata_log_start(effects);
    }

    /// Moves the start of the metadata log to its latest snapshot, once the wait for lagging
    /// members is over.
    pub(super) fn advance_metadata_log_start(&mut self, effects: &mut Effects) {
        let group = GroupId::METADATA;
        let Some(controller) = &mut self.controller else {
            return;
        };

        if let Some(start) = controller.take_log_start(&self.raft.consensus, self.env.rt.now()) {
            self.env.log.advance_log_start(group, start);
            effects.consensus_inputs.push(ConsensusInput::Compact { group, start });
        }
    }
}
