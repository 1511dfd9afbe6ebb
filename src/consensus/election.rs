//! Campaigns that start before the election timeout, and leader transfers.

use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use raft::prelude::{Message, MessageType};
use raft::{INVALID_ID, ProgressState, StateRole};

use crate::api::Out;
use crate::engine::Engine;
use crate::observation::ElectionReason;
use crate::validation::TERM_MAX;

/// The expected duration of one round of vote requests when few groups elect. After the leader is
/// lost, each voter campaigns one round later than the previous one.
const ROUND/*>VOTE_ROUND_MIN*/: Duration = Duration::from_millis(4);
/// The time that each group adds to a round of vote requests when many groups elect at once.
const ROUND_PER_GROUP/*>VOTE_ROUND_PER_GROUP*/: Duration = Duration::from_micros(250);
/// The upper bound on the expected duration of a round of vote requests.
const ROUND_MAX/*>VOTE_ROUND_MAX*/: Duration = Duration::from_millis(400);
/// The number of vote rounds until an early candidate first retries. The backoff doubles with each
/// retry.
const PATIENCE/*>INITIAL_BACKOFF_ROUNDS*/: u32 = 2;
/// The backoff beyond which an early campaign ends, and the election timeout takes over.
const PATIENCE_MAX/*>CAMPAIGN_BACKOFF_MAX*/: Duration = Duration::from_millis(300);
/// How long a voter waits for another candidate to win before it campaigns itself.
const COURTESY/*>CANDIDATE_GRACE*/: Duration = Duration::from_millis(50);
/// The minimum length of [`PATIENCE_MAX`] and [`COURTESY`] in vote rounds, for when rounds are
/// slow.
const ROUNDS_MIN/*>WAIT_ROUNDS_MIN*/: u32 = 4;
/// The first retry delay of a voter that cannot campaign yet because its log is being flushed.
const FLUSH_PAUSE_MIN/*>FLUSH_BACKOFF_MIN*/: Duration = Duration::from_millis(1);
/// How long a leader's disk may take to flush an entry that a quorum already has. After that, the
/// leader transfers its leadership.
const FLUSH_MAX/*>LEADER_FLUSH_TIME_MAX*/: Duration = Duration::from_secs(1);
/// The longest time since a member's last message for it to be chosen as the next leader.
const SILENCE_MAX/*>SUCCESSOR_SILENCE_MAX*/: Duration = Duration::from_millis(500);

/// Whether and when this replica campaigns without waiting for the election timeout.
#[derive(Default)]
pub(crate) struct Election/*>ElectionState*/ {
    /// The campaign that is scheduled ahead of the election timeout, if any.
    early/*>early_campaign*/: Option<EarlyCampaign>,
    /// Whether this replica has stopped campaigning, and transfers any leadership that it has.
    gives_up/*>has_resigned*/: bool,
}

/// The retry schedule of a campaign that runs ahead of the election timeout.
struct EarlyCampaign {
    at/*>next_attempt_at*/: Monotonic,
    /// The delay between the next attempt and the one after it.
    pause/*>backoff*/: Duration,
    /// The expected duration of one round of vote requests.
    round/*>vote_round*/: Duration,
    /// The delay if the local log is still being flushed. It doubles each time, up to [`COURTESY`].
    flush_pause/*>flush_backoff*/: Duration,
    /// Whether a preferred voter may win instead, because the only cause of the campaign is a lost
    /// leader.
    yields/*>yields_to_preferred*/: bool,
}

impl EarlyCampaign {
    fn new(next_attempt_at: Monotonic, vote_round: Duration) -> Self {
        Self {
            at: next_attempt_at,
            pause: vote_round * PATIENCE,
            round: vote_round,
            flush_pause: FLUSH_PAUSE_MIN,
            yields: false,
        }
    }

    /// Returns `wait`, extended if necessary to the time that votes may take to arrive.
    fn calm/*>allow_for_votes*/(&self, wait: Duration) -> Duration {
        wait.max(self.round * ROUNDS_MIN)
    }
}

impl Election {
    /// Returns the time of the next attempt of the early campaign, if there is one.
    pub(crate) fn due/*>deadline*/(&self) -> Option<Monotonic> {
        self.early.as_ref().map(|campaign| campaign.at)
    }

    pub(crate) fn has_given_up/*>has_resigned*/(&self) -> bool {
        self.gives_up
    }

    /// Returns whether this replica is trying to gain the leadership, or has resigned.
    pub(crate) fn is_pending(&self) -> bool {
        self.early.is_some() || self.gives_up
    }
}

impl Engine {
    /// Returns whether raft-rs counts the entire local log as durable.
    pub(crate) fn is_flushed(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.persisted == log.last_index()
    }

