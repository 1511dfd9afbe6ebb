//! Quiescence: idle groups stop ticking, so that idle partitions cost next to nothing.
//!
//! Once every member holds all entries, the leader's heartbeats request the followers to quiesce.
//! When all reachable members have done so, the leader quiesces too, and sends one heartbeat per
//! [`BEAT`]. Any event wakes the replica that it reaches, and that replica's messages wake the
//! others. Meanwhile the connections between nodes detect failures, which arrive as
//! [`In::Unreachable`](crate::In::Unreachable).
//!
//! A member whose version lacks quiescence never reports that it has quiesced, so it keeps getting
//! regular heartbeats.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use raft::INVALID_ID;
use raft::prelude::{Message, MessageType};

use crate::api::{Out, StateLoss};
use crate::engine::Engine;
use crate::members::{Peer, PeerTimeout};

/// The time between two heartbeats of a quiesced leader.
const BEAT/*>QUIESCED_HEARTBEAT_INTERVAL*/: Duration = Duration::from_secs(5);
/// How long a quiesced follower waits for a heartbeat before it wakes up.
const PATIENCE/*>QUIESCED_FOLLOWER_TIMEOUT*/: Duration = Duration::from_secs(15);
/// The time within which a live member of an active group responds. Older status reports don't
/// allow the leader to quiesce.
const ANSWER_MAX/*>RESPONSE_TIME_MAX*/: Duration = Duration::from_millis(500);
/// The step to which quiescence deadlines are rounded up, so that the timers of many groups fire
/// together.
const ALARMS_EVERY/*>TIMER_GRANULARITY*/: Duration = Duration::from_millis(50);
/// The number of idle ticks after which a leader requests its followers to quiesce.
const QUIET_TICKS/*>IDLE_TICKS_MIN*/: u32 = 20;
/// The number of idle ticks before quiescing if a member is silent. It is higher because that
/// member may be about to return.
const QUIET_TICKS_IF_SILENT/*>IDLE_TICKS_MIN_IF_SILENT*/: u32 = 200;

/// The state by which an idle replica stops ticking and wakes up again.
#[derive(Default)]
pub(crate) struct Quiescence {
    /// The number of consecutive ticks for which this leader has been idle.
    quiet/*>idle_ticks*/: u32,
    /// The time at which a quiesced leader sends its next heartbeat, or a quiesced follower wakes
    /// up. `None` while the replica is awake.
    due/*>deadline*/: Option<Monotonic>,
    /// The time at which the replica last left quiescence.
    woken/*>woken_at*/: Option<Monotonic>,
    /// Whether this replica never quiesces as leader, because it needs heartbeats to renew its
    /// lease.
    pub(crate) never/*>is_disabled*/: bool,
}

impl Quiescence {
    /// Returns when the quiescence timer fires, or `None` while the replica is awake.
    pub(crate) fn due/*>deadline*/(&self) -> Option<Monotonic> {
        self.due
    }

    /// Enters or extends quiescence until `deadline`, rounded up to [`ALARMS_EVERY`].
    fn until/*>quiesce_until*/(&mut self, deadline: Monotonic) {
        let granularity_ns = u64::try_from(ALARMS_EVERY.as_nanos()).expect("the granularity fits in 64 bits");
        self.due = Some(Monotonic(deadline.0.next_multiple_of(granularity_ns)));
    }
}

impl Engine {
    pub(crate) fn is_quiesced(&self) -> bool {
        self.quiescence.due.is_some()
    }

    /// Returns how much older than usual a member's last response may be because the group is
    /// quiesced or has just woken. Otherwise returns zero.
    pub(crate) fn patience/*>quiescence_grace*/(&self, now: Monotonic) -> Duration {
        let woken_at = self.quiescence.woken;
        if self.is_quiesced() || woken_at.is_some_and(|time| now.since(time) <= ANSWER_MAX) {
            BEAT * 2
        } else {
            Duration::ZERO
        }
    }

    /// Returns the timeout `base`, together with the current allowance for quiescence.
    pub(crate) fn peer_timeout(&self, base: Duration, now: Monotonic) -> PeerTimeout {
        PeerTimeout {
            base,
            quiescence_grace: self.patience(now),
        }
    }

    /// Makes a quiesced leader send its next heartbeat in the next turn. Returns false if this
    /// replica is not a quiesced leader.
    pub(crate) fn probe_followers/*>schedule_heartbeat_now*/(&mut self, now: Monotonic) -> bool {
        let is_quiesced_leader = self.is_quiesced() && self.leads();
        if is_quiesced_leader {
            self.quiescence.due = Some(now);
        }
        is_quiesced_leader
    }

    /// Counts an idle tick, and quiesces the leader once its reachable followers have quiesced.
    /// Called on each tick of a leader.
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

