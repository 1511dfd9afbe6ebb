//! The state machine that routes inputs to the Raft groups of one core, and collects their outputs.

use std::collections::BTreeSet;

use corelog_base::{
    GroupId, HardState, Key, LogIndex, Monotonic, NodeId, Random, Slot, Slots, Term,
};

use crate::api::{In, Limits, Out, Restored, Spec, StateLoss};
use crate::engine::Engine;
use crate::lost_state::report_lost_state;

/// All Raft groups of one core, as a state machine without I/O.
///
/// Pass inputs to [`Consensus::step`], then collect the outputs with [`Consensus::flush`].
pub struct Consensus {
    /// The id of the local node.
    node: NodeId,
    limits: Limits,
    /// The seeded source of election timeouts, skipped terms and recovery ids.
    random: Random,
    /// The engine of each group that has a replica on this core.
    pub(crate) groups: Slots<Box<Engine>>,
    /// The groups that receive ticks. Quiesced groups and leaders without other members need none.
    ticking: BTreeSet<GroupId>,
    /// The groups that have other members, whether quiesced or not.
    pub(crate) shared/*>replicated*/: BTreeSet<GroupId>,
    /// The groups that have had input since the last flush, without duplicates.
    touched: Vec<Slot>,
    /// The deadlines of the groups' timers. A group whose deadline has moved also has a stale item
    /// here, which is skipped.
    alarms/*>timers*/: BTreeSet<(Monotonic, GroupId)>,
}

impl Consensus {
    /// Creates a state machine without groups for a core of `node`. `seed` determines all its
    /// random choices.
    pub fn new(seed: u64, node: NodeId) -> Self {
        Self {
            node,
            limits: Limits::default(),
            random: Random::new(seed),
            groups: Slots::default(),
            ticking: BTreeSet::new(),
            shared: BTreeSet::new(),
            touched: Vec::new(),
            alarms: BTreeSet::new(),
        }
    }

    /// Replaces the limits, with effect from the next flush.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Sets whether this node reports little free disk space to its leaders. Only a leader older
    /// than 0.2.0 acts on it, by retaining less of its log for unreachable members.
    pub fn set_short/*>set_low_on_space*/(&mut self, is_low_on_space: bool) {
        self.limits.is_short = is_low_on_space;
    }

    /// Returns whether the disk accepts no writes, as last reported by [`In::Stuck`].
    pub fn is_stuck/*>is_disk_stuck*/(&self) -> bool {
        self.limits.is_stuck
    }

    /// Records whether the disk accepts no writes, and passes a change on to the local leaders.
    fn set_stuck/*>set_disk_stuck*/(&mut self, now: Monotonic, is_stuck: bool, out: &mut Vec<Out>) {
        if std::mem::replace(&mut self.limits.is_stuck, is_stuck) == is_stuck {
            return;
        }
        for group in self.shared() {
            if self.groups.get(&group).is_some_and(|engine| engine.leads()) {
                // The empty call copies the flag to the engine, and wakes it if it should transfer
                // its leadership.
                self.call(now, group, out, |_, _| Ok(()));
            }
        }
    }

    /// Returns the id of the local node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Handles one input. Urgent outputs are added to `out` at once, and the rest by the next
    /// [`Consensus::flush`].
    pub fn step(&mut self, now: Monotonic, input: In, out: &mut Vec<Out>) {
        match input {
            In::Tick => self.tick(now, out),
            In::Peer(message) => self.call(now, message.group(), out, |engine, out| {
                engine.receive(now, message, out);
                Ok(())
            }),
            In::Create { spec, restored } => self.create(now, spec, restored, out),
            In::Remove { group } => self.forget(group),
            In::Campaign { .. }
            | In::TargetConfiguration { .. }
            | In::Force { .. }
            | In::Transfer { .. }
            | In::GiveUp { .. }
            | In::GiveUpAll => self.step_control(now, input, out),
            In::Stuck(is_stuck) => self.set_stuck(now, is_stuck, out),
            In::Unreachable { node } => self.lose(now, node, out),
            In::Reachable { node } => self.find(now, node, out),
            In::Doubted { node } => self.ask(now, node, out),
            In::Propose {
                group,
                kind,
                base_offset,
                data,
            } => self.enter(now, group, out, |engine, out| {
                if !engine.propose(kind, base_offset, data)? {
                    out.push(Out::Refused { group, base_offset });
                }
                Ok(())
            }),
            In::Persisted { group, index, term } => self.call(now, group, out, |engine, out| {
                engine.persisted(term, index, out);
                Ok(())
            }),
            In::HardStatePersisted { group, hard_state } => {
                self.call(now, group, out, |engine, out| {
                    engine.state_persisted(hard_state, out);
                    Ok(())
                });
            }
            In::Fetched {
                group,
                from,
                entries,
            } => self.call(now, group, out, |engine, _| {
                engine.fetched(from, entries);
                Ok(())
            }),
            In::Compact { .. }
            | In::Corrupt { .. }
            | In::DiscardLog { .. }
            | In::PreferSnapshot { .. }
            | In::SendSnapshot { .. } => self.step_repair(now, input, out),
        }
    }

