//! Elections that do not wait for the clock, and leaders that leave.

use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use raft::prelude::{Message, MessageType};
use raft::{INVALID_ID, ProgressState, StateRole};

use crate::api::Out;
use crate::engine::Engine;
use crate::observation::ElectionReason;
use crate::validation::TERM_MAX;

/// How long it takes to ask for votes: each voter campaigns so much later than the one before it, when their
/// leader is gone. It takes longer if many groups ask at a time.
const ROUND: Duration = Duration::from_millis(4);
const ROUND_PER_GROUP: Duration = Duration::from_micros(250);
const ROUND_MAX: Duration = Duration::from_millis(400);
/// So many rounds until an early candidate asks again. Each time it waits twice as long,
const PATIENCE: u32 = 2;
/// and from then on the clock decides.
const PATIENCE_MAX: Duration = Duration::from_millis(300);
/// How long a voter gives another candidate, before it stands itself.
const COURTESY: Duration = Duration::from_millis(50);
/// All of these times are so many rounds at least.
const ROUNDS_MIN: u32 = 4;
/// A voter whose log is still being flushed can't stand yet, and checks again after this time.
const FLUSH_PAUSE_MIN: Duration = Duration::from_millis(1);
/// A leader goes if its disk has not flushed an entry within this time, and others have. It also goes when its core
/// says that the disk takes nothing.
const FLUSH_MAX: Duration = Duration::from_secs(1);
/// A member that was silent for longer does not take over.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// Whether and when this replica campaigns without waiting for the election timeout.
#[derive(Default)]
pub(crate) struct Election {
    /// Before the clock says so.
    early: Option<EarlyCampaign>,
    /// Never, and it hands over what it leads.
    gives_up: bool,
}

struct EarlyCampaign {
    at: Monotonic,
    /// How long to wait after that.
    pause: Duration,
    round: Duration,
    /// How long to wait if its own log is still being flushed. It doubles each time, up to [`COURTESY`].
    flush_pause: Duration,
    /// It stands only because its leader is gone, so a preferred voter may as well win.
    yields: bool,
}

impl EarlyCampaign {
    fn new(at: Monotonic, round: Duration) -> Self {
        Self {
            at,
            pause: round * PATIENCE,
            round,
            flush_pause: FLUSH_PAUSE_MIN,
            yields: false,
        }
    }

    /// At least as long as votes may take.
    fn calm(&self, time: Duration) -> Duration {
        time.max(self.round * ROUNDS_MIN)
    }
}

impl Election {
    pub(crate) fn due(&self) -> Option<Monotonic> {
        self.early.as_ref().map(|haste| haste.at)
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.gives_up
    }

    /// It wants to lead, or to lead no more.
    pub(crate) fn is_pending(&self) -> bool {
        self.early.is_some() || self.gives_up
    }
}

impl Engine {
    /// All of the log is durable, as the engine knows.
    pub(crate) fn is_flushed(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.persisted == log.last_index()
    }

    pub(crate) fn may_campaign(&self) -> bool {
        let raft = &self.node.raft;
        !self.lost_state.forgot.is_state()
            && !self.election.gives_up
            && raft.promotable()
            && raft.term < TERM_MAX
            && self.is_flushed()
    }

    pub(crate) fn campaign(&mut self, now: Monotonic) -> Result<(), String> {
        self.election = Election {
            early: Some(EarlyCampaign::new(now, ROUND)),
            gives_up: false,
        };
        self.campaign_now(now)
    }

    /// Asks for votes if there is no leader, and says when to ask again.
    pub(crate) fn campaign_now(&mut self, now: Monotonic) -> Result<(), String> {
        let Some(mut haste) = self.election.early.take() else {
            return Ok(());
        };
        if self.node.raft.leader_id != INVALID_ID || haste.pause > haste.calm(PATIENCE_MAX) {
            return Ok(());
        }
        if haste.yields && !self.is_flushed() && haste.flush_pause <= COURTESY {
            // The last entries of the lost leader are on their way to the disk. That takes less than a round of many groups.
            haste.at = now + haste.flush_pause;
            haste.flush_pause *= 2;
            self.election.early = Some(haste);
            return Ok(());
        }
        // Votes may be on their way to a candidate; one that only asks whether it would win may
        // ask again. But if two stand at a time and have voted for themselves, they refuse each other, and
        // one of them gives way.
        let is_candidate = self.node.raft.state == StateRole::Candidate;
        let (_, refused, _) = self.node.raft.prs().tally_votes();
        let awaits_votes = is_candidate && (refused == 0 || haste.pause < haste.calm(COURTESY));
        if !awaits_votes && self.may_campaign() {
            self.node.campaign().map_err(|error| error.to_string())?;
        }
        if !self.leads() {
            // Candidates that collided must not collide again.
            haste.at = now + haste.pause + haste.round * self.turn(None);
            haste.pause *= 2;
            self.election.early = Some(haste);
        }
        Ok(())
    }

    pub(crate) fn is_led_by(&self, node: NodeId) -> bool {
        let leader = self.members.member(self.node.raft.leader_id);
        leader.is_some_and(|leader| leader.node == node)
    }

    /// The election timeout may end before a node is known to be gone. A candidate that has lost that round would wait
    /// for another timeout.
    pub(crate) fn asks_for_vote_of(&self, node: NodeId) -> bool {
        matches!(
            self.node.raft.state,
            StateRole::PreCandidate | StateRole::Candidate
        ) && self.election.early.is_none()
            && self.members.on(node).next().is_some()
    }

