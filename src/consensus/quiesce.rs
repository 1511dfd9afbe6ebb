//! Quiescence: idle groups stop ticking, so that idle partitions cost next to nothing.
//!
//! Once every member holds everything, the leader's heartbeats ask them to quiesce. When all reachable
//! members have, the leader quiesces too: it sends one heartbeat every [`BEAT`]. Whatever happens to a group
//! wakes who sees it, and the messages that follow wake the others. Meanwhile connections show which
//! nodes are there: a lost one is said by [`In::Unreachable`](crate::In::Unreachable).
//!
//! A member that doesn't know of all this never says that it is quiesced, and gets its heartbeats.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use raft::INVALID_ID;
use raft::prelude::{Message, MessageType};

use crate::api::{Out, StateLoss};
use crate::engine::Engine;
use crate::members::Peer;

/// The time between two heartbeats of a leader that is quiesced.
const BEAT: Duration = Duration::from_secs(5);
/// A follower waits so long for one.
const PATIENCE: Duration = Duration::from_secs(15);
/// A member that has not answered for longer is not there, whatever it has said.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// Alarms of many groups go off together.
const ALARMS_EVERY: Duration = Duration::from_millis(50);
/// Nothing has happened for so many ticks,
const QUIET_TICKS: u32 = 20;
/// or for so many if a member is silent: it may be about to come.
const QUIET_TICKS_IF_SILENT: u32 = 200;

#[derive(Default)]
pub(crate) struct Quiescence {
    /// For so many ticks of this leader nothing has happened.
    quiet: u32,
    /// When it looks around. None while it is awake.
    due: Option<Monotonic>,
    /// When it was last woken.
    woken: Option<Monotonic>,
    /// Its leader answers for what it knows as long as a majority follows it, which heartbeats show.
    pub(crate) never: bool,
}

impl Quiescence {
    pub(crate) fn due(&self) -> Option<Monotonic> {
        self.due
    }

    fn until(&mut self, at: Monotonic) {
        let grid = u64::try_from(ALARMS_EVERY.as_nanos()).expect("it is short");
        self.due = Some(Monotonic(at.0.next_multiple_of(grid)));
    }
}

impl Engine {
    pub(crate) fn is_quiesced(&self) -> bool {
        self.quiescence.due.is_some()
    }

    /// How much later than usual this leader hears of its members: also just after it was woken.
    pub(crate) fn patience(&self, now: Monotonic) -> Duration {
        let woken = self.quiescence.woken;
        if self.is_quiesced() || woken.is_some_and(|at| now.since(at) <= ANSWER_MAX) {
            BEAT * 2
        } else {
            Duration::ZERO
        }
    }

    /// A leader that is quiesced asks its members at the next turn whether they follow it.
    pub(crate) fn probe_followers(&mut self, now: Monotonic) -> bool {
        let rests = self.is_quiesced() && self.leads();
        if rests {
            self.quiescence.due = Some(now);
        }
        rests
    }

    /// At each tick of a leader.
    pub(crate) fn quiesce_if_idle(&mut self, now: Monotonic) {
        self.quiescence.quiet = if self.is_idle() {
            self.quiescence.quiet.saturating_add(1)
        } else {
            0
        };
        if self.wants_to_quiesce()
            && self.others_are_quiesced()
            && self.hears_others(now, ANSWER_MAX)
        {
            self.quiescence.until(now + BEAT);
            self.turn.is_changed = true;
        }
    }

    /// Whether this leader's heartbeats ask its followers to quiesce.
    pub(crate) fn asks_to_quiesce(&self) -> bool {
        self.leads() && self.wants_to_quiesce()
    }

    /// A heartbeat of the leader was taken.
    pub(crate) fn quiesce_if_asked(&mut self, now: Monotonic, is_asked: bool, out: &mut Vec<Out>) {
        if !is_asked || self.leads() || !self.is_idle() {
            return self.unquiesce(now, out);
        }
        self.turn.is_changed |= !self.is_quiesced();
        self.quiescence.until(now + PATIENCE);
    }

