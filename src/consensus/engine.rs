//! The engine of one Raft group: raft-rs, its store, and the state of our extensions.
//!
//! This file handles the inputs. `ready.rs` produces the outputs.

use bytes::Bytes;
use corelog_base::{GroupId, LogEntry, LogIndex, LogStart, Monotonic, RaftMember, Random, Term};
use raft::prelude::{ConfState, Config, Message, MessageType};
use raft::{RawNode, StateRole};

use crate::api::{ConsensusOutput, GroupSpec, RestoredRaftState, StateLoss};
use crate::catch_up::CatchUpReads;
use crate::commit_notice::CommitNotice;
use crate::configuration::Configuration;
use crate::contradiction::ContradictionGuard;
use crate::durability::DurableProgress;
use crate::election::ElectionState;
use crate::lost_state::LocalRecovery;
use crate::members::{CampaignOrder, GroupMembers};
use crate::message::PeerMessage;
use crate::observation::ElectionReason;
use crate::piggyback::{MemberFlags, MemberPiggyback, Piggyback};
use crate::proposals::ProposalBuffer;
use crate::quiesce::Quiescence;
use crate::reconfiguration::TargetConfiguration;
use crate::store::RaftStore;
use crate::validation::MessageVerdict;

/// The minimum election timeout in ticks. Each timeout is drawn from 10 to 19 ticks.
const ELECTION_TICKS: usize = 10;
/// The number of ticks between a leader's heartbeats.
pub(crate) const HEARTBEAT_TICKS: usize = 2;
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
    /// A random number below [`ELECTION_TICKS`].
    jitter: usize,
}

impl ElectionTimeout {
    /// A placeholder with an impossible term, so that a new engine draws its timeout at once.
    const NOT_DRAWN: Self = Self {
        drawn_for: LeadershipView {
            term: u64::MAX,
            leader_id: raft::INVALID_ID,
            role: StateRole::Follower,
        },
        jitter: 0,
    };

    /// Returns the timeout in ticks. In a group with an avoided member, that member's is 17 to 19,
    /// and the others' are 11 to 13. So it campaigns last, and no timeout is longer than usual.
    ///
    /// After only 10 ticks, a voter whose ticks come a little later would still hold the old
    /// leader's lease. It would ignore the request, and the retry would come after its own timeout.
    fn ticks(&self, order: CampaignOrder) -> usize {
        let narrowed = self.jitter * 3 / ELECTION_TICKS;
        match order {
            CampaignOrder::Random => ELECTION_TICKS + self.jitter,
            CampaignOrder::Early => ELECTION_TICKS + 1 + narrowed,
            CampaignOrder::Late => 2 * ELECTION_TICKS - 1 - narrowed,
        }
    }
}

/// The local replica of one Raft group: the raft-rs state machine, and our extensions to it.
pub(crate) struct GroupEngine {
    pub(crate) group: GroupId,
    pub(crate) members: GroupMembers,
    /// The index and data of the entry that holds the current configuration. `None` if the members
    /// have never changed.
    pub(crate) configuration_entry: Option<(LogIndex, Bytes)>,
    /// The members that the group should have, once the caller has set them.
    pub(crate) target: Option<TargetConfiguration>,
    /// Whether the configuration has yet to reach the target.
    pub(crate) needs_reconfiguration: bool,
    /// The time since which some new voters have caught up while others have not.
    pub(crate) stragglers_since: Option<Monotonic>,
    /// The new identity and minimum term of a forced reconfiguration that waits for a flush. See
    /// `force.rs`.
    pub(crate) pending_force: Option<(RaftMember, Term)>,
    /// The raft-rs state machine.
    pub(crate) raw_node: RawNode<RaftStore>,
    pub(crate) durable: DurableProgress,
    /// A number that distinguishes this start of the replica from earlier ones. It starts at
    /// random, and increases with each detected loss of state. See `lost_state.rs`.
    pub(crate) recovery_id: u64,
    /// The number of snapshots that this engine has accepted for installation.
    pub(crate) snapshots_accepted: u64,
    /// Whether a follower with an empty log gets a snapshot even though this log has all entries.
    /// Set by [`crate::ConsensusInput::PreferSnapshot`].
    pub(crate) prefers_snapshot: bool,
    /// The state that this replica has lost, and the progress of its recovery.
    pub(crate) recovery: LocalRecovery,
    pub(crate) contradiction: ContradictionGuard,
    pub(crate) election: ElectionState,
    /// The reason for the last campaign, or for one that started now.
    pub(crate) election_reason: ElectionReason,
    pub(crate) quiescence: Quiescence,
    /// The leadership that was last reported to the caller by [`ConsensusOutput::Leadership`].
    pub(crate) reported_leadership: Option<LeadershipView>,
    /// Whether this leader has refused a proposal. The caller then stops proposing, so the
    /// leadership is reported again once proposals can be accepted.
    pub(crate) has_refused_proposal: bool,
    /// The index that must be committed before this leader is ready. `None` once it is ready.
    pub(crate) opening_index: Option<LogIndex>,
    election_timeout: ElectionTimeout,
    /// The last committed entry that was delivered to the caller.
    pub(crate) applied: LogIndex,
    pub(crate) commit_notice: CommitNotice,
    pub(crate) catch_up_reads: CatchUpReads,
    pub(crate) proposals: ProposalBuffer,
    /// The proposed entries that have not been output yet, while the single-voter fast path is
    /// active. `None` while it is not. See `single_voter.rs`.
    pub(crate) fast_path: Option<Vec<LogEntry>>,
    pub(crate) schedule: GroupSchedule,
}

