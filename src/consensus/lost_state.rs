//! Recovery of replicas that have lost entries which they acknowledged, or votes which they
//! granted.
//!
//! # Lost entries
//!
//! An entry is safe because a majority holds it, and any later leader needs a vote from that
//! majority. A replica may hold less than it acknowledged if it stopped uncleanly with a durability
//! that flushes no entries. Its term and its vote are always flushed. Three rules keep such a
//! replica from doing harm, and recover it without an operator:
//!
//! 1. Its vote, and an election that it wins, count only if **all** voters agree. Any other leader
//!    was elected by a majority of intact members, so it has every committed entry. If all agree,
//!    no voter has more than the winner. So members that lost power together continue from the
//!    longest log.
//! 2. It accepts no entries from a leader that still counts its earlier acknowledgements. Its
//!    messages carry a *recovery id*, which is new for each loss. On a new id, the leader resets
//!    its progress for this member and resends the rest of the log. Each message to the member then
//!    carries that id and the leader's last index.
//! 3. It has recovered once it holds the log through the first such index. That range includes all
//!    that it acknowledged before, to this leader or to an earlier one.
//!
//! # Lost votes
//!
//! A replica that may also have lost votes *has lost its state*. It never campaigns, whatever
//! configuration its log has, because that log may end before other members joined. Its vote never
//! replaces that of a replica with state. It only completes a unanimous election in which the
//! voters with state intersect every quorum, as one voter of two does. The winner then has every
//! committed entry. Otherwise the group waits for an operator.
//!
//! Such a replica may have voted for another candidate in a later term, and new acknowledgements
//! would contradict that vote. So the leader *distrusts* the replica until it has ruled out such a
//! candidate. Every other voter must respond to a heartbeat that was sent after the new recovery id
//! arrived, which proves that the voter is in no later term. The response echoes the heartbeat's
//! round number. Only then do the rules above apply. A distrusted replica acknowledges nothing, so
//! it is no part of the leader's quorum. A leader with only such followers steps down, and the
//! group is visibly offline.
//!
//! A voter that doesn't respond may be a candidate that holds the lost vote, and may get the other
//! votes at any later time. So the leader appends the current configuration again, as a *fence*.
//! Once the voters that hold the fence intersect every quorum, that candidate's log is too short to
//! win. The leader then continues without its response.
//!
//! A learner is trusted at once: nothing depends on its acknowledgements, and it becomes a voter
//! only after it has recovered. It may be replacing a voter that never responds again.
//!
//! A replica whose log is corrupt or missing gets a new log first: see `snapshot.rs`.

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex};
use raft::StateRole;
use raft::prelude::{Message, MessageType};

use crate::api::{ConsensusOutput, StateLoss};
use crate::engine::GroupEngine;
use crate::members::PeerState;
use crate::message::PeerMessage;
use crate::piggyback::{LeaderPiggyback, MemberPiggyback, ReportedLoss, STATE_LOST};
use crate::snapshot::PendingDiscard;

/// How long a leader waits for all voters to respond before it appends a fence. Heartbeat rounds
/// are numbered in nanoseconds.
const FENCE_AFTER_NS: u64 = 500_000_000;

/// The entries or votes that the local replica may have lost, and the progress of its recovery.
#[derive(Default)]
pub(crate) struct LocalRecovery {
    pub(crate) state_loss: StateLoss,
    /// Whether a restored backup may have continued this log alone. See
    /// [`crate::RestoredRaftState::is_forked`].
    pub(crate) is_forked: bool,
    /// The id by which the leader distinguishes this loss from earlier ones. 0 while nothing is
    /// lost.
    recovery_id: u64,
    /// The term of the leader that resends the log, and the index at which the recovery is
    /// complete.
    goal: Option<(u64, LogIndex)>,
    /// The request to discard the local log, while it waits for other members to hold the entries.
    pub(crate) pending_discard: Option<PendingDiscard>,
    /// The id of the snapshot install in progress: see `snapshot.rs`. The id is needed because an
    /// earlier attempt may still be running.
    pub(crate) pending_install: Option<u64>,
    /// The votes for this replica's latest campaign.
    ballot: Ballot,
}

