//! Replicas that have lost entries which they acknowledged, or votes which they gave.
//!
//! An entry is safe because a majority holds it, and any later leader needs the vote of one of
//! them. A replica that stopped uncleanly with a durability that flushes no entries, may hold less
//! than it has said. Its term and its vote are always flushed. Three rules keep it from doing harm,
//! and bring it back without anybody's help:
//!
//! 1. Its vote, and an election that it wins, count only if **all** voters agree. A leader that was
//!    elected otherwise had a majority of members that have lost nothing, so it has every
//!    committed entry. And where all agree, nobody has more than the elected one: a cluster whose
//!    members lost power together goes on from the longest log.
//! 2. It takes nothing from a leader that still counts what it said before. *Forgot* is the number
//!    of its present life, in all that it says. The leader that hears a new number takes back what
//!    it knew of this member, sends the rest of the log again, and puts the number, and the last
//!    index of its own log, into each message to it.
//! 3. Once it holds the log up to the first such index (*recall*), it has lost nothing that
//!    counts: whatever it acknowledged before, to this leader or to an earlier one, is in there.
//!
//! A replica that may have lost its votes too *has lost its state*. It never campaigns, whatever members its log
//! names: that log may end before the others came. Its vote never makes up for that of a replica with its state. It only
//! completes an election in which all voters agree, and those with their state meet every quorum, as one of two does.
//! Then the elected replica has every committed entry. Without that, the group waits for an operator.
//!
//! Such a replica may have promised a later term to another candidate, and what it
//! says now would contradict that. So its leader first makes sure that there is none: every other voter
//! answers a heartbeat that was sent after the new life was heard of, and so is in no later term. Only
//! then do the rules above go on. The leader's number of the heartbeat comes back in the answer.
//! Until then the replica acknowledges nothing, so it is no part of the leader's quorum: a leader that hears no others
//! steps down, and the group is offline for all to see.
//!
//! A voter that doesn't answer may be a candidate that holds the lost vote, and may get the other votes at any later time.
//! So the leader appends the members once more, the *fence*. Once voters that meet every quorum hold it, that candidate's log is too
//! short to be elected, and the leader goes on without its answer.
//!
//! Nobody waits for voters because of a learner: nothing rests on what it acknowledges, and it gets a
//! vote only once it has recovered. It may be there to replace a voter that never answers again.
//!
//! A replica whose log is corrupt, or that has none any more, gets a new one first: see `snapshot.rs`.

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex, Member};
use raft::StateRole;
use raft::prelude::{Message, MessageType};

use crate::api::{Out, StateLoss};
use crate::engine::Engine;
use crate::members::Peer;
use crate::message::PeerMessage;
use crate::piggyback::{FromLeader, FromMember, Loss, STATE_LOST};
use crate::snapshot::Discard;

/// How long a leader waits for all voters before it appends a fence. Rounds count nanoseconds.
const FENCE_AFTER_NS: u64 = 500_000_000;

#[derive(Default)]
pub(crate) struct LostState {
    pub(crate) forgot: StateLoss,
    /// See [`crate::Restored::is_forked`].
    pub(crate) is_forked: bool,
    /// The number of this life; 0 while nothing is missing.
    life: u64,
    /// The term of the leader that gives the memory back, and the index up to which it does.
    goal: Option<(u64, LogIndex)>,
    /// It is to forget everything.
    pub(crate) discard: Option<Discard>,
    /// Its leader has said where its log is to begin, and that log is on its way: see `snapshot.rs`. The number says which
    /// one, for an earlier one may still be under way.
    pub(crate) begins: Option<u64>,
    ballot: Ballot,
}

/// Who agrees to an election, by their last answers.
#[derive(Default)]
struct Ballot {
    election: (u64, StateRole),
    granted: Vec<(Message, Loss)>,
}

impl LostState {
    /// `life` is a number that no earlier life of this replica had.
    pub(crate) fn new(forgot: StateLoss, life: u64) -> Self {
        let life = match forgot {
            StateLoss::Nothing => 0,
            _ => life.clamp(1, STATE_LOST - 1),
        };
        Self {
            forgot,
            life,
            ..Self::default()
        }
    }