    /// Returns whether this replica may start an election. It must be a voter that has kept its
    /// state, has not resigned, and has flushed its log.
    pub(crate) fn may_campaign(&self) -> bool {
        let raft = &self.node.raft;
        !self.lost_state.forgot.is_state()
            && !self.election.gives_up
            && raft.promotable()
            && raft.term < TERM_MAX
            && self.is_flushed()
    }

    /// Starts an early campaign with a first attempt now. This also cancels a resignation.
    pub(crate) fn campaign(&mut self, now: Monotonic) -> Result<(), String> {
        self.election = Election {
            early: Some(EarlyCampaign::new(now, ROUND)),
            gives_up: false,
        };
        self.campaign_now(now)
    }

    /// Makes one attempt of the early campaign, and schedules the next. The campaign ends once
    /// there is a leader or the backoff exceeds its limit.
    pub(crate) fn campaign_now/*>attempt_campaign*/(&mut self, now: Monotonic) -> Result<(), String> {
        let Some(mut campaign) = self.election.early.take() else {
            return Ok(());
        };
        if self.node.raft.leader_id != INVALID_ID || campaign.pause > campaign.calm(PATIENCE_MAX) {
            return Ok(());
        }
        if campaign.yields && !self.is_flushed() && campaign.flush_pause <= COURTESY {
            // The last entries of the lost leader are being flushed. That takes less time than a
            // vote round of many groups, so retry sooner.
            campaign.at = now + campaign.flush_pause;
            campaign.flush_pause *= 2;
            self.election.early = Some(campaign);
            return Ok(());
        }
        // A pre-candidate can simply retry, but a candidate waits, because votes may be in flight.
        // The exception is a split vote: two candidates have voted for themselves and reject each
        // other, so one of them must start over.
        let is_candidate = self.node.raft.state == StateRole::Candidate;
        let (_, rejections, _) = self.node.raft.prs().tally_votes();
        let awaits_votes = is_candidate && (rejections == 0 || campaign.pause < campaign.calm(COURTESY));
        if !awaits_votes && self.may_campaign() {
            self.node.campaign().map_err(|error| error.to_string())?;
        }
        if !self.leads() {
            // Stagger the retries by preference, so that candidates don't collide again.
            campaign.at = now + campaign.pause + campaign.round * self.turn(None);
            campaign.pause *= 2;
            self.election.early = Some(campaign);
        }
        Ok(())
    }

    /// Returns whether the group's current leader is on `node`.
    pub(crate) fn is_led_by(&self, node: NodeId) -> bool {
        let leader = self.members.member(self.node.raft.leader_id);
        leader.is_some_and(|leader| leader.node == node)
    }

    /// Returns whether this replica campaigns after an election timeout, in a group with a member
    /// on `node`.
    ///
    /// The timeout may expire before that node is reported unreachable. A candidate that lost this
    /// round would otherwise wait for another timeout.
    pub(crate) fn asks_for_vote_of/*>awaits_vote_from*/(&self, node: NodeId) -> bool {
        matches!(
            self.node.raft.state,
            StateRole::PreCandidate | StateRole::Candidate
        ) && self.election.early.is_none()
            && self.members.on(node).next().is_some()
    }

    /// Schedules an early campaign because the leader's `node` is unreachable. `group_count` is the
    /// number of groups on this core that now elect.
    ///
    /// The voters campaign one after another in order of preference, to avoid a split vote.
    pub(crate) fn lose_leader/*>handle_leader_lost*/(
        &mut self,
        now: Monotonic,
        node: NodeId,
        group_count: u32,
    ) -> Result<(), String> {
        self.node.raft.leader_id = INVALID_ID;
        self.elected_for = ElectionReason::LeaderLost;
        if !self.node.raft.promotable() {
            return Ok(());
        }
        let rank = self.turn(Some(node));
        let round = ROUND_PER_GROUP.saturating_mul(group_count);
        let round = round.clamp(ROUND, ROUND_MAX);
        // Two remaining voters cannot split the vote: see `yield_to`. So the second one doesn't
        // wait for a round of many groups. It may have ignored the first one's request, if that
        // arrived before the loss of the leader was detected.
        let voters = self.members.all.iter();
        let remaining = voters.filter(|peer| peer.is_voter && peer.member.node != node);
        let delay = if remaining.count() <= 2 { ROUND } else { round };
        self.election.early = Some(EarlyCampaign {
            yields: true,
            ..EarlyCampaign::new(now + delay * rank, round)
        });
        match rank {
            0 => self.campaign_now(now),
            _ => Ok(()),
        }
    }

    /// Returns how many voters are preferred to this one as leader, not counting those on the
    /// `excluded` node.
    fn turn/*>preference_rank*/(&self, excluded: Option<NodeId>) -> u32 {
        let others = self.members.all.iter();
        let others = others.take_while(|peer| peer.member.id != self.node.raft.id);
        let preferred = others.filter(|peer| peer.is_voter && Some(peer.member.node) != excluded);
        u32::try_from(preferred.count()).unwrap_or(u32::MAX)
    }