/// The votes that were granted to this replica in one election, by each voter's latest response.
#[derive(Default)]
struct Ballot {
    /// The local term and role that identify the election or its pre-vote.
    election: (u64, StateRole),
    /// Each granted vote, with the loss that its voter reported.
    granted: Vec<(Message, ReportedLoss)>,
}

impl LocalRecovery {
    /// Starts the recovery from `state_loss`. `recovery_id` must differ from any that this replica
    /// used before.
    pub(crate) fn new(state_loss: StateLoss, recovery_id: u64) -> Self {
        let recovery_id = match state_loss {
            StateLoss::Nothing => 0,
            // 0 and `STATE_LOST` have their own meanings on the wire.
            StateLoss::Records | StateLoss::Votes | StateLoss::Everything => {
                recovery_id.clamp(1, STATE_LOST - 1)
            }
        };

        Self { state_loss, recovery_id, ..Self::default() }
    }

    /// Returns the loss that this replica reports in its responses and vote requests.
    pub(crate) fn reported_loss(&self) -> ReportedLoss {
        let recovery_id = self.recovery_id;
        match self.state_loss {
            StateLoss::Nothing => ReportedLoss::Nothing,
            StateLoss::Records => ReportedLoss::Records { recovery_id },
            StateLoss::Votes | StateLoss::Everything => ReportedLoss::State { recovery_id },
        }
    }

    /// Reduces a leader's append or heartbeat to a bare heartbeat while this replica has a loss
    /// that the leader has not confirmed, or has no usable log. Once the leader confirms the loss,
    /// records the index to recover to.
    pub(crate) fn restrict_leader_message(&mut self, message: &mut PeerMessage) {
        let leader = message.leader_piggyback();
        let raft = &mut message.raft;
        let kind = raft.get_msg_type();
        let is_intact = self.state_loss == StateLoss::Nothing;
        if is_intact || !matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat) {
            return;
        }

        let is_loss_confirmed = leader.confirmed_recovery_id == self.recovery_id;
        if is_loss_confirmed && self.state_loss != StateLoss::Everything {
            // Keep the first index of each leader. Under load, its last index keeps moving.
            if self.goal.is_none_or(|(term, _)| term != raft.term) {
                self.goal = Some((raft.term, leader.recover_through));
            }
            return;
        }

        raft.set_msg_type(MessageType::MsgHeartbeat);
        raft.entries.clear();
        raft.commit = 0;
        raft.commit_term = 0;
    }

    /// Makes a vote request pass Raft's log comparison if this replica has lost its state.
    ///
    /// Such a replica cannot lead, so its log must not block another candidate. The candidate
    /// counts the vote only if replicas with state have approved its log.
    pub(crate) fn waive_log_check(&self, request: &mut Message) {
        if self.state_loss.includes_votes() {
            request.log_term = u64::MAX;
            request.index = u64::MAX;
        }
    }

    /// Ends the recovery if the outgoing append `response` acknowledges all entries that were lost.
    /// Returns whether it did.
    pub(crate) fn complete_if_caught_up(&mut self, response: &Message) -> bool {
        let Some((term, index)) = self.goal else {
            return false;
        };

        let is_recovered =
            response.term == term && !response.reject && response.index >= index.0.max(1);
        if is_recovered {
            *self = Self::default();
        }
        is_recovered
    }
}

/// A leader's record of whether a member has lost state, and whether it can be trusted again.
#[derive(Clone, Copy, Default)]
pub(crate) struct PeerRecovery {
    /// The recovery id that the member reported. 0 if it has lost nothing.
    recovery_id: u64,
    /// The last heartbeat round before the member reported that it may have lost votes. `None` if
    /// the member is trusted.
    distrusted_since: Option<u64>,
    /// The index of the fence entry that was appended after the member reported lost votes.
    fence_index: Option<u64>,
    /// The last heartbeat round that the member has responded to.
    acked_round: u64,
}

impl PeerRecovery {
    /// Returns the last heartbeat round that the member has responded to, or 0 if there is none.
    pub(crate) fn acked_round(&self) -> u64 {
        self.acked_round
    }