    /// Handles the inputs that change a group's leader or members.
    fn step_control(&mut self, now: Monotonic, input: In, out: &mut Vec<Out>) {
        match input {
            In::Campaign { group } => {
                self.call(now, group, out, |engine, _| engine.campaign(now));
            }
            In::TargetConfiguration { group, wish: target } => {
                self.call(now, group, out, |engine, _| engine.set_target(now, target));
            }
            In::Force { group, me: survivor, term } => self.call(now, group, out, |engine, out| {
                engine.force_configuration(now, survivor, term, out);
                Ok(())
            }),
            In::Transfer { group, to } => self.call(now, group, out, |engine, _| {
                engine.transfer(to);
                Ok(())
            }),
            In::GiveUp { group } => self.give_up(now, group, out),
            In::GiveUpAll => {
                for group in self.shared() {
                    self.give_up(now, group, out);
                }
            }
            _ => unreachable!("`step` handles all other inputs"),
        }
    }

    /// Handles the inputs about deleted or corrupt entries, and about snapshots.
    fn step_repair(&mut self, now: Monotonic, input: In, out: &mut Vec<Out>) {
        match input {
            In::Corrupt { group, is_corrupt } => self.call(now, group, out, |engine, out| {
                engine.members.is_corrupt = is_corrupt;
                engine.unquiesce(now, out);
                Ok(())
            }),
            In::PreferSnapshot { group } => self.call(now, group, out, |engine, _| {
                engine.prefers_snapshot = true;
                Ok(())
            }),
            In::Compact { group, start } => {
                self.call(now, group, out, |engine, _| engine.compact(start));
            }
            In::DiscardLog { group, why: reason } => self.call(now, group, out, |engine, out| {
                engine.discard_log(now, reason, out);
                Ok(())
            }),
            In::SendSnapshot {
                group,
                to,
                beginning: snapshot,
            } => self.call(now, group, out, |engine, out| {
                engine.send_snapshot(to, &snapshot, out);
                Ok(())
            }),
            _ => unreachable!("`step` handles all other inputs"),
        }
    }

    /// Advances each group that needs ticks by one tick.
    fn tick(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        for group in self.ticking() {
            self.call(now, group, out, |engine, _| {
                engine.tick(now);
                Ok(())
            });
        }
    }

    /// Returns the latest time for the next call of [`Consensus::flush`], or `None` if no timer is
    /// set.
    pub fn due/*>next_deadline*/(&self) -> Option<Monotonic> {
        self.alarms.first().map(|(deadline, _)| *deadline)
    }

    /// Keeps the group from quiescing while this replica leads. A leader that serves requests from
    /// memory needs frequent heartbeats to renew its lease.
    pub fn keep_awake(&mut self, group: GroupId) {
        if let Some(engine) = self.groups.get_mut(&group) {
            engine.quiescence.never = true;
        }
    }

    /// Fires expired timers, and collects the outputs of every group that has had input. This does
    /// not flush the disk.
    pub fn flush(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        self.wake(now, out);
        // The groups with followers share the core's memory for entries equally.
        let group_count = self.shared.len().max(1) as u64;
        let share = self.limits.window_bytes_max / group_count;
        let window_bytes_max = share.min(self.limits.group_window_bytes_max);
        for slot in std::mem::take(&mut self.touched) {
            if self
                .groups
                .at(slot)
                .is_some_and(|(_, engine)| !engine.proposals.is_empty())
            {
                // The empty call passes the buffered proposals to raft-rs.
                self.call(now, slot, out, |_, _| Ok(()));
            }
            while let Some((_, engine)) = self.groups.at(slot)
                && engine.has_ready()
            {
                self.call(now, slot, out, |engine, out| engine.ready(now, window_bytes_max, out));
            }
            let Some((group, engine)) = self.groups.at_mut(slot) else {
                continue;
            };
            engine.turn.touched = false;
            engine.note_commit(now);
            if let Some(due) = engine.due()
                && engine.turn.alarm.is_none_or(|scheduled| due < scheduled)
            {
                engine.turn.alarm = Some(due);
                self.alarms.insert((due, group));
            }
        }
    }

