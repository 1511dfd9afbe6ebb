//! All groups of one core.

use std::collections::BTreeSet;

use corelog_base::{
    GroupId, HardState, Key, LogIndex, Monotonic, NodeId, Random, Slot, Slots, Term,
};

use crate::api::{In, Limits, Out, Restored, Spec, StateLoss};
use crate::engine::Engine;
use crate::lost_state::report_lost_state;

/// The groups of one core.
pub struct Consensus {
    node: NodeId,
    limits: Limits,
    random: Random,
    pub(crate) groups: Slots<Box<Engine>>,
    /// Groups with more than one voter where something happens: they hear the clock.
    ticking: BTreeSet<GroupId>,
    /// Groups with other members, whether something happens there or not.
    pub(crate) shared: BTreeSet<GroupId>,
    /// Touched since the last flush, each once.
    touched: Vec<Slot>,
    /// When groups want to be woken. One that has changed its mind is found here once more.
    alarms: BTreeSet<(Monotonic, GroupId)>,
}

impl Consensus {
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

    /// From the next flush on.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Whether this node's disk has little room. Only a leader of a version before 0.2.0 acts on it: it keeps
    /// its log less long for members that are away.
    pub fn set_short(&mut self, is_short: bool) {
        self.limits.is_short = is_short;
    }

    /// As it was last said by [`In::Stuck`].
    pub fn is_stuck(&self) -> bool {
        self.limits.is_stuck
    }