    /// The leader's node is gone, and with it the leaders of so many groups. The voters stand one after the other, the
    /// preferred one first, so that they do not take each other's votes.
    pub(crate) fn lose_leader(
        &mut self,
        now: Monotonic,
        node: NodeId,
        groups: u32,
    ) -> Result<(), String> {
        self.node.raft.leader_id = INVALID_ID;
        self.elected_for = ElectionReason::LeaderLost;
        if !self.node.raft.promotable() {
            return Ok(());
        }
        let turn = self.turn(Some(node));
        let round = ROUND_PER_GROUP.saturating_mul(groups);
        let round = round.clamp(ROUND, ROUND_MAX);
        // Two voters that are left can't take each other's votes: see `yield_to`. So the second one doesn't wait for a
        // round of many groups. The first one may have asked before the second had lost its leader, and was ignored.
        let voters = self.members.all.iter();
        let left = voters.filter(|peer| peer.is_voter && peer.member.node != node);
        let delay = if left.count() <= 2 { ROUND } else { round };
        self.election.early = Some(EarlyCampaign {
            yields: true,
            ..EarlyCampaign::new(now + delay * turn, round)
        });
        match turn {
            0 => self.campaign_now(now),
            _ => Ok(()),
        }
    }

    /// How many voters are preferred to this one, without those of a node.
    fn turn(&self, without: Option<NodeId>) -> u32 {
        let others = self.members.all.iter();
        let others = others.take_while(|peer| peer.member.id != self.node.raft.id);
        let before = others.filter(|peer| peer.is_voter && Some(peer.member.node) != without);
        u32::try_from(before.count()).unwrap_or(u32::MAX)
    }

    /// Another candidate was given an answer. One that may win is left alone for a while; one whose
    /// log is too short is not worth waiting for.
    pub(crate) fn answered_candidate(&mut self, now: Monotonic, candidate: u64) {
        use MessageType::{MsgRequestPreVoteResponse, MsgRequestVoteResponse};
        let is_answer = |m: &&Message| {
            let kind = m.get_msg_type();
            m.to == candidate && matches!(kind, MsgRequestPreVoteResponse | MsgRequestVoteResponse)
        };
        let answer = self.node.raft.msgs.iter().rev().find(is_answer);
        if let Some(is_refused) = answer.map(|answer| answer.reject)
            && let Some(haste) = &mut self.election.early
        {
            haste.at = if is_refused {
                now
            } else {
                now + haste.calm(COURTESY)
            };
            if !is_refused && haste.yields {
                self.yield_to(candidate);
            }
        }
    }

    /// Two voters may ask each other at the same time whether they would win. If both went on after a yes, each would vote
    /// for itself. So the one that is not preferred stops asking. It has the other's question before the other's yes.
    fn yield_to(&mut self, candidate: u64) {
        let raft = &mut self.node.raft;
        let ids = self.members.all.iter().map(|peer| peer.member.id);
        let is_preferred = ids
            .take_while(|id| *id != raft.id)
            .any(|id| id == candidate);
        if is_preferred && raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, INVALID_ID);
        }
    }

    /// A node does not answer any more: what its replicas are sent would be lost.
    pub(crate) fn hold_back(&mut self, now: Monotonic, node: NodeId) {
        for peer in &mut self.members.all {
            if peer.member.node == node {
                peer.is_back = false;
                if !peer.is_silent {
                    (peer.is_silent, peer.lost) = (true, Some(now));
                }
            }
        }
        let prs = self.node.raft.mut_prs();
        for id in self.members.on(node) {
            let Some(progress) = prs.get_mut(id) else {
                continue;
            };
            progress.recent_active = false;
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
                progress.pause();
            }
        }
    }

    /// A node is there again: its replicas are sent what they miss, behind all that they are known
    /// to hold.
    pub(crate) fn resume(&mut self, node: NodeId) {
        for peer in &mut self.members.all {
            peer.is_back |= peer.member.node == node;
        }
        for id in self.members.on(node).collect::<Vec<u64>>() {
            let Some(progress) = self.node.raft.mut_prs().get_mut(id) else {
                continue;
            };
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
            }
            progress.resume();
            self.node.raft.send_append(id);
        }
    }

    /// Only to a member that has kept up: until it holds the whole log, nobody takes proposals.
    pub(crate) fn transfer(&mut self, to: u64) {
        if self.leads() && self.members.is_close(&self.node, to) {
            self.node.transfer_leader(to);
        }
    }

    /// The leader asks this replica to campaign at once.
    pub(crate) fn take_over(&mut self, asked: Message) {
        self.elected_for = ElectionReason::Transfer;
        self.see(asked);
    }

    pub(crate) fn give_up(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        self.unquiesce(now, out);
        self.election = Election {
            early: None,
            gives_up: true,
        };
        self.hand_over(now);
    }

    pub(crate) fn hand_over(&mut self, now: Monotonic) {
        let silence_max = (SILENCE_MAX, self.patience(now));
        if self.leads()
            && self.node.raft.lead_transferee.is_none()
            && let Some(to) = self.members.furthest(&self.node, now, silence_max)
        {
            self.node.transfer_leader(to);
        }
    }

    /// At each tick of a leader: it goes if it has given up, or if its disk holds up a group whose
    /// other members would do without it.
    pub(crate) fn leave_if_useless(&mut self, now: Monotonic) {
        let waits = self.durable.waits_since();
        let is_slow = waits.is_some_and(|since| now.since(since) > FLUSH_MAX);
        let committed = self.node.raft.raft_log.committed;
        let is_useless =
            is_slow && committed > self.durable.index.0 || self.members.is_outdone(&self.node);
        if self.election.gives_up || self.is_leaving() || is_useless {
            self.hand_over(now);
        }
    }
}