/// The flags and the timer by which [`crate::Consensus`] schedules work for one group.
#[derive(Default)]
pub(crate) struct GroupSchedule {
    /// Whether the group has had input since its outputs were last collected.
    pub(crate) is_touched: bool,
    /// The time at which the group's timer is set to fire.
    pub(crate) timer: Option<Monotonic>,
    /// Whether a new engine must replace this one, and continue with the same log.
    pub(crate) needs_restart: bool,
    /// Whether the group may have to enter or leave the sets of ticking and replicated groups. Set
    /// when its role, members, target or quiescence change.
    pub(crate) needs_reclassifying: bool,
}

impl GroupEngine {
    /// Creates the engine of a replica from its recovered state. `recovery_id` must differ from
    /// that of any earlier start.
    ///
    /// # Errors
    /// If the configuration or the recovered log is invalid.
    pub(crate) fn new(
        spec: &GroupSpec,
        restored: RestoredRaftState,
        recovery_id: u64,
    ) -> Result<Self, String> {
        let configuration_entry = restored.configuration_entry.clone();
        let configuration = match &configuration_entry {
            Some((_, data)) => Configuration::decode(data)?,
            None => Configuration {
                voters: spec.voters.clone(),
                learners: spec.learners.clone(),
                is_final: true,
                ..Configuration::default()
            },
        };
        let conf_state = configuration.to_conf_state();
        let members = GroupMembers::new(spec.replica_id, configuration)?;

        // Entries before the log start were applied before the start advanced past them.
        let last_deleted = LogIndex(restored.start.index.0.saturating_sub(1));
        let applied = restored.settled_index.max(last_deleted);
        let config = raft_config(spec, applied);

        let mut recovery = LocalRecovery::new(restored.state_loss, recovery_id);
        recovery.is_forked = restored.is_forked && restored.state_loss == StateLoss::Votes;
        let contradiction = ContradictionGuard::new(restored.may_be_outdated);

        let store = RaftStore::new(conf_state, restored)?;
        let durable = DurableProgress::new(store.last_entry().0, store.initial_hard_state());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw_node = RawNode::new(&config, store, &logger).map_err(|error| error.to_string())?;

        Ok(Self {
            group: spec.group,
            members,
            configuration_entry,
            target: None,
            needs_reconfiguration: false,
            stragglers_since: None,
            pending_force: None,
            raw_node,
            durable,
            recovery_id,
            snapshots_accepted: 0,
            prefers_snapshot: false,
            recovery,
            contradiction,
            election: ElectionState::default(),
            election_reason: ElectionReason::Start,
            quiescence: Quiescence::default(),
            reported_leadership: None,
            has_refused_proposal: false,
            opening_index: None,
            election_timeout: ElectionTimeout::NOT_DRAWN,
            applied,
            commit_notice: CommitNotice::default(),
            catch_up_reads: CatchUpReads::default(),
            proposals: ProposalBuffer::default(),
            fast_path: None,
            schedule: GroupSchedule::default(),
        })
    }

