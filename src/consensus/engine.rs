//! The engine of one Raft group: raft-rs, its store, and the state of our extensions.
//!
//! This file handles the inputs. `ready.rs` produces the outputs.

use bytes::Bytes;
use corelog_base::{Entry, GroupId, LogIndex, LogStart, Member, Monotonic, Random, Term};
use raft::prelude::{ConfState, Config, Message, MessageType};
use raft::{RawNode, StateRole};

use crate::api::{Out, Restored, Spec, StateLoss};
use crate::catch_up::Fetches;
use crate::commit_notice::CommitNotice;
use crate::configuration::Configuration;
use crate::contradiction::Contradiction;
use crate::durability::Durable;
use crate::election::Election;
use crate::lost_state::LostState;
use crate::members::Members;
use crate::message::PeerMessage;
use crate::observation::ElectionReason;
use crate::piggyback::{FromMember, Piggyback, Status};
use crate::proposals::Proposals;
use crate::quiesce::Quiescence;
use crate::reconfiguration::TargetConfiguration;
use crate::store::Store;
use crate::validation::Verdict;

/// The minimum election timeout in ticks. Each timeout is drawn from 10 to 19 ticks.
const ELECTION_TICKS: usize = 10;
/// The number of ticks between a leader's heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// The size limit for the entries of one append to a follower.
const MESSAGE_BYTES_MAX: u32 = 1 << 20;
/// The size limit for the committed entries that are applied at a time.
const COMMITTED_BYTES_MAX: u64 = 4 << 20;
/// The most unacknowledged appends per follower.
const MESSAGES_IN_FLIGHT_MAX: usize = 64;

/// A replica's view of its group's leadership, kept to detect changes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct LeadershipView {
    pub(crate) term: u64,
    /// The replica id of the leader, or [`raft::INVALID_ID`] if none is known.
    pub(crate) leader_id: u64,
    /// The role of the local replica.
    pub(crate) role: StateRole,
}

/// A randomized election timeout, which is drawn again whenever the leadership changes.
struct ElectionTimeout {
    /// The leadership for which the timeout was drawn.
    drawn_for: LeadershipView,
    ticks: usize,
}

impl ElectionTimeout {
    /// A placeholder with an impossible term, so that a new engine draws its timeout at once.
    const NOT_DRAWN: Self = Self {
        drawn_for: LeadershipView {
            term: u64::MAX,
            leader_id: raft::INVALID_ID,
            role: StateRole::Follower,
        },
        ticks: ELECTION_TICKS,
    };
}

/// The local replica of one Raft group: the raft-rs state machine, and our extensions to it.
pub(crate) struct Engine/*>GroupEngine*/ {
    pub(crate) group: GroupId,
    pub(crate) members: Members,
    /// The index and data of the entry that holds the current configuration. `None` if the members
    /// have never changed.
    pub(crate) members_at/*>configuration_entry*/: Option<(LogIndex, Bytes)>,
    /// The members that the group should have, once the caller has set them.
    pub(crate) wish/*>target*/: Option<TargetConfiguration>,
    /// Whether the configuration has yet to reach the target.
    pub(crate) wants_change/*>needs_reconfiguration*/: bool,
    /// The time since which some new voters have caught up while others have not.
    pub(crate) late_since/*>stragglers_since*/: Option<Monotonic>,
    /// The new identity and minimum term of a forced reconfiguration that waits for a flush. See
    /// `force.rs`.
    pub(crate) forced/*>pending_force*/: Option<(Member, Term)>,
    /// The raft-rs state machine.
    pub(crate) node/*>raw_node*/: RawNode<Store>,
    pub(crate) durable: Durable,
    /// A number that distinguishes this start of the replica from earlier ones. It starts at
    /// random, and increases with each detected loss of state. See `lost_state.rs`.
    pub(crate) life/*>recovery_id*/: u64,
    /// The number of snapshots that this engine has accepted for installation.
    pub(crate) begun/*>snapshots_accepted*/: u64,
    /// Whether a follower with an empty log gets a snapshot even though this log has all entries.
    /// Set by [`crate::In::PreferSnapshot`].
    pub(crate) prefers_snapshot: bool,
    /// The state that this replica has lost, and the progress of its recovery.
    pub(crate) lost_state/*>recovery*/: LostState,
    pub(crate) contradiction: Contradiction,
    pub(crate) election: Election,
    /// The reason for the last campaign, or for one that started now.
    pub(crate) elected_for/*>election_reason*/: ElectionReason,
    pub(crate) quiescence: Quiescence,
    /// The leadership that was last reported to the caller by [`Out::Leadership`].
    pub(crate) said/*>reported_leadership*/: Option<LeadershipView>,
    /// Whether this leader has refused a proposal. The caller then stops proposing, so the
    /// leadership is reported again once proposals can be accepted.
    pub(crate) refused/*>has_refused_proposal*/: bool,
    /// The index that must be committed before this leader is ready. `None` once it is ready.
    pub(crate) opening/*>opening_index*/: Option<LogIndex>,
    timeout/*>election_timeout*/: ElectionTimeout,
    /// The last committed entry that was delivered to the caller.
    pub(crate) applied: LogIndex,
    pub(crate) commit_notice: CommitNotice,
    pub(crate) fetches/*>catch_up_reads*/: Fetches,
    pub(crate) proposals: Proposals,
    /// The proposed entries that have not been output yet, while the single-voter fast path is
    /// active. `None` while it is not. See `single_voter.rs`.
    pub(crate) alone/*>fast_path*/: Option<Vec<Entry>>,
    pub(crate) turn/*>schedule*/: Turn,
}