    /// Runs the timers whose deadlines have passed.
    fn wake/*>fire_timers*/(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        while let Some((deadline, group)) = self.alarms.first().copied().filter(|timer| timer.0 <= now) {
            self.alarms.remove(&(deadline, group));
            let engine = self.groups.get_mut(&group);
            // Skip a stale deadline that the group has since replaced.
            if engine.is_some_and(|engine| engine.turn.alarm.take_if(|scheduled| *scheduled == deadline).is_some()) {
                self.call(now, group, out, |engine, out| engine.wake(now, out));
            }
        }
    }

    /// Removes a group so that the log prepared for an [`Out::InstallSnapshot`] can replace its old
    /// one. Returns the hard state and the loss with which to create the group again.
    ///
    /// The snapshot came from the leader of `leader_term`, and ends with the entry of `last_term`
    /// at `last_index`. Returns `None` and keeps the group if the local log has advanced so that
    /// the snapshot is obsolete.
    pub fn end/*>stop_for_snapshot*/(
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
        let retained = engine.keeps(last_index.0);
        self.forget(group);
        Some(retained)
    }

    /// Returns the id of the group's [`Out::InstallSnapshot`] that is in progress, if any.
    pub fn begins/*>pending_snapshot_install*/(&self, group: GroupId) -> Option<u64> {
        let engine = self.groups.get(&group);
        engine.and_then(|engine| engine.lost_state.begins)
    }

    /// Abandons the [`Out::InstallSnapshot`] with this id, so that the replica accepts another
    /// snapshot.
    pub fn retry_snapshot(&mut self, group: GroupId, install_id: u64) {
        if let Some(engine) = self.groups.get_mut(&group) {
            engine.lost_state.begins.take_if(|pending| *pending == install_id);
        }
    }

    /// Returns when this leader sent the last heartbeat that a quorum has acknowledged, or a
    /// slightly earlier time. Returns `None` if there is none, or if this replica does not lead.
    ///
    /// A quiesced leader sends a heartbeat in the next turn, for the caller's next attempt.
    pub fn followed_at/*>lease_start*/(&mut self, group: GroupId, now: Monotonic) -> Option<Monotonic> {
        let engine = self
            .groups
            .get_mut(&group)
            .filter(|engine| engine.leads())?;
        if engine.probe_followers(now) {
            engine.turn.alarm = Some(now);
            self.alarms.insert((now, group));
        }
        engine.followed_at(now)
    }

    /// Returns a copy of the ids of the groups with other members, so that a loop can change the
    /// set.
    fn shared/*>replicated_groups*/(&self) -> Vec<GroupId> {
        self.shared.iter().copied().collect()
    }

    /// Returns a copy of the ids of the groups that need ticks, so that a loop can change the set.
    fn ticking/*>ticking_groups*/(&self) -> Vec<GroupId> {
        self.ticking.iter().copied().collect()
    }

    /// Starts the engine of a group, or quarantines the group if its recovered state is invalid.
    fn create/*>create_group*/(&mut self, now: Monotonic, spec: Spec, restored: Restored, out: &mut Vec<Out>) {
        let group = spec.group;
        assert!(
            !self.groups.contains_key(&group),
            "group {group} already exists: creating it again would lose its vote"
        );
        match Engine::new(&spec, restored, self.random.next_u64()) {
            Ok(mut engine) => {
                engine.note_role(now, &mut self.random, out);
                if engine.needs_clock() {
                    self.ticking.insert(group);
                    report_lost_state(group, engine.lost_state.forgot, out);
                }
                if !engine.members.is_lone() {
                    self.shared.insert(group);
                }
                engine.turn.touched = true;
                let slot = self.groups.insert(group, Box::new(engine));
                self.touched.push(slot);
            }
            Err(reason) => out.push(Out::Quarantined { group, reason }),
        }
    }

    fn forget/*>remove_group*/(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.ticking.remove(&group);
        self.shared.remove(&group);
    }