    /// Reschedules the early campaign after responding to the vote request of `candidate`. A
    /// granted vote delays the campaign, so that the candidate can win. After a rejection, this
    /// replica campaigns at once.
    pub(crate) fn answered_candidate/*>reschedule_after_vote*/(&mut self, now: Monotonic, candidate: u64) {
        use MessageType::{MsgRequestPreVoteResponse, MsgRequestVoteResponse};
        let is_response = |message: &&Message| {
            let kind = message.get_msg_type();
            message.to == candidate && matches!(kind, MsgRequestPreVoteResponse | MsgRequestVoteResponse)
        };
        let response = self.node.raft.msgs.iter().rev().find(is_response);
        if let Some(is_rejected) = response.map(|response| response.reject)
            && let Some(campaign) = &mut self.election.early
        {
            campaign.at = if is_rejected {
                now
            } else {
                now + campaign.calm(COURTESY)
            };
            if !is_rejected && campaign.yields {
                self.yield_to(candidate);
            }
        }
    }

    /// Abandons this replica's pre-vote if `candidate` is preferred as leader.
    ///
    /// Two voters may request pre-votes from each other at the same time. If both continued, each
    /// would vote for itself. The less preferred one stops in time, because it receives the other's
    /// request before the other's grant.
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

    /// Marks the replicas on an unreachable `node` as silent, and stops sending them entries.
    pub(crate) fn hold_back/*>pause_replication_to*/(&mut self, now: Monotonic, node: NodeId) {
        for peer in &mut self.members.all {
            if peer.member.node == node {
                peer.is_back = false;
                if !peer.is_silent {
                    peer.is_silent = true;
                    peer.lost = Some(now);
                }
            }
        }
        let tracker = self.node.raft.mut_prs();
        for id in self.members.on(node) {
            let Some(progress) = tracker.get_mut(id) else {
                continue;
            };
            progress.recent_active = false;
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
                progress.pause();
            }
        }
    }

    /// Resumes replication to a `node` that is reachable again, after the last entry that each of
    /// its replicas acknowledged.
    pub(crate) fn resume/*>resume_replication_to*/(&mut self, node: NodeId) {
        for peer in &mut self.members.all {
            peer.is_back |= peer.member.node == node;
        }
        for id in self.members.on(node).collect::<Vec<u64>>() {
            let Some(progress) = self.node.raft.mut_prs().get_mut(id) else {
                continue;
            };
            // Appends that were in flight may have been lost with the connection.
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
            }
            progress.resume();
            self.node.raft.send_append(id);
        }
    }

    /// Starts a leader transfer to replica `to`, but only if it has caught up. The group accepts no
    /// proposals until that replica holds the entire log.
    pub(crate) fn transfer/*>transfer_leadership*/(&mut self, to: u64) {
        if self.leads() && self.members.is_close(&self.node, to) {
            self.node.transfer_leader(to);
        }
    }

    /// Campaigns at once, at the request of a leader that transfers its leadership.
    pub(crate) fn take_over/*>handle_timeout_now*/(&mut self, request: Message) {
        self.elected_for = ElectionReason::Transfer;
        self.see(request);
    }

    /// Stops campaigning, and transfers the leadership if this replica has it.
    pub(crate) fn give_up/*>resign*/(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        self.unquiesce(now, out);
        self.election = Election {
            early: None,
            gives_up: true,
        };
        self.hand_over(now);
    }

    /// Starts a leader transfer to the most suitable voter, if this replica leads and no transfer
    /// is in progress.
    pub(crate) fn hand_over/*>transfer_to_best_successor*/(&mut self, now: Monotonic) {
        let silence_max = self.peer_timeout(SILENCE_MAX, now);
        if self.leads()
            && self.node.raft.lead_transferee.is_none()
            && let Some(to) = self.members.furthest(&self.node, now, silence_max)
        {
            self.node.transfer_leader(to);
        }
    }

    /// Transfers the leadership if this replica has resigned, is losing its vote, or has a disk
    /// that holds up the group. Called on each tick of a leader.
    pub(crate) fn leave_if_useless/*>transfer_if_unfit*/(&mut self, now: Monotonic) {
        let oldest_unflushed = self.durable.waits_since();
        let is_slow = oldest_unflushed.is_some_and(|since| now.since(since) > FLUSH_MAX);
        let committed = self.node.raft.raft_log.committed;
        let is_bottleneck =
            is_slow && committed > self.durable.index.0 || self.members.is_outdone(&self.node);
        if self.election.gives_up || self.is_leaving() || is_bottleneck {
            self.hand_over(now);
        }
    }
}