    /// What it says of itself in its answers and requests for votes.
    pub(crate) fn loss(&self) -> Loss {
        let life = self.life;
        match self.forgot {
            StateLoss::Nothing => Loss::Nothing,
            StateLoss::Records => Loss::Records { life },
            StateLoss::Votes | StateLoss::Everything => Loss::State { life },
        }
    }

    /// What a follower that has lost records may take of a leader's message. From one that
    /// does not know of it, no more than that it leads.
    pub(crate) fn restrain(&mut self, message: &mut PeerMessage) {
        let leader = message.of_leader();
        let raft = &mut message.raft;
        let kind = raft.get_msg_type();
        let is_whole = self.forgot == StateLoss::Nothing;
        if is_whole || !matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat) {
            return;
        }
        if leader.known_life == self.life && self.forgot != StateLoss::Everything {
            if self.goal.is_none_or(|(term, _)| term != raft.term) {
                self.goal = Some((raft.term, leader.recover_upto));
            }
            return;
        }
        raft.set_msg_type(MessageType::MsgHeartbeat);
        raft.entries.clear();
        (raft.commit, raft.commit_term) = (0, 0);
    }

    /// A replica that has lost its state can't lead, so its log must not keep another one from it. The candidate
    /// counts this vote only where replicas with their state vouch for its log.
    pub(crate) fn waive_log(&self, request: &mut Message) {
        if self.forgot.is_state() {
            (request.log_term, request.index) = (u64::MAX, u64::MAX);
        }
    }

    /// An answer to a leader is about to leave. True if by it, this replica holds again all that
    /// it had lost.
    pub(crate) fn recovers(&mut self, answer: &Message) -> bool {
        let is_whole = self.goal.is_some_and(|(term, index)| {
            answer.term == term && !answer.reject && answer.index >= index.0.max(1)
        });
        if is_whole {
            *self = Self::default();
        }
        is_whole
    }
}

/// What a leader knows of a member's memory.
#[derive(Clone, Copy, Default)]
pub(crate) struct PeerLoss {
    /// The number of the member's life; 0 if it has lost nothing, `STATE_LOST` if it is too old to say.
    life: u64,
    /// It may have lost votes: the last heartbeat that was sent before this was known.
    doubted: Option<u64>,
    /// The index of an entry that was appended after that.
    fence: Option<u64>,
    /// The last heartbeat that it has answered.
    answered: u64,
}

impl PeerLoss {
    /// The last round that it has answered; 0 if there is none.
    pub(crate) fn answered(&self) -> u64 {
        self.answered
    }

    pub(crate) fn is_intact(&self) -> bool {
        self.life == 0
    }

    /// It can recover.
    pub(crate) fn may_recover(&self) -> bool {
        self.life != STATE_LOST
    }

    /// Its leader tells it that it knows.
    pub(crate) fn tell(&self, leader: &mut FromLeader, last: LogIndex) {
        if !self.is_intact() {
            leader.known_life = if self.doubted.is_some() {
                STATE_LOST
            } else {
                self.life
            };
            leader.recover_upto = last;
        }
    }
}

impl Engine {
    /// Something has shown that more is lost than anybody knew.
    pub(crate) fn note_lost_state(&mut self, forgot: StateLoss, why: String, out: &mut Vec<Out>) {
        let group = self.group;
        self.life = self.life.wrapping_add(1);
        self.lost_state = LostState::new(forgot, self.life);
        out.push(Out::StateLost { group, forgot, why });
    }