    /// Makes the local replica of `group` transfer its leadership and stop campaigning.
    fn give_up/*>resign*/(&mut self, now: Monotonic, group: GroupId, out: &mut Vec<Out>) {
        self.call(now, group, out, |engine, out| {
            engine.give_up(now, out);
            Ok(())
        });
    }

    /// Starts elections in the groups that `node` led, and makes local leaders pause replication to
    /// it.
    fn lose/*>handle_unreachable*/(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<Out>) {
        let mut leaderless = Vec::new();
        for group in self.shared() {
            let Some(engine) = self.groups.get_mut(&group) else {
                continue;
            };
            if engine.leads() {
                engine.hold_back(now, node);
                if engine.members.may_decide() {
                    engine.unquiesce_if_busy(now, out)
                } else {
                    // The leader has lost its quorum. It needs ticks, so that check-quorum makes it
                    // step down.
                    engine.unquiesce(now, out)
                }
                if std::mem::take(&mut engine.turn.is_changed) && engine.needs_clock() {
                    self.ticking.insert(group);
                }
            } else if engine.is_led_by(node) || engine.asks_for_vote_of(node) {
                leaderless.push(group);
            }
        }
        let count = u32::try_from(leaderless.len()).unwrap_or(u32::MAX);
        for group in leaderless {
            self.call(now, group, out, |engine, _| {
                engine.lose_leader(now, node, count)
            });
        }
    }

    /// Wakes the quiesced followers of leaders on `node`. Each leader must then send a heartbeat,
    /// or an election follows.
    fn ask/*>handle_suspected*/(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<Out>) {
        for group in self.shared() {
            let engine = self.groups.get(&group);
            if engine.is_some_and(|engine| engine.is_quiesced() && !engine.leads() && engine.is_led_by(node)) {
                self.call(now, group, out, |engine, out| {
                    engine.unquiesce(now, out);
                    Ok(())
                });
            }
        }
    }

    /// Makes local leaders resume replication to `node`.
    fn find/*>handle_reachable*/(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<Out>) {
        for group in self.shared() {
            let engine = self.groups.get(&group);
            if engine.is_some_and(|engine| engine.leads() && engine.members.on(node).next().is_some()) {
                self.call(now, group, out, |engine, _| {
                    engine.resume(node);
                    Ok(())
                });
            }
        }
    }

    /// Runs `work` on a group's engine, after passing its buffered proposals to raft-rs. Every
    /// input except a proposal goes through here.
    fn call/*>with_engine*/(
        &mut self,
        now: Monotonic,
        group: impl Into<Key>,
        out: &mut Vec<Out>,
        work: impl FnOnce(&mut Engine, &mut Vec<Out>) -> Result<(), String>,
    ) {
        self.enter(now, group, out, |engine, out| {
            engine.step_proposals()?;
            work(engine, out)
        });
    }

    /// Runs `work` on a group's engine, and schedules the group for the next flush. If `work`
    /// fails, its outputs are discarded and only this group is quarantined. An unknown group is
    /// ignored.
    fn enter/*>run_or_quarantine*/(
        &mut self,
        now: Monotonic,
        group: impl Into<Key>,
        out: &mut Vec<Out>,
        work: impl FnOnce(&mut Engine, &mut Vec<Out>) -> Result<(), String>,
    ) {
        let Some(slot) = self.groups.slot(group) else {
            return;
        };
        let Some((group, engine)) = self.groups.at_mut(slot) else {
            return;
        };
        engine.members.is_short = self.limits.is_short;
        engine.members.is_stuck = self.limits.is_stuck;
        let output_count = out.len();
        if let Err(reason) = work(engine, out) {
            out.truncate(output_count);
            engine.unquiesce_followers(out);
            self.forget(group);
            out.push(Out::Quarantined { group, reason });
            return;
        }
        if std::mem::take(&mut engine.turn.restarts)
            && let Err(reason) = engine.restart(now, self.random.next_u64())
        {
            self.forget(group);
            out.push(Out::Quarantined { group, reason });
            return;
        }
        engine.note_role(now, &mut self.random, out);
        if std::mem::take(&mut engine.turn.is_changed) {
            if engine.needs_clock() {
                self.ticking.insert(group);
            } else {
                self.ticking.remove(&group);
            }
            if engine.members.is_lone() {
                self.shared.remove(&group);
            } else {
                self.shared.insert(group);
            }
        }
        if !std::mem::replace(&mut engine.turn.touched, true) {
            self.touched.push(slot);
        }
    }
}