    fn set_stuck(&mut self, now: Monotonic, is_stuck: bool, out: &mut Vec<Out>) {
        if std::mem::replace(&mut self.limits.is_stuck, is_stuck) == is_stuck {
            return;
        }
        for group in self.shared() {
            if self.groups.get(&group).is_some_and(|engine| engine.leads()) {
                self.call(now, group, out, |_, _| Ok(()));
            }
        }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// One input. What follows from it comes with the next `flush`, but for what cannot wait.
    pub fn step(&mut self, now: Monotonic, input: In, out: &mut Vec<Out>) {
        match input {
            In::Tick => self.tick(now, out),
            In::Peer(message) => self.call(now, message.group(), out, |engine, out| {
                engine.receive(now, message, out);
                Ok(())
            }),
            In::Create { spec, restored } => self.create(now, spec, restored, out),
            In::Remove { group } => self.forget(group),
            In::Campaign { group } => {
                self.call(now, group, out, |engine, _| engine.campaign(now));
            }
            In::TargetConfiguration { group, wish } => {
                self.call(now, group, out, |engine, _| engine.set_target(now, wish));
            }
            In::Force { group, me, term } => self.call(now, group, out, |engine, out| {
                engine.force_configuration(now, (me, term), out);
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

    /// Something of a log is gone, here or at another member.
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
            In::DiscardLog { group, why } => self.call(now, group, out, |engine, out| {
                engine.discard_log(now, why, out);
                Ok(())
            }),
            In::SendSnapshot {
                group,
                to,
                beginning,
            } => self.call(now, group, out, |engine, out| {
                engine.send_snapshot(to, &beginning, out);
                Ok(())
            }),
            _ => unreachable!("all other input is taken where it comes in"),
        }
    }

    fn tick(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        for group in self.ticking() {
            self.call(now, group, out, |engine, _| {
                engine.tick(now);
                Ok(())
            });
        }
    }

    /// When `flush` must be called, if nothing calls it before.
    pub fn due(&self) -> Option<Monotonic> {
        self.alarms.first().map(|(at, _)| *at)
    }

    /// The group's leader answers for what it knows: it must know all the time that it is followed.
    pub fn keep_awake(&mut self, group: GroupId) {
        if let Some(engine) = self.groups.get_mut(&group) {
            engine.quiescence.never = true;
        }
    }

    /// Takes what every touched group has ready.
    pub fn flush(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        self.wake(now, out);
        // The window of one group: what the core may keep is shared by those with followers.
        let sharing = self.shared.len().max(1) as u64;
        let share = self.limits.window_bytes_max / sharing;
        let window = share.min(self.limits.group_window_bytes_max);
        for slot in std::mem::take(&mut self.touched) {
            if self
                .groups
                .at(slot)
                .is_some_and(|(_, engine)| !engine.proposals.is_empty())
            {
                self.call(now, slot, out, |_, _| Ok(()));
            }
            while let Some((_, engine)) = self.groups.at(slot)
                && engine.has_ready()
            {
                self.call(now, slot, out, |engine, out| engine.ready(now, window, out));
            }
            let Some((group, engine)) = self.groups.at_mut(slot) else {
                continue;
            };
            engine.turn.touched = false;
            engine.note_commit(now);
            if let Some(due) = engine.due()
                && engine.turn.alarm.is_none_or(|set| due < set)
            {
                engine.turn.alarm = Some(due);
                self.alarms.insert((due, group));
            }
        }
    }

    fn wake(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        while let Some((at, group)) = self.alarms.first().copied().filter(|a| a.0 <= now) {
            self.alarms.remove(&(at, group));
            let engine = self.groups.get_mut(&group);
            if engine.is_some_and(|engine| engine.turn.alarm.take_if(|set| *set == at).is_some()) {
                self.call(now, group, out, |engine, out| engine.wake(now, out));
            }
        }
    }

    /// The log that [`Out::InstallSnapshot`] asked for is at hand, behind the entry at `index`, and is to take the old one's place:
    /// the group leaves the machine until it is created again. Gives what it has voted for by now, and what is
    /// forgotten.
    ///
    /// None if that log is of no use any more, because this one has gone on: the group stays as it
    /// is. `term` is that of the leader who has offered it.
    pub fn end(
        &mut self,
        group: GroupId,
        (term, index): (Term, LogIndex),
        term_before: Term,
    ) -> Option<(HardState, StateLoss)> {
        let engine = self.groups.get_mut(&group)?;
        if !engine.still_needs_snapshot((term, index), term_before) {
            return None;
        }
        let kept = engine.keeps(index.0);
        self.forget(group);
        Some(kept)
    }

    /// The number of the [`Out::InstallSnapshot`] whose log is awaited.
    pub fn begins(&self, group: GroupId) -> Option<u64> {
        let engine = self.groups.get(&group);
        engine.and_then(|engine| engine.lost_state.begins)
    }

    /// Nobody can give the log that this [`Out::InstallSnapshot`] asked for: another one may be offered.
    pub fn retry_snapshot(&mut self, group: GroupId, number: u64) {
        if let Some(engine) = self.groups.get_mut(&group) {
            engine.lost_state.begins.take_if(|begins| *begins == number);
        }
    }

    /// When this leader sent the last heartbeat that a quorum has answered, or a little earlier. None if there is none,
    /// or this replica does not lead. A quiesced leader sends a heartbeat at the next turn, for the caller's next try.
    pub fn followed_at(&mut self, group: GroupId, now: Monotonic) -> Option<Monotonic> {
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

    fn shared(&self) -> Vec<GroupId> {
        self.shared.iter().copied().collect()
    }

    fn ticking(&self) -> Vec<GroupId> {
        self.ticking.iter().copied().collect()
    }

    fn create(&mut self, now: Monotonic, spec: Spec, restored: Restored, out: &mut Vec<Out>) {
        let group = spec.group;
        assert!(
            !self.groups.contains_key(&group),
            "group {group} is created once: what it has voted for is not forgotten"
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

    fn forget(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.ticking.remove(&group);
        self.shared.remove(&group);
    }

    fn give_up(&mut self, now: Monotonic, group: GroupId, out: &mut Vec<Out>) {
        self.call(now, group, out, |engine, out| {
            engine.give_up(now, out);
            Ok(())
        });
    }

    /// A node is gone. Only the groups that it led are woken; leaders here note for themselves that
    /// its replicas do not answer.
    fn lose(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<Out>) {
        let mut led = Vec::new();
        for group in self.shared() {
            let Some(engine) = self.groups.get_mut(&group) else {
                continue;
            };
            if engine.leads() {
                engine.hold_back(now, node);
                if engine.members.may_decide() {
                    engine.unquiesce_if_busy(now, out)
                } else {
                    // It leads nobody any more, and the clock shows it.
                    engine.unquiesce(now, out)
                }
                if std::mem::take(&mut engine.turn.is_changed) && engine.needs_clock() {
                    self.ticking.insert(group);
                }
            } else if engine.is_led_by(node) || engine.asks_for_vote_of(node) {
                led.push(group);
            }
        }
        let count = u32::try_from(led.len()).unwrap_or(u32::MAX);
        for group in led {
            self.call(now, group, out, |engine, _| {
                engine.lose_leader(now, node, count)
            });
        }
    }

    /// Leaders on that node that are quiesced are to say whether they are there.
    fn ask(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<Out>) {
        for group in self.shared() {
            let engine = self.groups.get(&group);
            if engine.is_some_and(|e| e.is_quiesced() && !e.leads() && e.is_led_by(node)) {
                self.call(now, group, out, |engine, out| {
                    engine.unquiesce(now, out);
                    Ok(())
                });
            }
        }
    }

    fn find(&mut self, now: Monotonic, node: NodeId, out: &mut Vec<Out>) {
        for group in self.shared() {
            let engine = self.groups.get(&group);
            if engine.is_some_and(|e| e.leads() && e.members.on(node).next().is_some()) {
                self.call(now, group, out, |engine, _| {
                    engine.resume(node);
                    Ok(())
                });
            }
        }
    }

    /// Any call but a proposal: the engine gets the proposals that wait first.
    fn call(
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

    /// If the work fails, what it did is discarded and the group is quarantined; the others go on.
    fn enter(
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
        let before = out.len();
        if let Err(reason) = work(engine, out) {
            out.truncate(before);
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
                self.ticking.insert(group)
            } else {
                self.ticking.remove(&group)
            };
            if engine.members.is_lone() {
                self.shared.remove(&group)
            } else {
                self.shared.insert(group)
            };
        }
        if !std::mem::replace(&mut engine.turn.touched, true) {
            self.touched.push(slot);
        }
    }
}
