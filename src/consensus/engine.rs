//! One group's engine: raft-rs, its store, and what is known beside them. What it does with each
//! input is here; what it has ready is taken in `ready.rs`.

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

/// Ticks without a heartbeat until a follower campaigns: 10 to 19 of them.
const ELECTION_TICKS: usize = 10;
const HEARTBEAT_TICKS: usize = 2;
/// Of one message to a follower.
const MESSAGE_BYTES_MAX: u32 = 1 << 20;
/// Of what is applied at a time.
const COMMITTED_BYTES_MAX: u64 = 4 << 20;
const MESSAGES_IN_FLIGHT_MAX: usize = 64;

/// What was last said of the leadership: term, leader, role.
pub(crate) type Said = (u64, u64, StateRole);

pub(crate) struct Engine {
    pub(crate) group: GroupId,
    pub(crate) members: Members,
    /// The entry that says so: its index and its data. None if they have never changed.
    pub(crate) members_at: Option<(LogIndex, Bytes)>,
    /// What they shall be.
    pub(crate) wish: Option<TargetConfiguration>,
    /// They are not that yet.
    pub(crate) wants_change: bool,
    /// Since then some new voters have caught up, and others have not.
    pub(crate) late_since: Option<Monotonic>,
    /// The only member that this replica becomes, in this term at least: see `force.rs`.
    pub(crate) forced: Option<(Member, Term)>,
    pub(crate) node: RawNode<Store>,
    pub(crate) durable: Durable,
    /// A number that no earlier life of this replica had.
    pub(crate) life: u64,
    /// How many snapshots it has accepted.
    pub(crate) begun: u64,
    /// See [`crate::In::PreferSnapshot`].
    pub(crate) prefers_snapshot: bool,
    pub(crate) lost_state: LostState,
    pub(crate) contradiction: Contradiction,
    pub(crate) election: Election,
    /// Why it has campaigned, or why it would if it did now.
    pub(crate) elected_for: ElectionReason,
    pub(crate) quiescence: Quiescence,
    pub(crate) said: Option<Said>,
    /// A proposal was refused although this replica leads: the leadership is said again once
    /// proposals are taken, because whoever proposed has given up on it.
    pub(crate) refused: bool,
    /// Up to here must be committed before this leadership is ready; None once it is.
    pub(crate) opening: Option<LogIndex>,
    /// The key for which the election timeout was drawn, and the draw.
    timeout: (Said, usize),
    pub(crate) applied: LogIndex,
    pub(crate) commit_notice: CommitNotice,
    pub(crate) fetches: Fetches,
    pub(crate) proposals: Proposals,
    /// What was proposed and not taken yet, of a single voter: see `single_voter.rs`.
    pub(crate) alone: Option<Vec<Entry>>,
    pub(crate) turn: Turn,
}

/// What the machine notes of a group between its turns.
#[derive(Default)]
pub(crate) struct Turn {
    /// Since what it has ready was last taken.
    pub(crate) touched: bool,
    /// When it is to be woken.
    pub(crate) alarm: Option<Monotonic>,
    /// Its log is to go on with a new engine.
    pub(crate) restarts: bool,
    /// Its members, or what they shall be, are others.
    pub(crate) is_changed: bool,
}