/// The flags and the timer by which [`crate::Consensus`] schedules work for one group.
#[derive(Default)]
pub(crate) struct Turn/*>GroupSchedule*/ {
    /// Whether the group has had input since its outputs were last collected.
    pub(crate) touched/*>is_touched*/: bool,
    /// The time at which the group's timer is set to fire.
    pub(crate) alarm/*>timer*/: Option<Monotonic>,
    /// Whether a new engine must replace this one, and continue with the same log.
    pub(crate) restarts/*>needs_restart*/: bool,
    /// Whether the group may have to enter or leave the sets of ticking and replicated groups. Set
    /// when its role, members, target or quiescence change.
    pub(crate) is_changed/*>needs_reclassifying*/: bool,
}

impl Engine {
    /// Creates the engine of a replica from its recovered state. `recovery_id` must differ from
    /// that of any earlier start.
    ///
    /// # Errors
    /// If the configuration or the recovered log is invalid.
    pub(crate) fn new(spec: &Spec, restored: Restored, recovery_id: u64) -> Result<Self, String> {
        let configuration_entry = restored.members.clone();
        let configuration = match &configuration_entry {
            Some((_, data)) => Configuration::decode(data)?,
            None => Configuration {
                voters: spec.voters.clone(),
                learners: spec.learners.clone(),
                is_final: true,
                ..Configuration::default()
            },
        };
        let conf_state = state(&configuration);
        let members = Members::new(spec.me, configuration)?;
        // Entries before the log start were applied before the start advanced past them.
        let last_deleted = LogIndex(restored.start.index.0.saturating_sub(1));
        let applied = restored.settled_index.max(last_deleted);
        let config = raft_config(spec, applied);
        let mut recovery = LostState::new(restored.forgot, recovery_id);
        recovery.is_forked = restored.is_forked && restored.forgot == StateLoss::Votes;
        let contradiction = Contradiction::new(restored.may_be_outdated);
        let store = Store::new(conf_state, restored)?;
        let durable = Durable::new(store.last().0, store.hard_state());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw_node = RawNode::new(&config, store, &logger).map_err(|error| error.to_string())?;
        Ok(Self {
            group: spec.group,
            members,
            members_at: configuration_entry,
            wish: None,
            wants_change: false,
            late_since: None,
            forced: None,
            node: raw_node,
            durable,
            life: recovery_id,
            begun: 0,
            prefers_snapshot: false,
            lost_state: recovery,
            contradiction,
            election: Election::default(),
            elected_for: ElectionReason::Start,
            quiescence: Quiescence::default(),
            said: None,
            refused: false,
            opening: None,
            timeout: ElectionTimeout::NOT_DRAWN,
            applied,
            commit_notice: CommitNotice::default(),
            fetches: Fetches::default(),
            proposals: Proposals::default(),
            alone: None,
            turn: Turn::default(),
        })
    }

    /// Returns the current term, leader and local role.
    pub(crate) fn said_now/*>leadership*/(&self) -> LeadershipView {
        let raft = &self.node.raft;
        LeadershipView {
            term: raft.term,
            leader_id: raft.leader_id,
            role: raft.state,
        }
    }

