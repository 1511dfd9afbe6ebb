//! Quiescence: idle groups stop ticking, so that idle partitions cost next to nothing.
//!
//! Once every member holds all entries, the leader's heartbeats request the followers to quiesce.
//! When all reachable members have done so, the leader quiesces too, and sends one heartbeat per
//! [`QUIESCED_HEARTBEAT_INTERVAL`]. Any event wakes the replica that it reaches, and that replica's
//! messages wake the others. Meanwhile the connections between nodes detect failures, which arrive
//! as [`ConsensusInput::Unreachable`](crate::ConsensusInput::Unreachable).
//!
//! A member whose version lacks quiescence never reports that it has quiesced, so it keeps getting
//! regular heartbeats.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use raft::INVALID_ID;
use raft::prelude::{Message, MessageType};

use crate::api::{ConsensusOutput, StateLoss};
use crate::engine::GroupEngine;
use crate::members::PeerTimeout;

/// The time between two heartbeats of a quiesced leader.
const QUIESCED_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a quiesced follower waits for a heartbeat before it wakes up.
const QUIESCED_FOLLOWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The time within which a live member of an active group responds. Older status reports don't
/// allow the leader to quiesce.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(500);
/// The step to which quiescence deadlines are rounded up, so that the timers of many groups fire
/// together.
const TIMER_GRANULARITY: Duration = Duration::from_millis(50);
/// The number of idle ticks after which a leader requests its followers to quiesce.
const IDLE_TICKS_MIN: u32 = 20;
/// The number of idle ticks before quiescing if a member is silent. It is higher because that
/// member may be about to return.
const IDLE_TICKS_MIN_IF_SILENT: u32 = 200;

/// The state by which an idle replica stops ticking and wakes up again.
#[derive(Default)]
pub(crate) struct Quiescence {
    /// The number of consecutive ticks for which this leader has been idle.
    idle_ticks: u32,
    /// The time at which a quiesced leader sends its next heartbeat, or a quiesced follower wakes
    /// up. `None` while the replica is awake.
    deadline: Option<Monotonic>,
    /// The time at which the replica last left quiescence.
    woken_at: Option<Monotonic>,
    /// Whether this replica never quiesces as leader, because it needs heartbeats to renew its
    /// lease.
    pub(crate) is_disabled: bool,
}

impl Quiescence {
    /// Returns when the quiescence timer fires, or `None` while the replica is awake.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.deadline
    }

    /// Enters or extends quiescence until `deadline`, rounded up to [`TIMER_GRANULARITY`].
    fn quiesce_until(&mut self, deadline: Monotonic) {
        let granularity_ns =
            u64::try_from(TIMER_GRANULARITY.as_nanos()).expect("the granularity fits in 64 bits");
        self.deadline = Some(Monotonic(deadline.0.next_multiple_of(granularity_ns)));
    }
}

impl GroupEngine {
    pub(crate) fn is_quiesced(&self) -> bool {
        self.quiescence.deadline.is_some()
    }

    /// Returns how much older than usual a member's last response may be because the group is
    /// quiesced or has just woken. Otherwise returns zero.
    pub(crate) fn quiescence_grace(&self, now: Monotonic) -> Duration {
        let has_just_woken =
            self.quiescence.woken_at.is_some_and(|time| now.since(time) <= RESPONSE_TIME_MAX);
        if self.is_quiesced() || has_just_woken {
            QUIESCED_HEARTBEAT_INTERVAL * 2
        } else {
            Duration::ZERO
        }
    }

    /// Returns the timeout `base`, together with the current allowance for quiescence.
    pub(crate) fn peer_timeout(&self, base: Duration, now: Monotonic) -> PeerTimeout {
        PeerTimeout { base, quiescence_grace: self.quiescence_grace(now) }
    }

    /// Makes a quiesced leader send its next heartbeat in the next turn. Returns false if this
    /// replica is not a quiesced leader.
    pub(crate) fn schedule_heartbeat_now(&mut self, now: Monotonic) -> bool {
        let is_quiesced_leader = self.is_quiesced() && self.is_leader();
        if is_quiesced_leader {
            self.quiescence.deadline = Some(now);
        }
        is_quiesced_leader
    }

    /// Counts an idle tick, and quiesces the leader once its reachable followers have quiesced.
    /// Called on each tick of a leader.
    pub(crate) fn quiesce_if_idle(&mut self, now: Monotonic) {
        self.quiescence.idle_ticks =
            if self.is_idle() { self.quiescence.idle_ticks.saturating_add(1) } else { 0 };

        if self.is_idle_long_enough()
            && self.others_are_quiesced()
            && self.others_responded_within(now, RESPONSE_TIME_MAX)
        {
            self.quiescence.quiesce_until(now + QUIESCED_HEARTBEAT_INTERVAL);
            self.schedule.needs_reclassifying = true;
        }
    }

    /// Returns whether this leader's heartbeats request its followers to quiesce.
    pub(crate) fn requests_quiesce(&self) -> bool {
        self.is_leader() && self.is_idle_long_enough()
    }

    /// Quiesces an idle follower if the leader's heartbeat has requested it, and otherwise wakes
    /// the replica.
    pub(crate) fn quiesce_if_requested(
        &mut self,
        now: Monotonic,
        is_requested: bool,
        out: &mut Vec<ConsensusOutput>,
    ) {
        if !is_requested || self.is_leader() || !self.is_idle() {
            return self.unquiesce(now, out);
        }

        if !self.is_quiesced() {
            self.schedule.needs_reclassifying = true;
        }
        self.quiescence.quiesce_until(now + QUIESCED_FOLLOWER_TIMEOUT);
    }