    /// A forked log stays in place for an operator as long as the group has no leader. Then it is rebuilt.
    pub(crate) fn leave_fork(&mut self, message: &Message, out: &mut Vec<Out>) {
        let is_of_leader = matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat
        );
        if self.lost_state.is_forked && is_of_leader && message.term >= self.node.raft.term {
            let why = "it may have gone on alone, from a restored copy".to_owned();
            self.note_lost_state(StateLoss::Everything, why, out);
        }
    }

    /// Whether entries may have been lost that a majority had acknowledged, to this newly elected leader.
    pub(crate) fn is_shortened(&self) -> bool {
        let ballot = &self.lost_state.ballot;
        let is_of_now = ballot.election == (self.node.raft.term, StateRole::Candidate);
        let lost = ballot
            .granted
            .iter()
            .filter(|(_, loss)| *loss != Loss::Nothing);
        let others = if is_of_now { lost.count() } else { 0 };
        let lost = others + usize::from(self.lost_state.forgot != StateLoss::Nothing);
        let voters = self.members.others().filter(|peer| peer.is_voter).count() + 1;
        lost > voters / 2
    }

    /// It was elected: whatever it holds is what there is.
    pub(crate) fn recover_as_leader(&mut self, out: &mut Vec<Out>) {
        if self.lost_state.forgot != StateLoss::Nothing {
            self.lost_state = LostState::default();
            out.push(Out::Recovered { group: self.group });
        }
    }

    /// A member has answered this leader. False if the engine must not see the answer.
    pub(crate) fn hear(&mut self, message: &PeerMessage) -> bool {
        let from = message.raft.from;
        let last = self.node.raft.raft_log.last_index();
        let round = self.members.round;
        let is_fed = self.is_full(from) && self.needs_full_followers();
        let Some(peer) = self.members.get_mut(from) else {
            return false;
        };
        let Some(FromMember { status, loss }) = message.of_member() else {
            return false;
        };
        peer.status = status;
        let is_stuck = peer.status.is_stuck && !is_fed;
        if let Some(answered) = round_of(&message.raft.context) {
            peer.lost_state.answered = answered;
        }
        let (life, lost_votes) = match loss {
            Loss::Nothing => (0, false),
            Loss::Records { life } => (life, false),
            Loss::State { life: 0 } => (STATE_LOST, true),
            Loss::State { life } => (life, true),
        };
        let is_new = std::mem::replace(&mut peer.lost_state.life, life) != life;
        if is_new {
            peer.lost_state.doubted = lost_votes.then_some(round);
            peer.lost_state.fence = None;
        }
        // Entries are for one that has a log, and that may take them.
        let is_doubted = peer.lost_state.doubted.is_some();
        let waits = is_doubted || peer.status.needs_snapshot;
        let Some(progress) = self.node.raft.mut_prs().get_mut(from) else {
            return false;
        };
        progress.recent_active |= !is_doubted;
        // Each answer has the engine send entries, which this member's disk doesn't take.
        let is_heartbeat = message.raft.get_msg_type() == MessageType::MsgHeartbeatResponse;
        if is_heartbeat && is_stuck {
            return false;
        }
        if life == 0 && is_new {
            progress.resume();
        }
        if life == 0 || !is_new && !waits {
            return true;
        }
        if is_new {
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = message.raft.index.min(last) + 1;
        }
        if waits {
            progress.pause()
        } else {
            self.node.raft.send_append(from)
        }
        false
    }

    /// Members that may have lost votes are sent entries, once nobody can be in a later term by
    /// one of those votes.
    pub(crate) fn trust(&mut self) {
        for at in 0..self.members.all.len() {
            let peer = &self.members.all[at];
            let id = peer.member.id;
            let known = peer.lost_state;
            let Some(round) = known.doubted.filter(|_| known.may_recover()) else {
                continue;
            };
            let has_answered = |peer: &Peer| peer.lost_state.answered > round;
            let is_awaited = |peer: &Peer| {
                peer.is_voter && peer.lost_state.doubted.is_none() && !has_answered(peer)
            };
            let holds_fence = |peer: &Peer| {
                let progress = self.node.raft.prs().get(peer.member.id);
                progress
                    .zip(known.fence)
                    .is_some_and(|(progress, fence)| progress.matched >= fence)
            };
            if !peer.is_voter
                || !self.members.others().any(is_awaited)
                || self.is_in_every_quorum(holds_fence)
            {
                self.members.all[at].lost_state.doubted = None;
                if let Some(progress) = self.node.raft.mut_prs().get_mut(id) {
                    progress.resume();
                    self.node.raft.send_append(id);
                }
            } else if known.fence.is_none()
                && self.members.round.saturating_sub(round) >= FENCE_AFTER_NS
                && self.is_in_every_quorum(|peer| {
                    peer.member.id == self.node.raft.id || has_answered(peer)
                })
            {
                self.members.all[at].lost_state.fence = self.append_fence();
            }
        }
    }

    /// Whether each quorum has a voter that has lost nothing, and for which this is true.
    fn is_in_every_quorum(&self, is_true: impl Fn(&Peer) -> bool) -> bool {
        let is_one = |id| {
            self.members
                .get(id)
                .is_some_and(|peer| peer.lost_state.is_intact() && is_true(peer))
        };
        self.members.configuration().meets_every_quorum(is_one)
    }

    /// Gives its index. None while this leader hands over, or the members change.
    fn append_fence(&mut self) -> Option<u64> {
        let raft = &self.node.raft;
        let members = self.members.configuration().clone();
        if !self.leads()
            || raft.lead_transferee.is_some()
            || raft.has_pending_conf()
            || members.is_joint()
        {
            return None;
        }
        let before = raft.raft_log.last_index();
        self.propose_members(&members);
        Some(self.node.raft.raft_log.last_index()).filter(|last| *last > before)
    }

    /// The number that goes with this leader's heartbeats.
    pub(crate) fn round_to_tell(&self) -> Bytes {
        Bytes::copy_from_slice(&self.members.round.to_le_bytes())
    }

    /// A vote for this replica: what the engine may count now.
    ///
    /// A term is asked for again and again, and a voter may have lost its disk since it last answered. So
    /// its last answer counts, and the engine is given all of them whenever they are complete.
    pub(crate) fn count(&mut self, message: PeerMessage) -> Vec<Message> {
        let raft = &self.node.raft;
        let vote = &message.raft;
        let is_asked_for = match vote.get_msg_type() {
            MessageType::MsgRequestPreVoteResponse => {
                raft.state == StateRole::PreCandidate && vote.term == raft.term + 1
            }
            _ => raft.state == StateRole::Candidate && vote.term == raft.term,
        };
        // Of an earlier ballot: it must not take the place of a later answer.
        let Some(FromMember { loss, .. }) = message.of_member().filter(|_| is_asked_for) else {
            return Vec::new();
        };
        let election = (self.node.raft.term, self.node.raft.state);
        let ballot = &mut self.lost_state.ballot;
        if ballot.election != election {
            *ballot = Ballot {
                election,
                ..Ballot::default()
            };
        }
        let voters = self.members.others().filter(|peer| peer.is_voter);
        let voters: Vec<u64> = voters.map(|peer| peer.member.id).collect();
        let is_sound = self.lost_state.forgot == StateLoss::Nothing && loss == Loss::Nothing;
        let vote = *message.raft;
        ballot
            .granted
            .retain(|(known, _)| known.from != vote.from && voters.contains(&known.from));
        if voters.contains(&vote.from) {
            ballot.granted.push((vote.clone(), loss));
        }
        let granted = &ballot.granted;
        let lost = |voter: &Member| {
            if voter.id == self.node.raft.id {
                return Some(self.lost_state.forgot);
            }
            let (_, loss) = granted.iter().find(|(vote, _)| vote.from == voter.id)?;
            Some(match loss {
                Loss::Nothing => StateLoss::Nothing,
                Loss::State { .. } => StateLoss::Votes,
                Loss::Records { .. } => StateLoss::Records,
            })
        };
        if self.members.configuration().elects_unanimously(lost) {
            return granted.iter().map(|(vote, _)| vote.clone()).collect();
        }
        if is_sound { vec![vote] } else { Vec::new() }
    }
}

/// What a replica has lost when it starts.
pub(crate) fn report_lost_state(group: GroupId, forgot: StateLoss, out: &mut Vec<Out>) {
    let why = match forgot {
        StateLoss::Nothing => return,
        StateLoss::Records => "it stopped before its last records were flushed",
        StateLoss::Votes | StateLoss::Everything => "it has lost what it wrote",
    };
    let why = why.to_owned();
    out.push(Out::StateLost { group, forgot, why });
}

pub(crate) fn round_of(context: &[u8]) -> Option<u64> {
    context.try_into().ok().map(u64::from_le_bytes)
}
