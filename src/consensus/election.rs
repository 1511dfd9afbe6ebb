//! Campaigns that start before the election timeout, and leader transfers.

use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use raft::prelude::{Message, MessageType};
use raft::{INVALID_ID, ProgressState, StateRole};

use crate::api::ConsensusOutput;
use crate::engine::GroupEngine;
use crate::observation::ElectionReason;
use crate::validation::TERM_MAX;

/// The expected duration of one round of vote requests when few groups elect. After the leader is
/// lost, each voter campaigns one round later than the previous one.
const VOTE_ROUND_MIN: Duration = Duration::from_millis(4);
/// The time that each group adds to a round of vote requests when many groups elect at once.
const VOTE_ROUND_PER_GROUP: Duration = Duration::from_micros(250);
/// The upper bound on the expected duration of a round of vote requests.
const VOTE_ROUND_MAX: Duration = Duration::from_millis(400);
/// The number of vote rounds until an early candidate first retries. The backoff doubles with each
/// retry.
const INITIAL_BACKOFF_ROUNDS: u32 = 2;
/// The backoff beyond which an early campaign ends, and the election timeout takes over.
const CAMPAIGN_BACKOFF_MAX: Duration = Duration::from_millis(300);
/// How long a voter waits for another candidate to win before it campaigns itself.
const CANDIDATE_GRACE: Duration = Duration::from_millis(50);
/// The minimum length of [`CAMPAIGN_BACKOFF_MAX`] and [`CANDIDATE_GRACE`] in vote rounds, for when
/// rounds are slow.
const WAIT_ROUNDS_MIN: u32 = 4;
/// The first retry delay of a voter that cannot campaign yet because its log is being flushed.
const FLUSH_BACKOFF_MIN: Duration = Duration::from_millis(1);
/// How long a leader's disk may take to flush an entry that a quorum already has. After that, the
/// leader transfers its leadership.
const LEADER_FLUSH_TIME_MAX: Duration = Duration::from_secs(1);
/// The longest time since a member's last message for it to be chosen as the next leader.
const SUCCESSOR_SILENCE_MAX: Duration = Duration::from_millis(500);

/// Whether and when this replica campaigns without waiting for the election timeout.
#[derive(Default)]
pub(crate) struct ElectionState {
    /// The campaign that is scheduled ahead of the election timeout, if any.
    early_campaign: Option<EarlyCampaign>,
    /// Whether this replica has stopped campaigning, and transfers any leadership that it has.
    has_resigned: bool,
}

/// The retry schedule of a campaign that runs ahead of the election timeout.
struct EarlyCampaign {
    next_attempt_at: Monotonic,
    /// The delay between the next attempt and the one after it.
    backoff: Duration,
    /// The expected duration of one round of vote requests.
    vote_round: Duration,
    /// The delay if the local log is still being flushed. It doubles each time, up to
    /// [`CANDIDATE_GRACE`].
    flush_backoff: Duration,
    /// Whether a preferred voter may win instead, because the only cause of the campaign is a lost
    /// leader.
    yields_to_preferred: bool,
}

impl EarlyCampaign {
    fn new(next_attempt_at: Monotonic, vote_round: Duration) -> Self {
        Self {
            next_attempt_at,
            backoff: vote_round * INITIAL_BACKOFF_ROUNDS,
            vote_round,
            flush_backoff: FLUSH_BACKOFF_MIN,
            yields_to_preferred: false,
        }
    }

    /// Returns `wait`, extended if necessary to the time that votes may take to arrive.
    fn allow_for_votes(&self, wait: Duration) -> Duration {
        wait.max(self.vote_round * WAIT_ROUNDS_MIN)
    }
}

impl ElectionState {
    /// Returns the time of the next attempt of the early campaign, if there is one.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.early_campaign.as_ref().map(|campaign| campaign.next_attempt_at)
    }

    pub(crate) fn has_resigned(&self) -> bool {
        self.has_resigned
    }

    /// Returns whether this replica is trying to gain the leadership, or has resigned.
    pub(crate) fn is_pending(&self) -> bool {
        self.early_campaign.is_some() || self.has_resigned
    }
}

impl GroupEngine {
    /// Returns whether raft-rs counts the entire local log as durable.
    pub(crate) fn is_flushed(&self) -> bool {
        let log = &self.raw_node.raft.raft_log;
        log.persisted == log.last_index()
    }

    /// Returns whether this replica may start an election. It must be a voter that has kept its
    /// state, has not resigned, and has flushed its log.
    pub(crate) fn may_campaign(&self) -> bool {
        let raft = &self.raw_node.raft;
        !self.recovery.state_loss.includes_votes()
            && !self.election.has_resigned
            && raft.promotable()
            && raft.term < TERM_MAX
            && self.is_flushed()
    }