    /// After each call: something may have happened.
    pub(crate) fn unquiesce_if_busy(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if self.is_quiesced() && !(self.is_idle() && (!self.leads() || self.others_are_quiesced()))
        {
            self.unquiesce(now, out);
        }
    }

    /// The clock goes on. A leader that is quiesced must say that it is there, before this replica misses it.
    pub(crate) fn unquiesce(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if self.quiescence.due.take().is_none() {
            return;
        }
        (self.quiescence.quiet, self.quiescence.woken) = (0, Some(now));
        self.turn.is_changed = true;
        self.node.raft.election_elapsed = 0;
        if self.leads() {
            return;
        }
        let raft = &self.node.raft;
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeatResponse);
        (message.from, message.to, message.term) = (raft.id, raft.leader_id, raft.term);
        self.send(vec![message], out);
    }

    /// This leader has failed. Its followers may be quiesced: by a heartbeat that doesn't ask for it, they wait for the
    /// next one, and then elect.
    pub(crate) fn unquiesce_followers(&mut self, out: &mut Vec<Out>) {
        if !self.leads() {
            return;
        }
        (self.quiescence.quiet, self.quiescence.due) = (0, None);
        let raft = &self.node.raft;
        let heartbeat = |peer: &Peer| {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgHeartbeat);
            (message.from, message.to, message.term) = (raft.id, peer.member.id, raft.term);
            message
        };
        let all = self.members.others().map(heartbeat).collect();
        self.send(all, out);
    }

    /// It is time to look around.
    pub(crate) fn beat(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if !self.leads() {
            return self.unquiesce(now, out);
        }
        if !self.hears_others(now, BEAT * 2) {
            return self.unquiesce(now, out);
        }
        self.start_round(now);
        self.members.look(&self.node, now);
        self.members.held = self.held_by_all();
        self.node.ping();
        self.quiescence.until(now + BEAT);
    }

    fn wants_to_quiesce(&self) -> bool {
        let is_silent = self.members.others().any(|peer| peer.is_silent);
        let ticks = if is_silent {
            QUIET_TICKS_IF_SILENT
        } else {
            QUIET_TICKS
        };
        self.quiescence.quiet >= ticks
    }

    fn others_are_quiesced(&self) -> bool {
        let mut others = self.members.others();
        others.all(|peer| peer.is_silent || peer.status.is_quiesced)
    }

    /// All whose nodes are there have answered within this time.
    fn hears_others(&self, now: Monotonic, time: Duration) -> bool {
        let mut others = self.members.others();
        others.all(|peer| peer.is_silent || now.since(peer.heard) <= time)
    }

    /// Nothing is under way, and as this replica sees it, nobody lacks anything.
    fn is_idle(&self) -> bool {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        let has_all = raft.raft_log.committed == last && self.applied.0 == last;
        self.group != GroupId::METADATA
            && has_all
            && self.is_flushed()
            && raft.leader_id != INVALID_ID
            && !self.members.is_lone()
            && !self.wants_change
            && !self.election.is_pending()
            && !(self.leads() && self.members.is_outdone(&self.node))
            && self.lost_state.forgot == StateLoss::Nothing
            && self.lost_state.discard.is_none()
            && (!self.leads() || self.is_idle_leader())
    }

    fn is_idle_leader(&self) -> bool {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        let holds_all = |peer: &Peer| {
            let progress = raft.prs().get(peer.member.id);
            progress.is_some_and(|progress| progress.matched == log.last_index())
                && peer.told >= log.committed
                && peer.lost_state.is_intact()
                && !peer.status.needs_snapshot
        };
        let is_ready = !self.quiescence.never
            && self.opening.is_none()
            && !self.refused
            && raft.lead_transferee.is_none();
        let voters = self.members.others().filter(|peer| peer.is_voter);
        let (there, all) = voters.fold((1, 1), |(there, all), peer| {
            (there + usize::from(!peer.is_silent), all + 1)
        });
        is_ready
            && there * 2 > all
            && self
                .members
                .others()
                .all(|peer| peer.is_silent || holds_all(peer))
    }
}
