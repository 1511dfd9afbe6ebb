//! The state machine that routes inputs to the Raft groups of one core, and collects their outputs.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::{
    GroupId, GroupSlot, GroupTable, GroupTableKey, HardState, LogIndex, Monotonic, NodeId, Random,
    Term,
};

use crate::api::{
    ConsensusInput, ConsensusLimits, ConsensusOutput, GroupSpec, RestoredRaftState, StateLoss,
};
use crate::commit_notice::CommitPolicy;
use crate::engine::{GroupEngine, HEARTBEAT_TICKS};
use crate::lost_state::report_lost_state;

/// The most ticking groups whose heartbeats are moved to the same tick, so that they share their
/// sends. With more groups that gains little, and the step would hold the core for longer.
const ALIGNED_GROUPS_MAX: usize = 256;

/// All Raft groups of one core, as a state machine without I/O.
///
/// Pass inputs to [`Consensus::step`], then collect the outputs with [`Consensus::flush`].
pub struct Consensus {
    /// The id of the local node.
    node: NodeId,
    limits: ConsensusLimits,
    commit_policy: CommitPolicy,
    /// See [`Consensus::set_avoided_leaders`].
    avoided_leaders: Arc<[NodeId]>,
    /// The seeded source of election timeouts, skipped terms and recovery ids.
    random: Random,
    /// The engine of each group that has a replica on this core.
    pub(crate) groups: GroupTable<Box<GroupEngine>>,
    /// The groups that receive ticks. Quiesced groups and leaders without other members need none.
    ticking: BTreeSet<GroupId>,
    /// The number of ticks since the one in which the leaders send their heartbeats together.
    heartbeat_phase: usize,
    /// The groups that have other members, whether quiesced or not.
    pub(crate) replicated: BTreeSet<GroupId>,
    /// The groups that have had input since the last flush, without duplicates.
    touched: Vec<GroupSlot>,
    /// The deadlines of the groups' timers. A group whose deadline has moved also has a stale item
    /// here, which is skipped.
    timers: BTreeSet<(Monotonic, GroupId)>,
}

impl Consensus {
    /// Creates a state machine without groups for a core of `node`. `seed` determines all its
    /// random choices.
    pub fn new(seed: u64, node: NodeId) -> Self {
        Self {
            node,
            limits: ConsensusLimits::default(),
            commit_policy: CommitPolicy::default(),
            avoided_leaders: Arc::default(),
            random: Random::new(seed),
            groups: GroupTable::default(),
            ticking: BTreeSet::new(),
            heartbeat_phase: 0,
            replicated: BTreeSet::new(),
            touched: Vec::new(),
            timers: BTreeSet::new(),
        }
    }

    /// Replaces the limits, with effect from the next flush.
    pub fn set_limits(&mut self, limits: ConsensusLimits) {
        self.limits = limits;
    }

    /// Sets when followers learn of commits, with effect from each group's next input.
    pub fn set_commit_policy(&mut self, policy: CommitPolicy) {
        self.commit_policy = policy;
    }

    /// Names the nodes that campaign last, and get a leadership only if no other replica is as fit.
    /// They still vote, so no election takes longer.
    pub fn set_avoided_leaders(&mut self, nodes: &[NodeId]) {
        if *self.avoided_leaders == *nodes {
            return;
        }

        self.avoided_leaders = nodes.into();
        for engine in self.groups.values_mut() {
            engine.members.avoided_leaders = Arc::clone(&self.avoided_leaders);
        }
    }

    pub fn commit_policy(&self) -> CommitPolicy {
        self.commit_policy
    }

    /// Returns whether the disk accepts no writes, as last reported by
    /// [`ConsensusInput::DiskStuck`].
    pub fn is_disk_stuck(&self) -> bool {
        self.limits.is_disk_stuck
    }

    /// Records whether the disk accepts no writes, and passes a change on to the local leaders.
    fn set_disk_stuck(&mut self, now: Monotonic, is_stuck: bool, out: &mut Vec<ConsensusOutput>) {
        if self.limits.is_disk_stuck == is_stuck {
            return;
        }
        self.limits.is_disk_stuck = is_stuck;

        for group in self.replicated_groups() {
            if let Some(engine) = self.groups.get(&group)
                && engine.is_leader()
            {
                // The empty call copies the flag to the engine, and wakes it if it should transfer
                // its leadership.
                self.with_engine(now, group, out, |_, _| Ok(()));
            }
        }
    }