    /// Starts an early campaign with a first attempt now. This also cancels a resignation.
    pub(crate) fn campaign(&mut self, now: Monotonic) -> Result<(), String> {
        self.election = ElectionState {
            early_campaign: Some(EarlyCampaign::new(now, VOTE_ROUND_MIN)),
            has_resigned: false,
        };
        self.attempt_campaign(now)
    }

    /// Makes one attempt of the early campaign, and schedules the next. The campaign ends once
    /// there is a leader or the backoff exceeds its limit.
    pub(crate) fn attempt_campaign(&mut self, now: Monotonic) -> Result<(), String> {
        let Some(mut campaign) = self.election.early_campaign.take() else {
            return Ok(());
        };

        let has_leader = self.raw_node.raft.leader_id != INVALID_ID;
        if has_leader || campaign.backoff > campaign.allow_for_votes(CAMPAIGN_BACKOFF_MAX) {
            return Ok(());
        }

        if campaign.yields_to_preferred
            && !self.is_flushed()
            && campaign.flush_backoff <= CANDIDATE_GRACE
        {
            // The last entries of the lost leader are being flushed. That takes less time than a
            // vote round of many groups, so retry sooner.
            campaign.next_attempt_at = now + campaign.flush_backoff;
            campaign.flush_backoff *= 2;
            self.election.early_campaign = Some(campaign);
            return Ok(());
        }

        // A pre-candidate can simply retry, but a candidate waits, because votes may be in flight.
        // The exception is a split vote: two candidates have voted for themselves and reject each
        // other, so one of them must start over.
        let is_candidate = self.raw_node.raft.state == StateRole::Candidate;
        let (_, rejections, _) = self.raw_node.raft.prs().tally_votes();
        let awaits_votes = is_candidate
            && (rejections == 0 || campaign.backoff < campaign.allow_for_votes(CANDIDATE_GRACE));
        if !awaits_votes && self.may_campaign() {
            self.raw_node.campaign().map_err(|error| error.to_string())?;
        }

        if !self.is_leader() {
            // Stagger the retries by preference, so that candidates don't collide again.
            campaign.next_attempt_at =
                now + campaign.backoff + campaign.vote_round * self.preference_rank(None);
            campaign.backoff *= 2;
            self.election.early_campaign = Some(campaign);
        }

        Ok(())
    }

    /// Returns whether the group's current leader is on `node`.
    pub(crate) fn is_led_by(&self, node: NodeId) -> bool {
        let leader = self.members.locate(self.raw_node.raft.leader_id);
        leader.is_some_and(|leader| leader.node == node)
    }

    /// Returns whether this replica campaigns after an election timeout, in a group with a member
    /// on `node`.
    ///
    /// The timeout may expire before that node is reported unreachable. A candidate that lost this
    /// round would otherwise wait for another timeout.
    pub(crate) fn awaits_vote_from(&self, node: NodeId) -> bool {
        let is_campaigning =
            matches!(self.raw_node.raft.state, StateRole::PreCandidate | StateRole::Candidate);
        is_campaigning
            && self.election.early_campaign.is_none()
            && self.members.ids_on_node(node).next().is_some()
    }

    /// Schedules an early campaign because the leader's `node` is unreachable. `group_count` is the
    /// number of groups on this core that now elect.
    ///
    /// The voters campaign one after another in order of preference, to avoid a split vote.
    pub(crate) fn handle_leader_lost(
        &mut self,
        now: Monotonic,
        node: NodeId,
        group_count: u32,
    ) -> Result<(), String> {
        self.raw_node.raft.leader_id = INVALID_ID;
        self.election_reason = ElectionReason::LeaderLost;
        if !self.raw_node.raft.promotable() {
            return Ok(());
        }

        let rank = self.preference_rank(Some(node));
        let vote_round =
            VOTE_ROUND_PER_GROUP.saturating_mul(group_count).clamp(VOTE_ROUND_MIN, VOTE_ROUND_MAX);

        // Two remaining voters cannot split the vote: see `yield_to`. So the second one doesn't
        // wait for a round of many groups. It may have ignored the first one's request, if that
        // arrived before the loss of the leader was detected.
        let remaining_voters = self
            .members
            .peers
            .iter()
            .filter(|peer| peer.is_voter && peer.member.node != node)
            .count();
        let delay = if remaining_voters <= 2 { VOTE_ROUND_MIN } else { vote_round };

        self.election.early_campaign = Some(EarlyCampaign {
            yields_to_preferred: true,
            ..EarlyCampaign::new(now + delay * rank, vote_round)
        });
        if rank == 0 {
            self.attempt_campaign(now)?;
        }

        Ok(())
    }

    /// Returns how many voters are preferred to this one as leader, not counting those on the
    /// `excluded` node.
    fn preference_rank(&self, excluded: Option<NodeId>) -> u32 {
        let preferred = self.members.preferred_to_local();
        let preferred =
            preferred.filter(|peer| peer.is_voter && Some(peer.member.node) != excluded);
        u32::try_from(preferred.count()).unwrap_or(u32::MAX)
    }