    /// Returns whether the member reports no loss of entries or votes.
    pub(crate) fn is_intact(&self) -> bool {
        self.recovery_id == 0
    }

    /// Writes the member's recovery id and the index to recover to into a leader's message. A
    /// distrusted member gets [`STATE_LOST`] instead of its id, and an intact member gets nothing.
    pub(crate) fn confirm_loss(&self, piggyback: &mut LeaderPiggyback, last_index: LogIndex) {
        if !self.is_intact() {
            piggyback.confirmed_recovery_id =
                if self.distrusted_since.is_some() { STATE_LOST } else { self.recovery_id };
            piggyback.recover_through = last_index;
        }
    }
}

impl GroupEngine {
    /// Starts a new recovery after a loss was detected at run time, and outputs
    /// [`ConsensusOutput::StateLost`].
    pub(crate) fn start_recovery(
        &mut self,
        state_loss: StateLoss,
        reason: String,
        out: &mut Vec<ConsensusOutput>,
    ) {
        let group = self.group;
        self.recovery_id = self.recovery_id.wrapping_add(1);
        self.recovery = LocalRecovery::new(state_loss, self.recovery_id);

        out.push(ConsensusOutput::StateLost { group, state_loss, reason });
    }

    /// Marks a forked log for a rebuild if `message` comes from a current leader. While the group
    /// has no leader, the log stays in place for an operator.
    pub(crate) fn abandon_forked_log(&mut self, message: &Message, out: &mut Vec<ConsensusOutput>) {
        let is_from_leader =
            matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat);
        if self.recovery.is_forked && is_from_leader && message.term >= self.raw_node.raft.term {
            let reason = "its log may have diverged after a restore from a backup".to_owned();
            self.start_recovery(StateLoss::Everything, reason, out);
        }
    }

    /// Returns whether this newly elected leader may lack committed entries, because a majority of
    /// the voters reported a loss.
    pub(crate) fn may_have_lost_tail(&self) -> bool {
        let ballot = &self.recovery.ballot;
        let is_current = ballot.election == (self.raw_node.raft.term, StateRole::Candidate);

        let mut voters_with_loss = 0;
        if self.recovery.state_loss != StateLoss::Nothing {
            voters_with_loss += 1;
        }
        if is_current {
            voters_with_loss +=
                ballot.granted.iter().filter(|(_, loss)| *loss != ReportedLoss::Nothing).count();
        }

        let voter_count = self.members.others().filter(|peer| peer.is_voter).count() + 1;
        voters_with_loss > voter_count / 2
    }

    /// Ends any recovery, because this replica becomes the leader and its log is now authoritative.
    pub(crate) fn recover_as_leader(&mut self, out: &mut Vec<ConsensusOutput>) {
        if self.recovery.state_loss != StateLoss::Nothing {
            self.recovery = LocalRecovery::default();
            out.push(ConsensusOutput::Recovered { group: self.group });
        }
    }

    /// Records the status and loss in a follower's response, and restarts replication to it after a
    /// new loss. Returns false if the response must not be passed to raft-rs.
    pub(crate) fn record_follower_status(&mut self, message: &PeerMessage) -> bool {
        let from = message.raft.from;
        let last_index = self.raw_node.raft.raft_log.last_index();
        let round = self.members.heartbeat_round;
        let is_needed = self.has_full_disk(from) && self.needs_full_followers();
        let Some(peer) = self.members.get_mut(from) else {
            return false;
        };
        let Some(MemberPiggyback { status, loss }) = message.member_piggyback() else {
            return false;
        };

        peer.status = status;
        let is_stuck = peer.status.is_disk_stuck && !is_needed;
        if let Some(acked_round) = decode_heartbeat_round(&message.raft.context) {
            peer.recovery.acked_round = acked_round;
        }

        let (recovery_id, lost_votes) = match loss {
            ReportedLoss::Nothing => (0, false),
            ReportedLoss::Records { recovery_id } => (recovery_id, false),
            // The id 0 would make the member count as intact.
            ReportedLoss::State { recovery_id } => (recovery_id.max(1), true),
        };
        let has_changed = peer.recovery.recovery_id != recovery_id;
        if has_changed {
            peer.recovery.recovery_id = recovery_id;
            peer.recovery.distrusted_since = lost_votes.then_some(round);
            peer.recovery.fence_index = None;
        }

        // Send entries only to a member that is trusted and has a usable log.
        let is_distrusted = peer.recovery.distrusted_since.is_some();
        let must_wait = is_distrusted || peer.status.needs_snapshot;
        let Some(progress) = self.raw_node.raft.mut_prs().get_mut(from) else {
            return false;
        };

        // A distrusted member must not count for check-quorum.
        if !is_distrusted {
            progress.recent_active = true;
        }

        // Each response makes raft-rs send entries, which this member's disk would not accept.
        let is_heartbeat = message.raft.get_msg_type() == MessageType::MsgHeartbeatResponse;
        if is_heartbeat && is_stuck {
            return false;
        }

        let is_intact = recovery_id == 0;
        if is_intact {
            if has_changed {
                progress.resume();
            }
            return true;
        }
        if !has_changed && !must_wait {
            return true;
        }

        if has_changed {
            // The member's earlier acknowledgements no longer count.
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = message.raft.index.min(last_index) + 1;
        }

        if must_wait {
            progress.pause()
        } else {
            self.raw_node.raft.send_append(from)
        }
        false
    }

    /// Resumes replication to members that may have lost votes, once no lost vote can elect another
    /// leader. Appends a fence if a voter stays silent for too long.
    pub(crate) fn restore_trust(&mut self) {
        for position in 0..self.members.peers.len() {
            let peer = &self.members.peers[position];
            let id = peer.member.id;
            let recovery = peer.recovery;
            let Some(round) = recovery.distrusted_since else {
                continue;
            };

            let is_trusted = !peer.is_voter
                || self.have_trusted_voters_responded(round)
                || recovery.fence_index.is_some_and(|index| self.is_fence_effective(index));
            if is_trusted {
                self.members.peers[position].recovery.distrusted_since = None;
                if let Some(progress) = self.raw_node.raft.mut_prs().get_mut(id) {
                    progress.resume();
                    self.raw_node.raft.send_append(id);
                }
            } else if recovery.fence_index.is_none() && self.is_fence_due(round) {
                self.members.peers[position].recovery.fence_index = self.append_fence();
            }
        }
    }

    /// Returns whether all other trusted voters have responded to a heartbeat after `round`.
    fn have_trusted_voters_responded(&self, round: u64) -> bool {
        self.members
            .others()
            .filter(|peer| peer.is_voter && peer.recovery.distrusted_since.is_none())
            .all(|peer| peer.recovery.acked_round > round)
    }

    /// Returns whether every quorum contains an intact voter that holds the fence at `fence_index`.
    fn is_fence_effective(&self, fence_index: u64) -> bool {
        self.every_quorum_has(|peer| {
            let progress = self.raw_node.raft.prs().get(peer.member.id);
            progress.is_some_and(|progress| progress.matched >= fence_index)
        })
    }

    /// Returns whether the leader has waited long enough since `round`, and enough voters respond
    /// for a fence to take effect.
    fn is_fence_due(&self, round: u64) -> bool {
        let waited_ns = self.members.heartbeat_round.saturating_sub(round);
        if waited_ns < FENCE_AFTER_NS {
            return false;
        }

        self.every_quorum_has(|peer| {
            peer.member.id == self.raw_node.raft.id || peer.recovery.acked_round > round
        })
    }

    /// Returns whether every quorum contains an intact voter that satisfies `predicate`.
    fn every_quorum_has(&self, predicate: impl Fn(&PeerState) -> bool) -> bool {
        self.members.configuration().intersects_every_quorum(|id| {
            self.members.get(id).is_some_and(|peer| peer.recovery.is_intact() && predicate(peer))
        })
    }

    /// Appends the current configuration again as a fence, and returns its index. Returns `None`
    /// during a leader transfer or a reconfiguration.
    fn append_fence(&mut self) -> Option<u64> {
        let raft = &self.raw_node.raft;
        let configuration = self.members.configuration().clone();
        if !self.is_leader()
            || raft.lead_transferee.is_some()
            || raft.has_pending_conf()
            || configuration.is_joint()
        {
            return None;
        }

        let previous_last = raft.raft_log.last_index();
        self.propose_configuration(&configuration);

        // The log grows only if raft-rs has accepted the proposal.
        let last_index = self.raw_node.raft.raft_log.last_index();
        (last_index > previous_last).then_some(last_index)
    }

    /// Encodes the current round number as the context of a heartbeat.
    pub(crate) fn encode_heartbeat_round(&self) -> Bytes {
        Bytes::copy_from_slice(&self.members.heartbeat_round.to_le_bytes())
    }

    /// Records a granted vote or pre-vote, and returns the votes that raft-rs may count now. If the
    /// voter or this replica has lost anything, the vote counts only in a unanimous election.
    ///
    /// Votes for one term may be requested repeatedly, and a voter may have lost its disk in
    /// between. So its latest response counts, and raft-rs gets all votes whenever they are
    /// complete.
    pub(crate) fn tally_vote(&mut self, message: PeerMessage) -> Vec<Message> {
        let raft = &self.raw_node.raft;
        let vote = &message.raft;
        let is_current = match vote.get_msg_type() {
            MessageType::MsgRequestPreVoteResponse => {
                raft.state == StateRole::PreCandidate && vote.term == raft.term + 1
            }
            _ => raft.state == StateRole::Candidate && vote.term == raft.term,
        };
        // A vote from an earlier ballot must not replace a later response.
        if !is_current {
            return Vec::new();
        }
        let Some(MemberPiggyback { loss, .. }) = message.member_piggyback() else {
            return Vec::new();
        };

        let election = (self.raw_node.raft.term, self.raw_node.raft.state);
        let ballot = &mut self.recovery.ballot;
        if ballot.election != election {
            *ballot = Ballot { election, ..Ballot::default() };
        }

        let voters: Vec<u64> =
            self.members.others().filter(|peer| peer.is_voter).map(|peer| peer.member.id).collect();
        let vote = message.raft;
        ballot
            .granted
            .retain(|(earlier, _)| earlier.from != vote.from && voters.contains(&earlier.from));
        if voters.contains(&vote.from) {
            ballot.granted.push((vote.clone(), loss));
        }

        let granted = &ballot.granted;
        let is_unanimous = self.members.configuration().can_elect_unanimously(|voter| {
            if voter.id == self.raw_node.raft.id {
                return Some(self.recovery.state_loss);
            }
            let (_, loss) = granted.iter().find(|(vote, _)| vote.from == voter.id)?;
            Some(match loss {
                ReportedLoss::Nothing => StateLoss::Nothing,
                ReportedLoss::State { .. } => StateLoss::Votes,
                ReportedLoss::Records { .. } => StateLoss::Records,
            })
        });
        if is_unanimous {
            return granted.iter().map(|(vote, _)| vote.clone()).collect();
        }

        let are_both_intact =
            self.recovery.state_loss == StateLoss::Nothing && loss == ReportedLoss::Nothing;
        if are_both_intact { vec![vote] } else { Vec::new() }
    }
}

/// Outputs [`ConsensusOutput::StateLost`] for a replica that starts with a loss.
pub(crate) fn report_lost_state(
    group: GroupId,
    state_loss: StateLoss,
    out: &mut Vec<ConsensusOutput>,
) {
    let reason = match state_loss {
        StateLoss::Nothing => return,
        StateLoss::Records => "it stopped before its last records were flushed",
        StateLoss::Votes | StateLoss::Everything => "it has lost its state",
    };

    let reason = reason.to_owned();
    out.push(ConsensusOutput::StateLost { group, state_loss, reason });
}

/// Decodes the round number from the context of a heartbeat or its response.
pub(crate) fn decode_heartbeat_round(context: &[u8]) -> Option<u64> {
    context.try_into().ok().map(u64::from_le_bytes)
}