    /// Returns the current term, leader and local role.
    pub(crate) fn leadership(&self) -> LeadershipView {
        let raft = &self.raw_node.raft;
        LeadershipView { term: raft.term, leader_id: raft.leader_id, role: raft.state }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw_node.raft.state == StateRole::Leader
    }

    /// Reacts to any change of term, leader or role, and wakes a quiesced group that has work.
    /// Called after each input.
    pub(crate) fn finish_step(
        &mut self,
        now: Monotonic,
        random: &mut Random,
        out: &mut Vec<ConsensusOutput>,
    ) {
        if self.fast_path.is_some() {
            return;
        }

        let previous = self.election_timeout.drawn_for;
        self.skip_terms(previous.term, random);

        let current = self.leadership();
        if current != previous {
            self.schedule.needs_reclassifying = true;
            let jitter = random.below(ELECTION_TICKS as u64) as usize;
            self.election_timeout = ElectionTimeout { drawn_for: current, jitter };

            let has_known_leader =
                current.leader_id != raft::INVALID_ID || previous.role == StateRole::Leader;
            if !self.is_leader() && has_known_leader {
                self.election_reason = ElectionReason::Timeout;
            }

            let is_newly_elected =
                self.is_leader() && (previous.term, previous.role) != (current.term, current.role);
            if is_newly_elected {
                self.members.reset_for_new_leader(now, self.raw_node.raft.raft_log.committed);
                if self.may_have_lost_tail() {
                    out.push(ConsensusOutput::TailMayBeLost { group: self.group });
                }
                self.recover_as_leader(out);
            }
        }

        // raft-rs draws timeouts from its own generator. Override its draw, so that a seed replays.
        let ticks = self.election_timeout.ticks(self.members.campaign_order());
        self.raw_node.raft.set_randomized_election_timeout(ticks);

        self.unquiesce_if_busy(now, out);
    }

    /// Advances the group's timers by one tick, and runs a leader's periodic checks.
    pub(crate) fn tick(&mut self, now: Monotonic) {
        if self.is_leader() || self.may_campaign() {
            self.raw_node.tick();
        } else {
            // Count the tick without campaigning. Otherwise the lease of a lost leader would never
            // expire, and this replica would ignore vote requests.
            self.raw_node.raft.election_elapsed += 1;
        }

        self.start_heartbeat_round(now);
        if let Some(discard) = &mut self.recovery.pending_discard {
            let has_expired = discard.count_down();
            if has_expired {
                self.recovery.pending_discard = None;
            }
        }
        self.force_if_flushed();

        if self.is_leader() {
            self.members.update_caught_up_times(&self.raw_node, now);
            self.members.replicated_to_all = self.replicated_to_all();
            self.transfer_if_unfit(now);
            self.advance_reconfiguration(now);
            self.quiesce_if_idle(now);
        }
    }

    /// Makes a leader send its heartbeats in its next tick, even if they are due only later.
    pub(crate) fn bring_heartbeat_forward(&mut self) {
        // Only a tick advances the counter of raft-rs. It must not advance check-quorum too.
        while self.is_leader() && self.raw_node.raft.heartbeat_elapsed() + 1 < HEARTBEAT_TICKS {
            let election_elapsed = std::mem::take(&mut self.raw_node.raft.election_elapsed);
            self.raw_node.tick();
            self.raw_node.raft.election_elapsed = election_elapsed;
        }
    }

    /// Returns the highest log start from which all members can still catch up without a snapshot.
    /// A follower uses the index that its leader reported.
    pub(crate) fn log_start_max_for_all(&self) -> LogIndex {
        let replicated = if self.is_leader() {
            self.replicated_to_all()
        } else {
            self.members.replicated_to_all
        };
        replicated.min(self.applied).next()
    }

    /// Returns the highest log start that the local replica allows: all earlier entries are durable
    /// and applied.
    pub(crate) fn log_start_max(&self) -> LogIndex {
        self.durable.index.min(self.applied).next()
    }