impl Engine {
    /// `life` is a number that no earlier life of this replica had.
    pub(crate) fn new(spec: &Spec, restored: Restored, life: u64) -> Result<Self, String> {
        let members_at = restored.members.clone();
        let configuration = match &members_at {
            Some((_, data)) => Configuration::decode(data)?,
            None => Configuration {
                voters: spec.voters.clone(),
                learners: spec.learners.clone(),
                is_final: true,
                ..Configuration::default()
            },
        };
        let conf = state(&configuration);
        let members = Members::new(spec.me, configuration)?;
        // What lies before the log's start was applied before the start moved there.
        let gone = LogIndex(restored.start.index.0.saturating_sub(1));
        let applied = restored.settled_index.max(gone);
        let config = Config {
            id: spec.me,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: applied.0,
            max_size_per_msg: u64::from(MESSAGE_BYTES_MAX),
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            // Everybody waits for metadata; other commits go along with what comes next.
            skip_bcast_commit: spec.group != GroupId::METADATA,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            ..Config::default()
        };
        let mut lost_state = LostState::new(restored.forgot, life);
        lost_state.is_forked = restored.is_forked && restored.forgot == StateLoss::Votes;
        let contradiction = Contradiction::new(restored.may_be_outdated);
        let store = Store::new(conf, restored)?;
        let durable = Durable::new(store.last().0, store.hard_state());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, store, &logger).map_err(|e| e.to_string())?;
        Ok(Self {
            group: spec.group,
            members,
            members_at,
            wish: None,
            wants_change: false,
            late_since: None,
            forced: None,
            node,
            durable,
            life,
            begun: 0,
            prefers_snapshot: false,
            lost_state,
            contradiction,
            election: Election::default(),
            elected_for: ElectionReason::Start,
            quiescence: Quiescence::default(),
            said: None,
            refused: false,
            opening: None,
            timeout: ((u64::MAX, 0, StateRole::Follower), ELECTION_TICKS),
            applied,
            commit_notice: CommitNotice::default(),
            fetches: Fetches::default(),
            proposals: Proposals::default(),
            alone: None,
            turn: Turn::default(),
        })
    }

    pub(crate) fn said_now(&self) -> Said {
        let raft = &self.node.raft;
        (raft.term, raft.leader_id, raft.state)
    }

    pub(crate) fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// After each call: notes a new role, and sets the election timeout. The engine draws timeouts
    /// from a generator of its own: ours replaces the draw.
    pub(crate) fn note_role(&mut self, now: Monotonic, random: &mut Random, out: &mut Vec<Out>) {
        if self.alone.is_some() {
            return;
        }
        self.skip_terms(random);
        let role = self.said_now();
        if role != self.timeout.0 {
            self.turn.is_changed = true;
            let spread = random.below(ELECTION_TICKS as u64) as usize;
            let before = std::mem::replace(&mut self.timeout, (role, ELECTION_TICKS + spread)).0;
            if !self.leads() && (role.1 != raft::INVALID_ID || before.2 == StateRole::Leader) {
                self.elected_for = ElectionReason::Timeout;
            }
            if self.leads() && (before.0, before.2) != (role.0, role.2) {
                self.members.lead(now, self.node.raft.raft_log.committed);
                if self.is_shortened() {
                    out.push(Out::Shortened { group: self.group });
                }
                self.recover_as_leader(out);
            }
        }
        let ticks = self.timeout.1;
        self.node.raft.set_randomized_election_timeout(ticks);
        self.unquiesce_if_busy(now, out);
    }

    pub(crate) fn tick(&mut self, now: Monotonic) {
        if self.leads() || self.may_campaign() {
            self.node.tick();
        } else {
            // The clock goes on: a leader that is gone is not waited for.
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

    /// The last index at which the log may start so that all members can catch up. A follower goes by what its leader says.
    pub(crate) fn compactable(&self) -> LogIndex {
        let held = if self.leads() {
            self.held_by_all()
        } else {
            self.members.held
        };
        held.min(self.applied).next()
    }

    /// The last index at which the log may start for this replica's own sake.
    pub(crate) fn removable(&self) -> LogIndex {
        self.durable.index.min(self.applied).next()
    }

    /// What a majority has committed may still be on its way to this leader's own disk.
    pub(crate) fn held_by_all(&self) -> LogIndex {
        let others = self.members.held_by_others(&self.node);
        others.min(self.durable.index)
    }

    /// When it wants to be woken.
    pub(crate) fn due(&self) -> Option<Monotonic> {
        let all = [
            self.election.due(),
            self.commit_notice.due(),
            self.quiescence.due(),
        ];
        all.into_iter().flatten().min()
    }

    pub(crate) fn wake(&mut self, now: Monotonic, out: &mut Vec<Out>) -> Result<(), String> {
        if self.election.due().is_some_and(|at| at <= now) {
            self.campaign_now(now)?;
        }
        if self.commit_notice.due().is_some_and(|at| at <= now) {
            self.send_commit_notice(now);
        }
        if self.quiescence.due().is_some_and(|at| at <= now) {
            self.beat(now, out);
        }
        Ok(())
    }

    /// A message for an earlier assignment of this broker says nothing about this replica: an id is fresh for
    /// every assignment (raft-rs issue 571). A leader or a candidate may be a member that this replica does
    /// not know of yet.
    pub(crate) fn receive(&mut self, now: Monotonic, mut message: PeerMessage, out: &mut Vec<Out>) {
        let from = message.raft.from;
        let me = self.node.raft.id;
        if from == me || message.raft.to != me || !self.is_known(&message) {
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
            Verdict::LostState(why) => return self.note_lost_state(StateLoss::Votes, why, out),
            Verdict::Contradiction(why) => {
                return self.contradict((from, message.raft.term), why, out);
            }
        }
        let kind = message.raft.get_msg_type();
        let term = message.raft.term;
        let is_present = term == self.node.raft.term;
        if is_present && let Some(peer) = self.members.get_mut(from) {
            (peer.heard, peer.is_silent) = (now, false);
        }
        use MessageType::*;
        match kind {
            MsgAppendResponse | MsgHeartbeatResponse if self.leads() && is_present => {
                let is_heartbeat = kind == MsgHeartbeatResponse;
                let last = is_heartbeat.then_some(message.raft.index);
                let is_refusal = message.raft.reject;
                if self.hear(&message) {
                    self.see_answer(*message.raft);
                }
                if is_heartbeat || is_refusal {
                    self.check_snapshot_needed(now, (from, last), out);
                }
                if is_heartbeat {
                    self.trust();
                }
            }
            MsgTimeoutNow if is_present => self.take_over(*message.raft),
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
                // Somebody hears no leader.
                self.unquiesce(now, out);
            }
            MsgHeartbeat => {
                let is_late = term < self.node.raft.term;
                let leader = message.of_leader();
                if !is_late {
                    self.members.held = leader.held;
                }
                self.see(*message.raft);
                if !is_late {
                    self.quiesce_if_asked(now, leader.asks_to_quiesce, out);
                }
                self.discard_if_held(leader.held_without_receiver().filter(|_| !is_late), out);
                self.answer_heartbeats(out);
            }
            _ => self.see(*message.raft),
        }
    }

    fn is_known(&mut self, message: &PeerMessage) -> bool {
        use MessageType::*;
        let from = message.raft.from;
        if self.members.get(from).is_some() {
            return true;
        }
        let is_asked = matches!(
            message.raft.get_msg_type(),
            MsgAppend | MsgHeartbeat | MsgSnapshot | MsgRequestVote | MsgRequestPreVote
        );
        match message.sender.filter(|_| is_asked && from != 0) {
            Some(node) => self.members.meet(Member { node, id: from }),
            None => return false,
        }
        true
    }

    pub(crate) fn see(&mut self, message: Message) {
        // A message that makes no sense now is the network's doing: Raft sends again.
        drop(self.node.step(message));
    }

    /// To say that it is there, a follower needs no disk. Answers to appends wait for theirs, and a
    /// slow flush would look like a dead member.
    fn answer_heartbeats(&mut self, out: &mut Vec<Out>) {
        let is_answer = |m: &mut Message| m.get_msg_type() == MessageType::MsgHeartbeatResponse;
        let answers = self.node.raft.msgs.extract_if(.., is_answer).collect();
        self.send(answers, out);
    }

    /// # Errors
    /// If the log does not reach to the new start, or what lies before it was not applied.
    pub(crate) fn compact(&mut self, start: LogStart) -> Result<(), String> {
        // The engine of a corrupt log knows none of its entries.
        if self.lost_state.forgot == StateLoss::Everything && start.index > self.applied.next() {
            return Ok(());
        }
        if start.index > self.applied.next() {
            let applied = self.applied;
            return Err(format!("a log start at {}, after {applied}", start.index));
        }
        self.node.mut_store().set_start(start)
    }

    pub(crate) fn send(&mut self, messages: Vec<Message>, out: &mut Vec<Out>) {
        for mut message in messages {
            let log = &self.node.raft.raft_log;
            let known = |index| log.term(index).unwrap_or(0);
            match message.get_msg_type() {
                // A follower that has lost something finds it out by the term.
                MessageType::MsgHeartbeat => {
                    message.commit_term = known(message.commit);
                    if message.commit_term == 0 {
                        message.commit = 0;
                    }
                    message.context = self.round_to_tell();
                }
                MessageType::MsgAppend => self.withhold_batches(&mut message),
                MessageType::MsgHeartbeatResponse => message.index = log.last_index(),
                MessageType::MsgAppendResponse if !message.reject => {
                    if let Some(discard) = &self.lost_state.discard {
                        message.index = message.index.min(discard.last);
                    }
                    message.log_term = known(message.index);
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
            // One flush often covers several appends.
            out.pop_if(
                |last| matches!(last, Out::Send { message: last, .. } if message.supersedes(last)),
            );
            out.push(Out::Send { to, message });
        }
    }

    /// A leader's message that leaves after its sender has stepped down says nothing beside Raft.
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
                let last = LogIndex(self.node.raft.raft_log.last_index());
                if is_heartbeat && self.members.is_corrupt(raft.to) {
                    leader.recover_upto = self.members.held_by_sound_quorum(&self.node);
                }
                if let Some(peer) = self.members.get_mut(raft.to) {
                    peer.told = peer.told.max(raft.commit);
                    peer.lost_state.tell(leader, last);
                }
            }
            Piggyback::Leader(_) => {}
        }
    }

    fn status(&self) -> Status {
        Status {
            is_short: self.members.is_short,
            accepts_snapshot: self.lost_state.begins.is_none(),
            needs_snapshot: self.lost_state.forgot == StateLoss::Everything,
            is_corrupt: self.members.is_corrupt,
            is_quiesced: self.is_quiesced(),
            // A replica that has given up has a disk that has failed, or is about to stop.
            is_stuck: self.members.is_stuck || self.election.has_given_up(),
            ..Status::default()
        }
    }
}

/// The same for the engine.
fn state(configuration: &Configuration) -> ConfState {
    let ids = |members: &[Member]| members.iter().map(|member| member.id).collect();
    let (later, learners): (Vec<Member>, Vec<Member>) = configuration
        .learners
        .iter()
        .partition(|member| configuration.before.contains(member));
    ConfState {
        voters: ids(&configuration.voters),
        voters_outgoing: ids(&configuration.before),
        learners: ids(&learners),
        learners_next: ids(&later),
        ..ConfState::default()
    }
}