    /// Returns the id of the local node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Handles one input. Urgent outputs are added to `out` at once, and the rest by the next
    /// [`Consensus::flush`].
    #[expect(clippy::too_many_lines, reason = "one exhaustive match")]
    pub fn step(&mut self, now: Monotonic, input: ConsensusInput, out: &mut Vec<ConsensusOutput>) {
        match input {
            ConsensusInput::Tick => self.tick(now, out),
            ConsensusInput::Peer(message) => {
                self.with_engine(now, message.group(), out, |engine, out| {
                    engine.receive(now, message, out);
                    Ok(())
                })
            }
            ConsensusInput::Create { spec, restored } => {
                self.create_group(now, spec, restored, out)
            }
            ConsensusInput::Remove { group } => self.remove_group(group),

            // Proposals, and the results of the log's writes and reads.
            ConsensusInput::Propose { group, kind, base_offset, data } => {
                self.run_or_quarantine(now, group, out, |engine, out| {
                    let is_accepted = engine.propose(kind, base_offset, data)?;
                    if !is_accepted {
                        out.push(ConsensusOutput::ProposalRefused { group, base_offset });
                    }
                    Ok(())
                })
            }
            ConsensusInput::Persisted { group, index, term } => {
                self.with_engine(now, group, out, |engine, out| {
                    engine.handle_persisted(term, index, out);
                    Ok(())
                })
            }
            ConsensusInput::HardStatePersisted { group, hard_state } => {
                self.with_engine(now, group, out, |engine, out| {
                    engine.handle_hard_state_persisted(hard_state, out);
                    Ok(())
                });
            }
            ConsensusInput::EntriesRead { group, from, entries } => {
                self.with_engine(now, group, out, |engine, _| {
                    engine.handle_entries_read(from, entries);
                    Ok(())
                })
            }
            ConsensusInput::RequestCommit { group } => self.request_commit(now, group, out),
            ConsensusInput::RequestAllCommits => {
                // A quiesced group has committed all its entries.
                for group in self.ticking_groups() {
                    self.request_commit(now, group, out);
                }
            }

            // Changes of a group's leader or members.
            ConsensusInput::Campaign { group } => {
                self.with_engine(now, group, out, |engine, _| engine.campaign(now));
            }
            ConsensusInput::TargetConfiguration { group, target } => {
                self.with_engine(now, group, out, |engine, _| engine.set_target(now, target));
            }
            ConsensusInput::ForceConfiguration { group, survivor, term } => {
                self.with_engine(now, group, out, |engine, out| {
                    engine.force_configuration(now, survivor, term, out);
                    Ok(())
                })
            }
            ConsensusInput::TransferLeadership { group, to } => {
                self.with_engine(now, group, out, |engine, _| {
                    engine.transfer_leadership(to);
                    Ok(())
                })
            }
            ConsensusInput::Resign { group } => self.resign(now, group, out),
            ConsensusInput::ResignAll => {
                for group in self.replicated_groups() {
                    self.resign(now, group, out);
                }
            }

            // The health of the local disk and of other nodes.
            ConsensusInput::DiskStuck(is_stuck) => self.set_disk_stuck(now, is_stuck, out),
            ConsensusInput::Unreachable { node } => self.handle_unreachable(now, node, out),
            ConsensusInput::Reachable { node } => self.handle_reachable(now, node, out),
            ConsensusInput::DirectoryReplaced { node } => self.end_refusals_of(now, node, out),
            ConsensusInput::Suspected { node } => self.handle_suspected(now, node, out),

            // Deleted or corrupt entries, and snapshots.
            ConsensusInput::Corrupt { group, is_corrupt } => {
                self.with_engine(now, group, out, |engine, out| {
                    engine.members.is_corrupt = is_corrupt;
                    engine.unquiesce(now, out);
                    Ok(())
                })
            }
            ConsensusInput::PreferSnapshot { group } => {
                self.with_engine(now, group, out, |engine, _| {
                    engine.prefers_snapshot = true;
                    Ok(())
                })
            }
            ConsensusInput::Compact { group, start } => {
                self.with_engine(now, group, out, |engine, _| engine.compact(start));
            }
            ConsensusInput::DiscardLog { group, reason } => {
                self.with_engine(now, group, out, |engine, out| {
                    engine.discard_log(now, reason, out);
                    Ok(())
                })
            }
            ConsensusInput::SendSnapshot { group, to, snapshot } => {
                self.with_engine(now, group, out, |engine, out| {
                    engine.send_snapshot(to, &snapshot, out);
                    Ok(())
                })
            }
        }
    }