    /// Returns the last entry that is durable on this leader and on all members that can catch up.
    pub(crate) fn replicated_to_all(&self) -> LogIndex {
        let others = self.members.replicated_to_others(&self.raw_node);
        // An entry that a majority has committed may not be on the leader's own disk yet.
        others.min(self.durable.index)
    }

    /// Returns the earliest deadline of the group's campaign, commit notice and quiescence timers.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        let deadlines =
            [self.election.deadline(), self.commit_notice.deadline(), self.quiescence.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Runs each of the group's timers whose deadline has passed.
    pub(crate) fn fire_timers(
        &mut self,
        now: Monotonic,
        out: &mut Vec<ConsensusOutput>,
    ) -> Result<(), String> {
        if self.election.deadline().is_some_and(|due| due <= now) {
            self.attempt_campaign(now)?;
        }
        if self.commit_notice.deadline().is_some_and(|due| due <= now) {
            self.send_commit_notices(now);
        }
        if self.quiescence.deadline().is_some_and(|due| due <= now) {
            self.handle_quiescence_timer(now, out);
        }
        Ok(())
    }

    /// Validates and handles a message from another replica.
    pub(crate) fn receive(
        &mut self,
        now: Monotonic,
        mut message: PeerMessage,
        out: &mut Vec<ConsensusOutput>,
    ) {
        let from = message.raft.from;
        let local_id = self.raw_node.raft.id;
        // Replica ids are fresh for every assignment. So a message for an earlier assignment of
        // this node does not concern this replica (raft-rs issue 571).
        if from == local_id || message.raft.to != local_id {
            return;
        }

        let is_admitted = self.admit_sender(&message);
        if !is_admitted || self.contradiction.refuses(from) {
            return;
        }

        self.abandon_forked_log(&message.raft, out);
        self.recovery.restrict_leader_message(&mut message);
        self.record_append_response(&message.raft);

        match self.validate(&message.raft) {
            MessageVerdict::Valid => {}
            MessageVerdict::Invalid => return,
            MessageVerdict::LostState(reason) => {
                return self.start_recovery(StateLoss::Votes, reason, out);
            }
            MessageVerdict::Contradiction(reason) => {
                return self.handle_contradiction(from, message.raft.term, reason, out);
            }
        }

        self.handle_valid_message(now, message, out);
    }

    /// Passes a validated message to raft-rs and to the extensions that its type concerns.
    fn handle_valid_message(
        &mut self,
        now: Monotonic,
        mut message: PeerMessage,
        out: &mut Vec<ConsensusOutput>,
    ) {
        let from = message.raft.from;
        let kind = message.raft.get_msg_type();
        let term = message.raft.term;
        let is_current_term = term == self.raw_node.raft.term;

        if is_current_term && let Some(peer) = self.members.get_mut(from) {
            peer.last_contact = now;
            peer.is_silent = false;
        }

        use MessageType::*;
        match kind {
            MsgAppendResponse | MsgHeartbeatResponse if self.is_leader() && is_current_term => {
                let is_heartbeat = kind == MsgHeartbeatResponse;
                let is_rejection = message.raft.reject;
                let index = message.raft.index;

                let is_for_raft = self.record_follower_status(&message);
                if is_for_raft {
                    self.step_follower_response(message.raft);
                }

                if is_heartbeat {
                    // A heartbeat response carries the follower's last index: see `send`.
                    self.check_snapshot_needed(now, from, Some(index), out);
                    self.restore_trust();
                    self.answer_commit_request(from);
                } else if is_rejection {
                    self.check_snapshot_needed(now, from, None, out);
                }
            }
            MsgTimeoutNow if is_current_term => self.handle_timeout_now(message.raft),
            MsgSnapshot => self.receive_snapshot(&message.raft, out),
            MsgRequestVoteResponse | MsgRequestPreVoteResponse if !message.raft.reject => {
                for vote in self.tally_vote(message) {
                    self.step_raft(vote);
                }
            }
            MsgRequestVote | MsgRequestPreVote => {
                self.recovery.waive_log_check(&mut message.raft);
                self.step_raft(message.raft);
                self.reschedule_after_vote(now, from);
                // A vote request shows that a member has lost contact with the leader.
                self.unquiesce(now, out);
            }
            // The piggyback of an earlier term's leader no longer applies.
            MsgHeartbeat if term < self.raw_node.raft.term => {
                self.step_raft(message.raft);
                self.discard_if_replicated(None, out);
                self.send_heartbeat_responses(out);
            }
            MsgHeartbeat => {
                let leader = message.leader_piggyback();
                self.members.replicated_to_all = leader.replicated_to_all;
                self.step_raft(message.raft);

                self.quiesce_if_requested(now, leader.requests_quiesce, out);
                self.discard_if_replicated(leader.replicated_without_receiver(), out);
                self.send_heartbeat_responses(out);
            }
            _ => self.step_raft(message.raft),
        }
    }

    /// Returns whether the sender of `message` is accepted. An unknown leader or candidate is
    /// accepted, and its node recorded for the response: it may be a member that the local log
    /// doesn't list yet.
    fn admit_sender(&mut self, message: &PeerMessage) -> bool {
        use MessageType::*;
        let from = message.raft.from;
        if self.members.get(from).is_some() {
            return true;
        }

        let is_request = matches!(
            message.raft.get_msg_type(),
            MsgAppend | MsgHeartbeat | MsgSnapshot | MsgRequestVote | MsgRequestPreVote
        );
        if !is_request || from == raft::INVALID_ID {
            return false;
        }
        let Some(node) = message.sender else {
            return false;
        };

        self.members.record_non_member(RaftMember { node, id: from });
        true
    }

    /// Passes a message to raft-rs, and ignores any error.
    pub(crate) fn step_raft(&mut self, message: Message) {
        debug_assert!(
            self.proposals.is_empty(),
            "no other input reaches raft-rs while proposals are buffered"
        );

        // The network may deliver a message that no longer applies. Raft retransmits as needed.
        drop(self.raw_node.step(message));
    }

    /// Sends the queued heartbeat responses at once. If they waited for a flush as append responses
    /// do, a slow disk would look like a dead member.
    fn send_heartbeat_responses(&mut self, out: &mut Vec<ConsensusOutput>) {
        let queue = &mut self.raw_node.raft.msgs;
        let responses = queue
            .extract_if(.., |message| message.get_msg_type() == MessageType::MsgHeartbeatResponse)
            .collect();
        self.send(responses, out);
    }

    /// Sends the leader a heartbeat response that no heartbeat has requested, to report this
    /// replica's status. Nothing is sent if no leader is known.
    pub(crate) fn send_status_to_leader(&mut self, out: &mut Vec<ConsensusOutput>) {
        let raft = &self.raw_node.raft;
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeatResponse);
        message.from = raft.id;
        message.to = raft.leader_id;
        message.term = raft.term;
        self.send(vec![message], out);
    }