    /// Returns whether this leader's heartbeats request its followers to quiesce.
    pub(crate) fn asks_to_quiesce/*>requests_quiesce*/(&self) -> bool {
        self.leads() && self.wants_to_quiesce()
    }

    /// Quiesces an idle follower if the leader's heartbeat has requested it, and otherwise wakes
    /// the replica.
    pub(crate) fn quiesce_if_asked/*>quiesce_if_requested*/(&mut self, now: Monotonic, is_requested: bool, out: &mut Vec<Out>) {
        if !is_requested || self.leads() || !self.is_idle() {
            return self.unquiesce(now, out);
        }
        self.turn.is_changed |= !self.is_quiesced();
        self.quiescence.until(now + PATIENCE);
    }

    /// Wakes a quiesced replica that is no longer idle, or a leader whose follower has woken.
    /// Called after each input.
    pub(crate) fn unquiesce_if_busy(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if self.is_quiesced() && !(self.is_idle() && (!self.leads() || self.others_are_quiesced()))
        {
            self.unquiesce(now, out);
        }
    }

    /// Wakes a quiesced replica, so that it receives ticks again. A follower also wakes its leader.
    pub(crate) fn unquiesce(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if self.quiescence.due.take().is_none() {
            return;
        }
        self.quiescence.quiet = 0;
        self.quiescence.woken = Some(now);
        self.turn.is_changed = true;
        self.node.raft.election_elapsed = 0;
        if self.leads() {
            return;
        }
        // The leader must resume its heartbeats before this follower's election timeout expires. An
        // unsolicited response without the quiesced flag wakes it.
        let raft = &self.node.raft;
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeatResponse);
        message.from = raft.id;
        message.to = raft.leader_id;
        message.term = raft.term;
        self.send(vec![message], out);
    }

    /// Wakes the followers of this failed leader with a last heartbeat that doesn't request
    /// quiescence. They elect a new leader when no further heartbeat arrives.
    pub(crate) fn unquiesce_followers(&mut self, out: &mut Vec<Out>) {
        if !self.leads() {
            return;
        }
        self.quiescence.quiet = 0;
        self.quiescence.due = None;
        let raft = &self.node.raft;
        let heartbeat = |peer: &Peer| {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgHeartbeat);
            message.from = raft.id;
            message.to = peer.member.id;
            message.term = raft.term;
            message
        };
        let heartbeats = self.members.others().map(heartbeat).collect();
        self.send(heartbeats, out);
    }

    /// Sends a quiesced leader's periodic heartbeat. Wakes the replica instead if it is a follower,
    /// or if a member has stopped responding.
    pub(crate) fn beat/*>handle_quiescence_timer*/(&mut self, now: Monotonic, out: &mut Vec<Out>) {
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

    /// Returns whether this leader has been idle for enough ticks to quiesce.
    fn wants_to_quiesce/*>is_idle_long_enough*/(&self) -> bool {
        let has_silent_member = self.members.others().any(|peer| peer.is_silent);
        let ticks_min = if has_silent_member {
            QUIET_TICKS_IF_SILENT
        } else {
            QUIET_TICKS
        };
        self.quiescence.quiet >= ticks_min
    }

    /// Returns whether every other member has quiesced or is marked as silent.
    fn others_are_quiesced(&self) -> bool {
        let mut others = self.members.others();
        others.all(|peer| peer.is_silent || peer.status.is_quiesced)
    }

    /// Returns whether every other member has responded within `timeout` or is marked as silent.
    fn hears_others/*>others_responded_within*/(&self, now: Monotonic, timeout: Duration) -> bool {
        let mut others = self.members.others();
        others.all(|peer| peer.is_silent || now.since(peer.heard) <= timeout)
    }

    /// Returns whether the replica may quiesce: its log is durable and applied, and no election,
    /// reconfiguration or recovery is pending. The metadata group and groups with one member never
    /// quiesce.
    fn is_idle(&self) -> bool {
        let raft = &self.node.raft;
        let last_index = raft.raft_log.last_index();
        let is_fully_applied = raft.raft_log.committed == last_index && self.applied.0 == last_index;
        self.group != GroupId::METADATA
            && is_fully_applied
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

    /// Returns whether a leader's further conditions for quiescence hold: it is ready, a majority
    /// responds, and each responding member has all entries and the commit index.
    fn is_idle_leader(&self) -> bool {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        let is_up_to_date = |peer: &Peer| {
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
        // Both counts start at 1, for the leader itself.
        let (responsive, total) = voters.fold((1, 1), |(responsive, total), peer| {
            (responsive + usize::from(!peer.is_silent), total + 1)
        });
        is_ready
            && responsive * 2 > total
            && self
                .members
                .others()
                .all(|peer| peer.is_silent || is_up_to_date(peer))
    }
}