    /// Reschedules the early campaign after responding to the vote request of `candidate`. A
    /// granted vote delays the campaign, so that the candidate can win. After a rejection, this
    /// replica campaigns at once.
    pub(crate) fn reschedule_after_vote(&mut self, now: Monotonic, candidate: u64) {
        use MessageType::{MsgRequestPreVoteResponse, MsgRequestVoteResponse};

        // raft-rs has queued its response, which shows whether the vote was granted.
        let response = self.raw_node.raft.msgs.iter().rev().find(|message| {
            let kind = message.get_msg_type();
            message.to == candidate
                && matches!(kind, MsgRequestPreVoteResponse | MsgRequestVoteResponse)
        });
        let Some(response) = response else { return };
        let Some(campaign) = &mut self.election.early_campaign else {
            return;
        };

        if response.reject {
            campaign.next_attempt_at = now;
            return;
        }

        campaign.next_attempt_at = now + campaign.allow_for_votes(CANDIDATE_GRACE);
        if campaign.yields_to_preferred {
            self.yield_to(candidate);
        }
    }

    /// Abandons this replica's pre-vote if `candidate` is preferred as leader.
    ///
    /// Two voters may request pre-votes from each other at the same time. If both continued, each
    /// would vote for itself. The less preferred one stops in time, because it receives the other's
    /// request before the other's grant.
    fn yield_to(&mut self, candidate: u64) {
        let is_preferred =
            self.members.preferred_to_local().any(|peer| peer.member.id == candidate);
        let raft = &mut self.raw_node.raft;

        if is_preferred && raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, INVALID_ID);
        }
    }

    /// Marks the replicas on an unreachable `node` as silent, and stops sending them entries.
    pub(crate) fn pause_replication_to(&mut self, now: Monotonic, node: NodeId) {
        for peer in &mut self.members.peers {
            if peer.member.node == node {
                peer.has_reconnected = false;
                if !peer.is_silent {
                    peer.is_silent = true;
                    peer.disconnected_at = Some(now);
                }
            }
        }

        let tracker = self.raw_node.raft.mut_prs();
        for id in self.members.ids_on_node(node) {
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
    pub(crate) fn resume_replication_to(&mut self, node: NodeId) {
        for peer in &mut self.members.peers {
            if peer.member.node == node {
                peer.has_reconnected = true;
            }
        }

        for id in self.members.ids_on_node(node).collect::<Vec<u64>>() {
            let Some(progress) = self.raw_node.raft.mut_prs().get_mut(id) else {
                continue;
            };

            // Appends that were in flight may have been lost with the connection.
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
            }

            progress.resume();
            self.raw_node.raft.send_append(id);
        }
    }

    /// Starts a leader transfer to replica `to`, but only if it has caught up. The group accepts no
    /// proposals until that replica holds the entire log.
    pub(crate) fn transfer_leadership(&mut self, to: u64) {
        if self.is_leader() && self.members.is_caught_up(&self.raw_node, to) {
            self.raw_node.transfer_leader(to);
        }
    }

    /// Campaigns at once, at the request of a leader that transfers its leadership.
    pub(crate) fn handle_timeout_now(&mut self, request: Message) {
        self.election_reason = ElectionReason::Transfer;
        self.step_raft(request);
    }

    /// Stops campaigning, and transfers the leadership if this replica has it.
    pub(crate) fn resign(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        self.unquiesce(now, out);
        self.election = ElectionState { early_campaign: None, has_resigned: true };
        self.request_commit(out);
        self.transfer_to_best_successor(now);
    }

    /// Starts a leader transfer to the most suitable voter, if this replica leads and no transfer
    /// is in progress.
    pub(crate) fn transfer_to_best_successor(&mut self, now: Monotonic) {
        if !self.is_leader() || self.raw_node.raft.lead_transferee.is_some() {
            return;
        }

        let silence_max = self.peer_timeout(SUCCESSOR_SILENCE_MAX, now);
        let successor = self.members.best_successor(&self.raw_node, now, silence_max);
        if let Some(to) = successor {
            self.raw_node.transfer_leader(to);
        }
    }

    /// Transfers the leadership if this replica has resigned, is losing its vote, or has a disk
    /// that holds up the group. Called on each tick of a leader.
    pub(crate) fn transfer_if_unfit(&mut self, now: Monotonic) {
        let oldest_unflushed = self.durable.oldest_unflushed_at();
        let is_slow =
            oldest_unflushed.is_some_and(|since| now.since(since) > LEADER_FLUSH_TIME_MAX);
        let is_behind_quorum = self.raw_node.raft.raft_log.committed > self.durable.index.0;
        let is_bottleneck =
            (is_slow && is_behind_quorum) || self.members.has_healthier_successor(&self.raw_node);

        if self.election.has_resigned || self.is_outgoing_voter() || is_bottleneck {
            self.transfer_to_best_successor(now);
        }
    }
}