    /// Advances the start of the log to `start`.
    ///
    /// # Errors
    /// If the log ends before the new start, or earlier entries have not been applied.
    pub(crate) fn compact(&mut self, start: LogStart) -> Result<(), String> {
        if start.index > self.applied.next() {
            // The engine of a corrupt log has none of its entries, so there is nothing to drop.
            if self.recovery.state_loss == StateLoss::Everything {
                return Ok(());
            }

            let applied = self.applied;
            return Err(format!("log start {} is beyond the applied index {applied}", start.index));
        }

        self.raw_node.mut_store().set_start(start)
    }

    /// Adds our own fields to raft-rs `messages`, and outputs them for sending. A message for an
    /// unknown replica is dropped.
    pub(crate) fn send(&mut self, messages: Vec<Message>, out: &mut Vec<ConsensusOutput>) {
        for mut message in messages {
            let log = &self.raw_node.raft.raft_log;
            let term_at = |index| log.term(index).unwrap_or(0);
            match message.get_msg_type() {
                // The term of the commit index lets a follower detect that it has lost entries.
                MessageType::MsgHeartbeat => {
                    message.commit_term = term_at(message.commit);
                    if message.commit_term == 0 {
                        message.commit = 0;
                    }
                    message.context = self.encode_heartbeat_round();
                }
                MessageType::MsgAppend => self.withhold_batches(&mut message),
                MessageType::MsgHeartbeatResponse => message.index = log.last_index(),
                MessageType::MsgAppendResponse if !message.reject => {
                    // No new commit may depend on a log that is about to be discarded.
                    if let Some(discard) = &self.recovery.pending_discard {
                        message.index = message.index.min(discard.last_index);
                    }
                    message.log_term = term_at(message.index);
                    if self.recovery.complete_if_caught_up(&message) {
                        out.push(ConsensusOutput::Recovered { group: self.group });
                    }
                }
                _ => {}
            }

            let Some(to) = self.members.locate(message.to).map(|to| to.node) else {
                continue;
            };
            let mut message = PeerMessage::new(self.group, message);
            self.add_piggyback(&mut message);

            // One flush often covers several appends. Send only the last acknowledgement.
            if let Some(ConsensusOutput::Send { message: last, .. }) = out.last()
                && message.supersedes(last)
            {
                out.pop();
            }
            out.push(ConsensusOutput::Send { to, message });
        }
    }