    /// Wakes a quiesced replica that is no longer idle, or a leader whose follower has woken.
    /// Called after each input.
    pub(crate) fn unquiesce_if_busy(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        if !self.is_quiesced() {
            return;
        }

        let has_awake_follower = self.is_leader() && !self.others_are_quiesced();
        if has_awake_follower || !self.is_idle() {
            self.unquiesce(now, out);
        }
    }

    /// Wakes a quiesced replica, so that it receives ticks again. A follower also wakes its leader.
    pub(crate) fn unquiesce(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        if !self.is_quiesced() {
            return;
        }

        self.quiescence.deadline = None;
        self.quiescence.idle_ticks = 0;
        self.quiescence.woken_at = Some(now);
        self.schedule.needs_reclassifying = true;
        self.raw_node.raft.election_elapsed = 0;
        if self.is_leader() {
            return;
        }

        // The leader must resume its heartbeats before this follower's election timeout expires. An
        // unsolicited response without the quiesced flag wakes it.
        self.send_status_to_leader(out);
    }

    /// Wakes the followers of this failed leader with a last heartbeat that doesn't request
    /// quiescence. They elect a new leader when no further heartbeat arrives.
    pub(crate) fn unquiesce_followers(&mut self, out: &mut Vec<ConsensusOutput>) {
        if !self.is_leader() {
            return;
        }

        self.quiescence.idle_ticks = 0;
        self.quiescence.deadline = None;

        let raft = &self.raw_node.raft;
        let mut heartbeats = Vec::new();
        for peer in self.members.others() {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgHeartbeat);
            message.from = raft.id;
            message.to = peer.member.id;
            message.term = raft.term;
            heartbeats.push(message);
        }
        self.send(heartbeats, out);
    }

    /// Sends a quiesced leader's periodic heartbeat. Wakes the replica instead if it is a follower,
    /// or if a member has stopped responding.
    pub(crate) fn handle_quiescence_timer(
        &mut self,
        now: Monotonic,
        out: &mut Vec<ConsensusOutput>,
    ) {
        if !self.is_leader() {
            return self.unquiesce(now, out);
        }
        if !self.others_responded_within(now, QUIESCED_HEARTBEAT_INTERVAL * 2) {
            return self.unquiesce(now, out);
        }

        self.start_heartbeat_round(now);
        self.members.update_caught_up_times(&self.raw_node, now);
        self.members.replicated_to_all = self.replicated_to_all();
        self.raw_node.ping();

        self.quiescence.quiesce_until(now + QUIESCED_HEARTBEAT_INTERVAL);
    }

    /// Returns whether this leader has been idle for enough ticks to quiesce.
    fn is_idle_long_enough(&self) -> bool {
        let has_silent_member = self.members.others().any(|peer| peer.is_silent);
        let ticks_min = if has_silent_member { IDLE_TICKS_MIN_IF_SILENT } else { IDLE_TICKS_MIN };
        self.quiescence.idle_ticks >= ticks_min
    }

    /// Returns whether every other member has quiesced or is marked as silent.
    fn others_are_quiesced(&self) -> bool {
        self.members.others().all(|peer| peer.is_silent || peer.status.is_quiesced)
    }

    /// Returns whether every other member has responded within `timeout` or is marked as silent.
    fn others_responded_within(&self, now: Monotonic, timeout: Duration) -> bool {
        self.members.others().all(|peer| peer.is_silent || now.since(peer.last_contact) <= timeout)
    }

    /// Returns whether the replica may quiesce: its log is durable and applied, and no election,
    /// reconfiguration or recovery is pending. The metadata group and groups with one member never
    /// quiesce.
    fn is_idle(&self) -> bool {
        if self.group == GroupId::METADATA || self.members.is_sole_member() {
            return false;
        }

        let raft = &self.raw_node.raft;
        let last_index = raft.raft_log.last_index();
        let is_fully_applied =
            raft.raft_log.committed == last_index && self.applied.0 == last_index;
        if !is_fully_applied || !self.is_flushed() {
            return false;
        }

        let awaits_election = raft.leader_id == INVALID_ID || self.election.is_pending();
        let is_recovering = self.recovery.state_loss != StateLoss::Nothing
            || self.recovery.pending_discard.is_some();
        if awaits_election || self.needs_reconfiguration || is_recovering {
            return false;
        }

        if !self.is_leader() {
            return true;
        }
        !self.members.has_healthier_successor(&self.raw_node) && self.is_idle_leader()
    }

    /// Returns whether a leader's further conditions for quiescence hold: it is ready, a majority
    /// responds, and each responding member has all entries and the commit index.
    fn is_idle_leader(&self) -> bool {
        let raft = &self.raw_node.raft;
        let is_ready = self.opening_index.is_none()
            && !self.has_refused_proposal
            && raft.lead_transferee.is_none();
        if self.quiescence.is_disabled || !is_ready {
            return false;
        }

        // Both counts start at 1, for the leader itself.
        let mut voter_count = 1;
        let mut responsive_count = 1;
        for peer in self.members.others().filter(|peer| peer.is_voter) {
            voter_count += 1;
            if !peer.is_silent {
                responsive_count += 1;
            }
        }
        if responsive_count * 2 <= voter_count {
            return false;
        }

        let log = &raft.raft_log;
        self.members.others().filter(|peer| !peer.is_silent).all(|peer| {
            let progress = raft.prs().get(peer.member.id);
            progress.is_some_and(|progress| progress.matched == log.last_index())
                && peer.commit_sent >= log.committed
                && peer.recovery.is_intact()
                && !peer.status.needs_snapshot
        })
    }
}