    pub(crate) fn leads/*>is_leader*/(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Reacts to any change of term, leader or role, and wakes a quiesced group that has work.
    /// Called after each input.
    pub(crate) fn note_role/*>finish_step*/(&mut self, now: Monotonic, random: &mut Random, out: &mut Vec<Out>) {
        if self.alone.is_some() {
            return;
        }
        self.skip_terms(random);
        let current = self.said_now();
        let previous = self.timeout.drawn_for;
        if current != previous {
            self.turn.is_changed = true;
            let jitter = random.below(ELECTION_TICKS as u64) as usize;
            self.timeout = ElectionTimeout {
                drawn_for: current,
                ticks: ELECTION_TICKS + jitter,
            };
            let has_known_leader =
                current.leader_id != raft::INVALID_ID || previous.role == StateRole::Leader;
            if !self.leads() && has_known_leader {
                self.elected_for = ElectionReason::Timeout;
            }
            if self.leads() && (previous.term, previous.role) != (current.term, current.role) {
                self.members.lead(now, self.node.raft.raft_log.committed);
                if self.is_shortened() {
                    out.push(Out::Shortened { group: self.group });
                }
                self.recover_as_leader(out);
            }
        }
        // raft-rs draws timeouts from its own generator. Override its draw, so that a seed replays.
        let ticks = self.timeout.ticks;
        self.node.raft.set_randomized_election_timeout(ticks);
        self.unquiesce_if_busy(now, out);
    }

    /// Advances the group's timers by one tick, and runs a leader's periodic checks.
    pub(crate) fn tick(&mut self, now: Monotonic) {
        if self.leads() || self.may_campaign() {
            self.node.tick();
        } else {
            // Count the tick without campaigning. Otherwise the lease of a lost leader would never
            // expire, and this replica would ignore vote requests.
            self.node.raft.election_elapsed += 1;
        }
        self.start_round(now);
        self.lost_state.discard.take_if(|discard| discard.is_over());
        self.force_if_flushed();
        if self.leads() {
            self.members.look(&self.node, now);
            self.members.held = self.held_by_all();
            self.leave_if_useless(now);
            self.change(now);
            self.quiesce_if_idle(now);
        }
    }

    /// Returns the highest log start from which all members can still catch up without a snapshot.
    /// A follower uses the index that its leader reported.
    pub(crate) fn compactable/*>log_start_max_for_all*/(&self) -> LogIndex {
        let replicated = if self.leads() {
            self.held_by_all()
        } else {
            self.members.held
        };
        replicated.min(self.applied).next()
    }

    /// Returns the highest log start that the local replica allows: all earlier entries are durable
    /// and applied.
    pub(crate) fn removable/*>log_start_max*/(&self) -> LogIndex {
        self.durable.index.min(self.applied).next()
    }

    /// Returns the last entry that is durable on this leader and on all members that can catch up.
    pub(crate) fn held_by_all/*>replicated_to_all*/(&self) -> LogIndex {
        let others = self.members.held_by_others(&self.node);
        // An entry that a majority has committed may not be on the leader's own disk yet.
        others.min(self.durable.index)
    }

    /// Returns the earliest deadline of the group's campaign, commit notice and quiescence timers.
    pub(crate) fn due/*>next_deadline*/(&self) -> Option<Monotonic> {
        let deadlines = [
            self.election.due(),
            self.commit_notice.due(),
            self.quiescence.due(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Runs each of the group's timers whose deadline has passed.
    pub(crate) fn wake/*>fire_timers*/(&mut self, now: Monotonic, out: &mut Vec<Out>) -> Result<(), String> {
        if self.election.due().is_some_and(|due| due <= now) {
            self.campaign_now(now)?;
        }
        if self.commit_notice.due().is_some_and(|due| due <= now) {
            self.send_commit_notice(now);
        }
        if self.quiescence.due().is_some_and(|due| due <= now) {
            self.beat(now, out);
        }
        Ok(())
    }

    /// Validates and handles a message from another replica.
    pub(crate) fn receive(&mut self, now: Monotonic, mut message: PeerMessage, out: &mut Vec<Out>) {
        let from = message.raft.from;
        let local_id = self.node.raft.id;
        // Replica ids are fresh for every assignment. So a message for an earlier assignment of
        // this node does not concern this replica (raft-rs issue 571).
        if from == local_id || message.raft.to != local_id || !self.is_known(&message) {
            return;
        }
        if self.contradiction.refuses(from) {
            return;
        }
        self.leave_fork(&message.raft, out);
        self.lost_state.restrain(&mut message);
        self.note_answer(&message.raft);
        match self.validate(&message.raft) {
            Verdict::Sound => {}
            Verdict::Senseless => return,
            Verdict::LostState(reason) => return self.note_lost_state(StateLoss::Votes, reason, out),
            Verdict::Contradiction(reason) => {
                return self.contradict(from, message.raft.term, reason, out);
            }
        }
        self.handle_valid_message(now, message, out);
    }

    /// Passes a validated message to raft-rs and to the extensions that its type concerns.
    fn handle_valid_message(&mut self, now: Monotonic, mut message: PeerMessage, out: &mut Vec<Out>) {
        let from = message.raft.from;
        let kind = message.raft.get_msg_type();
        let term = message.raft.term;
        let is_current_term = term == self.node.raft.term;
        if is_current_term && let Some(peer) = self.members.get_mut(from) {
            peer.heard = now;
            peer.is_silent = false;
        }
        use MessageType::*;
        match kind {
            MsgAppendResponse | MsgHeartbeatResponse if self.leads() && is_current_term => {
                let is_heartbeat = kind == MsgHeartbeatResponse;
                // A heartbeat response carries the follower's last index: see `send`.
                let last_index = is_heartbeat.then_some(message.raft.index);
                let is_rejection = message.raft.reject;
                if self.hear(&message) {
                    self.see_answer(*message.raft);
                }
                if is_heartbeat || is_rejection {
                    self.check_snapshot_needed(now, from, last_index, out);
                }
                if is_heartbeat {
                    self.trust();
                }
            }
            MsgTimeoutNow if is_current_term => self.take_over(*message.raft),
            MsgSnapshot => self.receive_snapshot(&message.raft, out),
            MsgRequestVoteResponse | MsgRequestPreVoteResponse if !message.raft.reject => {
                for vote in self.count(message) {
                    self.see(vote);
                }
            }
            MsgRequestVote | MsgRequestPreVote => {
                self.lost_state.waive_log(&mut message.raft);
                self.see(*message.raft);
                self.answered_candidate(now, from);
                // A vote request shows that a member has lost contact with the leader.
                self.unquiesce(now, out);
            }
            MsgHeartbeat => {
                let is_stale = term < self.node.raft.term;
                let leader = message.of_leader();
                if !is_stale {
                    self.members.held = leader.held;
                }
                self.see(*message.raft);
                if !is_stale {
                    self.quiesce_if_asked(now, leader.asks_to_quiesce, out);
                }
                self.discard_if_held(leader.held_without_receiver().filter(|_| !is_stale), out);
                self.answer_heartbeats(out);
            }
            _ => self.see(*message.raft),
        }
    }

    /// Returns whether the sender of `message` is accepted. An unknown leader or candidate is
    /// accepted, and its node recorded for the response: it may be a member that the local log
    /// doesn't list yet.
    fn is_known/*>admit_sender*/(&mut self, message: &PeerMessage) -> bool {
        use MessageType::*;
        let from = message.raft.from;
        if self.members.get(from).is_some() {
            return true;
        }
        let is_request = matches!(
            message.raft.get_msg_type(),
            MsgAppend | MsgHeartbeat | MsgSnapshot | MsgRequestVote | MsgRequestPreVote
        );
        match message.sender.filter(|_| is_request && from != 0) {
            Some(node) => self.members.meet(Member { node, id: from }),
            None => return false,
        }
        true
    }

    /// Passes a message to raft-rs, and ignores any error.
    pub(crate) fn see/*>step_raft*/(&mut self, message: Message) {
        // The network may deliver a message that no longer applies. Raft retransmits as needed.
        drop(self.node.step(message));
    }

    /// Sends the queued heartbeat responses at once. If they waited for a flush as append responses
    /// do, a slow disk would look like a dead member.
    fn answer_heartbeats/*>send_heartbeat_responses*/(&mut self, out: &mut Vec<Out>) {
        let is_response = |message: &mut Message| message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        let responses = self.node.raft.msgs.extract_if(.., is_response).collect();
        self.send(responses, out);
    }

    /// Advances the start of the log to `start`.
    ///
    /// # Errors
    /// If the log ends before the new start, or earlier entries have not been applied.
    pub(crate) fn compact(&mut self, start: LogStart) -> Result<(), String> {
        // The engine of a corrupt log has none of its entries, so there is nothing to drop.
        if self.lost_state.forgot == StateLoss::Everything && start.index > self.applied.next() {
            return Ok(());
        }
        if start.index > self.applied.next() {
            let applied = self.applied;
            return Err(format!("log start {} is beyond the applied index {applied}", start.index));
        }
        self.node.mut_store().set_start(start)
    }

    /// Adds our own fields to raft-rs `messages`, and outputs them for sending. A message for an
    /// unknown replica is dropped.
    pub(crate) fn send(&mut self, messages: Vec<Message>, out: &mut Vec<Out>) {
        for mut message in messages {
            let log = &self.node.raft.raft_log;
            let term_at = |index| log.term(index).unwrap_or(0);
            match message.get_msg_type() {
                // The term of the commit index lets a follower detect that it has lost entries.
                MessageType::MsgHeartbeat => {
                    message.commit_term = term_at(message.commit);
                    if message.commit_term == 0 {
                        message.commit = 0;
                    }
                    message.context = self.round_to_tell();
                }
                MessageType::MsgAppend => self.withhold_batches(&mut message),
                MessageType::MsgHeartbeatResponse => message.index = log.last_index(),
                MessageType::MsgAppendResponse if !message.reject => {
                    // No new commit may depend on a log that is about to be discarded.
                    if let Some(discard) = &self.lost_state.discard {
                        message.index = message.index.min(discard.last);
                    }
                    message.log_term = term_at(message.index);
                    if self.lost_state.recovers(&message) {
                        out.push(Out::Recovered { group: self.group });
                    }
                }
                _ => {}
            }
            let Some(to) = self.members.member(message.to).map(|to| to.node) else {
                continue;
            };
            let mut message = PeerMessage::new(self.group, message);
            self.add_piggyback(&mut message);
            // One flush often covers several appends. Send only the last acknowledgement.
            out.pop_if(
                |last| matches!(last, Out::Send { message: last, .. } if message.supersedes(last)),
            );
            out.push(Out::Send { to, message });
        }
    }

    /// Fills in the piggybacked fields of an outgoing message. They stay empty in a leader's
    /// message that is sent after the leader has stepped down.
    fn add_piggyback(&mut self, message: &mut PeerMessage) {
        let raft = &message.raft;
        match &mut message.piggyback {
            Piggyback::Member(member) => {
                let status = self.status();
                let loss = self.lost_state.loss();
                *member = FromMember { status, loss };
            }
            Piggyback::Leader(leader) if self.leads() => {
                let is_heartbeat = raft.get_msg_type() == MessageType::MsgHeartbeat;
                leader.asks_to_quiesce = is_heartbeat && self.asks_to_quiesce();
                leader.held = self.members.held;
                let last_index = LogIndex(self.node.raft.raft_log.last_index());
                if is_heartbeat && self.members.is_corrupt(raft.to) {
                    leader.recover_upto = self.members.held_by_sound_quorum(&self.node);
                }
                if let Some(peer) = self.members.get_mut(raft.to) {
                    peer.told = peer.told.max(raft.commit);
                    peer.lost_state.tell(leader, last_index);
                }
            }
            Piggyback::Leader(_) => {}
        }
    }

    /// Returns the status flags that this replica reports to its leader.
    fn status/*>local_status*/(&self) -> Status {
        Status {
            is_short: self.members.is_short,
            accepts_snapshot: self.lost_state.begins.is_none(),
            needs_snapshot: self.lost_state.forgot == StateLoss::Everything,
            is_corrupt: self.members.is_corrupt,
            is_quiesced: self.is_quiesced(),
            // A replica that has resigned has a failed disk, or is about to stop.
            is_stuck: self.members.is_stuck || self.election.has_given_up(),
            ..Status::default()
        }
    }
}

/// Returns the raft-rs settings for a replica that has applied the log through `applied`.
fn raft_config(spec: &Spec, applied: LogIndex) -> Config {
    Config {
        id: spec.me,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied: applied.0,
        max_size_per_msg: u64::from(MESSAGE_BYTES_MAX),
        max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        // All nodes wait for metadata commits. Other commits travel with the next append.
        skip_bcast_commit: spec.group != GroupId::METADATA,
        max_committed_size_per_ready: COMMITTED_BYTES_MAX,
        ..Config::default()
    }
}

/// Converts a configuration to its raft-rs form.
fn state/*>to_conf_state*/(configuration: &Configuration) -> ConfState {
    let ids = |members: &[Member]| members.iter().map(|member| member.id).collect();
    // In raft-rs, an outgoing voter becomes a learner only when joint consensus ends.
    let (demoted, learners): (Vec<Member>, Vec<Member>) = configuration
        .learners
        .iter()
        .partition(|member| configuration.before.contains(member));
    ConfState {
        voters: ids(&configuration.voters),
        voters_outgoing: ids(&configuration.before),
        learners: ids(&learners),
        learners_next: ids(&demoted),
        ..ConfState::default()
    }
}