    /// Advances each group that needs ticks by one tick.
    fn tick(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        self.heartbeat_phase = (self.heartbeat_phase + 1) % HEARTBEAT_TICKS;
        let aligns_heartbeats =
            self.heartbeat_phase == 0 && self.ticking.len() <= ALIGNED_GROUPS_MAX;

        for group in self.ticking_groups() {
            self.with_engine(now, group, out, |engine, _| {
                if aligns_heartbeats {
                    engine.bring_heartbeat_forward();
                }
                engine.tick(now);
                Ok(())
            });
        }
    }

    /// Returns the latest time for the next call of [`Consensus::flush`], or `None` if no timer is
    /// set.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.timers.first().map(|(deadline, _)| *deadline)
    }

    /// Keeps the group from quiescing while this replica leads. A leader that serves requests from
    /// memory needs frequent heartbeats to renew its lease.
    pub fn keep_awake(&mut self, group: GroupId) {
        if let Some(engine) = self.groups.get_mut(&group) {
            engine.quiescence.is_disabled = true;
        }
    }

    /// Fires expired timers, and collects the outputs of every group that has had input. This does
    /// not flush the disk.
    pub fn flush(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        self.fire_timers(now, out);

        // The groups with followers share the core's memory for entries equally.
        let group_count = self.replicated.len().max(1) as u64;
        let share = self.limits.window_bytes_max / group_count;
        let window_bytes_max = share.min(self.limits.group_window_bytes_max);

        let mut touched = std::mem::take(&mut self.touched);
        for slot in touched.drain(..) {
            if let Some((_, engine)) = self.groups.by_slot(slot)
                && !engine.proposals.is_empty()
            {
                // The empty call passes the buffered proposals to raft-rs.
                self.with_engine(now, slot, out, |_, _| Ok(()));
            }

            while let Some((_, engine)) = self.groups.by_slot(slot)
                && engine.has_ready()
            {
                self.with_engine(now, slot, out, |engine, out| {
                    engine.collect_outputs(now, window_bytes_max, out)
                });
            }

            // The group is gone if it was removed or quarantined since its input.
            let Some((group, engine)) = self.groups.by_slot_mut(slot) else {
                continue;
            };
            engine.schedule.is_touched = false;
            engine.schedule_commit_notice(now);

            if let Some(due) = engine.next_deadline()
                && engine.schedule.timer.is_none_or(|scheduled| due < scheduled)
            {
                engine.schedule.timer = Some(due);
                self.timers.insert((due, group));
            }
        }

        // Reuse the list's memory, and keep any group that was touched meanwhile.
        touched.append(&mut self.touched);
        self.touched = touched;
    }

    /// Runs the timers whose deadlines have passed.
    fn fire_timers(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        while let Some(&(deadline, group)) = self.timers.first()
            && deadline <= now
        {
            self.timers.remove(&(deadline, group));

            // Skip a stale deadline that the group has since replaced.
            if let Some(engine) = self.groups.get_mut(&group)
                && engine.schedule.timer == Some(deadline)
            {
                engine.schedule.timer = None;
                self.with_engine(now, group, out, |engine, out| engine.fire_timers(now, out));
            }
        }
    }

    /// Removes a group so that the log prepared for an [`ConsensusOutput::InstallSnapshot`] can
    /// replace its old one. Returns the hard state and the loss with which to create the group
    /// again.
    ///
    /// The snapshot came from the leader of `leader_term`, and ends with the entry of `last_term`
    /// at `last_index`. Returns `None` and keeps the group if the local log has advanced so that
    /// the snapshot is obsolete.
    pub fn stop_for_snapshot(
        &mut self,
        group: GroupId,
        leader_term: Term,
        last_index: LogIndex,
        last_term: Term,
    ) -> Option<(HardState, StateLoss)> {
        let engine = self.groups.get_mut(&group)?;
        if !engine.still_needs_snapshot(leader_term, last_index, last_term) {
            return None;
        }

        let retained = engine.state_after_snapshot(last_index.0);
        self.remove_group(group);
        Some(retained)
    }

    /// Returns the id of the group's [`ConsensusOutput::InstallSnapshot`] that is in progress, if
    /// any.
    pub fn pending_snapshot_install(&self, group: GroupId) -> Option<u64> {
        self.groups.get(&group)?.recovery.pending_install
    }

    /// Abandons the [`ConsensusOutput::InstallSnapshot`] with this id, so that the replica accepts
    /// another snapshot.
    pub fn retry_snapshot(&mut self, group: GroupId, install_id: u64) {
        if let Some(engine) = self.groups.get_mut(&group)
            && engine.recovery.pending_install == Some(install_id)
        {
            engine.recovery.pending_install = None;
        }
    }

    /// Returns when this leader sent the last heartbeat that a quorum has acknowledged, or a
    /// slightly earlier time. Returns `None` if there is none, or if this replica does not lead.
    ///
    /// A quiesced leader sends a heartbeat in the next turn, for the caller's next attempt.
    pub fn lease_start(&mut self, group: GroupId, now: Monotonic) -> Option<Monotonic> {
        let engine = self.groups.get_mut(&group)?;
        if !engine.is_leader() {
            return None;
        }

        let is_scheduled = engine.schedule_heartbeat_now(now);
        if is_scheduled {
            engine.schedule.timer = Some(now);
            self.timers.insert((now, group));
        }

        engine.lease_start(now)
    }

    /// Returns a copy of the ids of the groups with other members, so that a loop can change the
    /// set.
    fn replicated_groups(&self) -> Vec<GroupId> {
        self.replicated.iter().copied().collect()
    }

    /// Returns a copy of the ids of the groups that need ticks, so that a loop can change the set.
    fn ticking_groups(&self) -> Vec<GroupId> {
        self.ticking.iter().copied().collect()
    }

    /// Starts the engine of a group, or quarantines the group if its recovered state is invalid.
    fn create_group(
        &mut self,
        now: Monotonic,
        spec: GroupSpec,
        restored: RestoredRaftState,
        out: &mut Vec<ConsensusOutput>,
    ) {
        let group = spec.group;
        assert!(
            !self.groups.contains_key(&group),
            "group {group} already exists: creating it again would lose its vote"
        );

        let mut engine = match GroupEngine::new(&spec, restored, self.random.next_u64()) {
            Ok(engine) => engine,
            Err(reason) => {
                out.push(ConsensusOutput::Quarantined { group, reason });
                return;
            }
        };
        engine.members.avoided_leaders = Arc::clone(&self.avoided_leaders);
        engine.finish_step(now, &mut self.random, out);

        if engine.needs_ticks() {
            self.ticking.insert(group);
            report_lost_state(group, engine.recovery.state_loss, out);
        }
        if !engine.members.is_sole_member() {
            self.replicated.insert(group);
        }

        engine.schedule.is_touched = true;
        let slot = self.groups.insert(group, Box::new(engine));
        self.touched.push(slot);
    }

    fn remove_group(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.ticking.remove(&group);
        self.replicated.remove(&group);
    }

    /// Makes the local replica of `group` transfer its leadership and stop campaigning.
    fn resign(&mut self, now: Monotonic, group: GroupId, out: &mut Vec<ConsensusOutput>) {
        self.with_engine(now, group, out, |engine, out| {
            engine.resign(now, out);
            Ok(())
        });
    }

    /// Makes the local follower of `group` request the commit index from its leader.
    fn request_commit(&mut self, now: Monotonic, group: GroupId, out: &mut Vec<ConsensusOutput>) {
        self.with_engine(now, group, out, |engine, out| {
            engine.request_commit(out);
            Ok(())
        });
    }

    /// Starts elections in the groups that `node` led, and makes local leaders pause replication to
    /// it.
    fn handle_unreachable(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<ConsensusOutput>) {
        let mut leaderless = Vec::new();
        for group in self.replicated_groups() {
            let Some(engine) = self.groups.get_mut(&group) else {
                continue;
            };

            if engine.is_leader() {
                engine.pause_replication_to(now, node);
                if engine.members.has_responsive_majority() {
                    engine.unquiesce_if_busy(now, out)
                } else {
                    // The leader has lost its quorum. It needs ticks, so that check-quorum makes it
                    // step down.
                    engine.unquiesce(now, out)
                }

                let needs_reclassifying = std::mem::take(&mut engine.schedule.needs_reclassifying);
                if needs_reclassifying && engine.needs_ticks() {
                    self.ticking.insert(group);
                }
            } else if engine.is_led_by(node) || engine.awaits_vote_from(node) {
                leaderless.push(group);
            }
        }

        // The campaigns start last, because their timing depends on how many groups elect.
        let group_count = u32::try_from(leaderless.len()).unwrap_or(u32::MAX);
        for group in leaderless {
            self.with_engine(now, group, out, |engine, _| {
                engine.handle_leader_lost(now, node, group_count)
            });
        }
    }

    /// Wakes the quiesced followers of leaders on `node`. Each leader must then send a heartbeat,
    /// or an election follows.
    fn handle_suspected(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<ConsensusOutput>) {
        for group in self.replicated_groups() {
            let Some(engine) = self.groups.get(&group) else {
                continue;
            };

            if engine.is_quiesced() && !engine.is_leader() && engine.is_led_by(node) {
                self.with_engine(now, group, out, |engine, out| {
                    engine.unquiesce(now, out);
                    Ok(())
                });
            }
        }
    }

    /// Makes local leaders resume replication to `node`, and leaderless replicas skip terms.
    fn handle_reachable(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<ConsensusOutput>) {
        for group in self.replicated_groups() {
            let Some(engine) = self.groups.get(&group) else {
                continue;
            };
            if engine.members.ids_on_node(node).next().is_none() {
                continue;
            }

            if engine.is_leader() {
                self.with_engine(now, group, out, |engine, _| {
                    engine.resume_replication_to(node);
                    Ok(())
                });
            } else if engine.may_have_missed_an_election() {
                self.with_engine(now, group, out, |engine, _| {
                    engine.contradiction.suspect_restored_member();
                    Ok(())
                });
            }
        }
    }

    /// Makes all groups accept messages from the replicas on `node` again.
    fn end_refusals_of(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<ConsensusOutput>) {
        for (group, _) in Vec::from_iter(self.contradicted_groups()) {
            self.with_engine(now, group, out, |engine, _| {
                for id in engine.members.ids_on_node(node) {
                    engine.contradiction.end_refusal(id);
                }
                Ok(())
            });
        }
    }

    /// Runs `work` on a group's engine, after passing its buffered proposals to raft-rs. Every
    /// input except a proposal goes through here.
    fn with_engine(
        &mut self,
        now: Monotonic,
        group: impl Into<GroupTableKey>,
        out: &mut Vec<ConsensusOutput>,
        work: impl FnOnce(&mut GroupEngine, &mut Vec<ConsensusOutput>) -> Result<(), String>,
    ) {
        self.run_or_quarantine(now, group, out, |engine, out| {
            engine.step_proposals()?;
            work(engine, out)
        });
    }

    /// Runs `work` on a group's engine, and schedules the group for the next flush. If `work`
    /// fails, its outputs are discarded and only this group is quarantined. An unknown group is
    /// ignored.
    fn run_or_quarantine(
        &mut self,
        now: Monotonic,
        group: impl Into<GroupTableKey>,
        out: &mut Vec<ConsensusOutput>,
        work: impl FnOnce(&mut GroupEngine, &mut Vec<ConsensusOutput>) -> Result<(), String>,
    ) {
        let Some(slot) = self.groups.slot(group) else {
            return;
        };
        let Some((group, engine)) = self.groups.by_slot_mut(slot) else {
            return;
        };

        engine.members.is_disk_stuck = self.limits.is_disk_stuck;
        engine.commit_notice.policy = self.commit_policy;

        let output_count = out.len();
        if let Err(reason) = work(engine, out) {
            out.truncate(output_count);
            engine.unquiesce_followers(out);
            self.remove_group(group);
            out.push(ConsensusOutput::Quarantined { group, reason });
            return;
        }

        if engine.schedule.needs_restart {
            engine.schedule.needs_restart = false;
            if let Err(reason) = engine.restart(now, self.random.next_u64()) {
                self.remove_group(group);
                out.push(ConsensusOutput::Quarantined { group, reason });
                return;
            }
        }

        engine.finish_step(now, &mut self.random, out);

        if engine.schedule.needs_reclassifying {
            engine.schedule.needs_reclassifying = false;
            if engine.needs_ticks() {
                self.ticking.insert(group);
            } else {
                self.ticking.remove(&group);
            }
            if engine.members.is_sole_member() {
                self.replicated.remove(&group);
            } else {
                self.replicated.insert(group);
            }
        }

        if !engine.schedule.is_touched {
            engine.schedule.is_touched = true;
            self.touched.push(slot);
        }
    }
}