    /// Fills in the piggybacked fields of an outgoing message. They stay empty in a leader's
    /// message that is sent after the leader has stepped down.
    fn add_piggyback(&mut self, message: &mut PeerMessage) {
        let raft = &message.raft;
        match &mut message.piggyback {
            Piggyback::Member(member) => {
                let status = self.local_status();
                let loss = self.recovery.reported_loss();
                *member = MemberPiggyback { status, loss };
            }
            Piggyback::Leader(leader) if self.is_leader() => {
                let is_heartbeat = raft.get_msg_type() == MessageType::MsgHeartbeat;
                leader.requests_quiesce = is_heartbeat && self.requests_quiesce();
                leader.replicated_to_all = self.members.replicated_to_all;

                let last_index = LogIndex(self.raw_node.raft.raft_log.last_index());
                if is_heartbeat && self.members.is_corrupt(raft.to) {
                    leader.recover_through =
                        self.members.replicated_to_intact_quorum(&self.raw_node);
                }

                if let Some(peer) = self.members.get_mut(raft.to) {
                    peer.commit_sent = peer.commit_sent.max(raft.commit);
                    peer.recovery.confirm_loss(leader, last_index);
                }
            }
            Piggyback::Leader(_) => {}
        }
    }

    /// Returns the status flags that this replica reports to its leader.
    fn local_status(&self) -> MemberFlags {
        MemberFlags {
            accepts_snapshot: self.recovery.pending_install.is_none(),
            needs_snapshot: self.recovery.state_loss == StateLoss::Everything,
            is_corrupt: self.members.is_corrupt,
            is_quiesced: self.is_quiesced(),
            // A replica that has resigned has a failed disk, or is about to stop.
            is_disk_stuck: self.members.is_disk_stuck || self.election.has_resigned(),
            awaits_commits: self.awaits_commits(),
            ..MemberFlags::default()
        }
    }
}

/// Returns the raft-rs settings for a replica that has applied the log through `applied`.
fn raft_config(spec: &GroupSpec, applied: LogIndex) -> Config {
    Config {
        id: spec.replica_id,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied: applied.0,
        max_size_per_msg: u64::from(MESSAGE_BYTES_MAX),
        max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        // All nodes wait for metadata commits. For the others, see `commit_notice.rs`.
        skip_bcast_commit: spec.group != GroupId::METADATA,
        max_committed_size_per_ready: COMMITTED_BYTES_MAX,
        ..Config::default()
    }
}

impl Configuration {
    /// Converts the configuration to its raft-rs form.
    fn to_conf_state(&self) -> ConfState {
        let ids = |members: &[RaftMember]| members.iter().map(|member| member.id).collect();
        // In raft-rs, an outgoing voter becomes a learner only when joint consensus ends.
        let (demoted, learners): (Vec<RaftMember>, Vec<RaftMember>) =
            self.learners.iter().partition(|member| self.outgoing_voters.contains(member));

        ConfState {
            voters: ids(&self.voters),
            voters_outgoing: ids(&self.outgoing_voters),
            learners: ids(&learners),
            learners_next: ids(&demoted),
            ..ConfState::default()
        }
    }
}
