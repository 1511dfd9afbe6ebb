//! The members of one group, and the state that its leader tracks for each.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{ColdSort, LogIndex, Monotonic, NodeId, RaftMember};
use raft::RawNode;

use crate::api::RaftStatus;
use crate::configuration::Configuration;
use crate::flow::DeliveryCheck;
use crate::lost_state::PeerRecovery;
use crate::piggyback::MemberFlags;
use crate::store::RaftStore;

/// A limit on the time since a member last responded or caught up, with an allowance for the rare
/// heartbeats of a quiesced group.
#[derive(Clone, Copy)]
pub(crate) struct PeerTimeout {
    /// The limit in an active group.
    pub(crate) base: Duration,
    /// The extra time for a member that is not marked as silent. Zero in an active group.
    pub(crate) quiescence_grace: Duration,
}

/// When a replica's election timeout expires, beside those of its group's other voters.
#[derive(Clone, Copy)]
pub(crate) enum CampaignOrder {
    /// No voter is avoided as leader, or all are.
    Random,
    /// Before the avoided voters.
    Early,
    /// After the voters that are not avoided.
    Late,
}

/// One member of a group, with the state that a leader tracks for it beside the progress in
/// raft-rs.
pub(crate) struct PeerState {
    pub(crate) member: RaftMember,
    /// Whether the member votes. This includes the outgoing voters of a joint configuration.
    pub(crate) is_voter: bool,
    /// Whether the member is a voter once any joint configuration has ended.
    pub(crate) stays_voter: bool,
    /// The time of the member's last message, or the start of this leadership if that is later.
    pub(crate) last_contact: Monotonic,
    /// Whether no message has arrived from the member since its node was lost, or since this
    /// leadership began.
    pub(crate) is_silent: bool,
    /// The time at which the member's node last became unreachable while this replica led.
    pub(crate) disconnected_at: Option<Monotonic>,
    /// Whether the member's node has become reachable again. The member itself may not be running
    /// yet.
    pub(crate) has_reconnected: bool,
    /// The last time at which this leader saw the member hold all committed entries.
    caught_up_at: Option<Monotonic>,
    /// The highest commit index that was sent to the member.
    pub(crate) commit_sent: u64,
    /// The state of the check whether earlier appends have reached the member. See `flow.rs`.
    pub(crate) delivery_check: DeliveryCheck,
    /// The loss of state that the member has reported, and the progress of its recovery.
    pub(crate) recovery: PeerRecovery,
    /// The status flags from the member's last response.
    pub(crate) status: MemberFlags,
    /// The time at which the member was last sent a snapshot.
    pub(crate) snapshot_sent_at: Option<Monotonic>,
    /// The last entry covered by the snapshot that the member was sent. The leader retains all
    /// later entries, as if the member held this one.
    pub(crate) snapshot_index: Option<u64>,
}

impl PeerState {
    fn new(member: RaftMember, now: Monotonic) -> Self {
        Self {
            member,
            is_voter: false,
            stays_voter: false,
            last_contact: now,
            is_silent: false,
            disconnected_at: None,
            has_reconnected: false,
            caught_up_at: None,
            commit_sent: 0,
            delivery_check: DeliveryCheck::None,
            recovery: PeerRecovery::default(),
            status: MemberFlags::default(),
            snapshot_sent_at: None,
            snapshot_index: None,
        }
    }

    /// Returns whether this leader considers the member's node reachable.
    pub(crate) fn is_reachable(&self) -> bool {
        self.has_reconnected || !self.is_silent
    }

    /// Returns the duration of `timeout` for this member. A silent member gets no grace.
    fn time_allowed(&self, timeout: PeerTimeout) -> Duration {
        if self.is_silent {
            timeout.base
        } else {
            timeout.base.saturating_add(timeout.quiescence_grace)
        }
    }
}

/// The most replicas outside the configuration whose nodes are recorded for responses.
const NON_MEMBERS_MAX: usize = 16;

/// The current configuration of a group, with the liveness and health of each member.
pub(crate) struct GroupMembers {
    /// The id of the local replica.
    local_id: u64,
    configuration: Configuration,
    /// All members, including the local replica. The voters come first, in order of preference.
    pub(crate) peers: Vec<PeerState>,
    /// The replicas outside the local configuration that may need a response, newest last. The
    /// local log ends before they joined, or after they left.
    non_members: Vec<RaftMember>,
    /// The time at which this replica last became the leader.
    leader_since: Monotonic,
    /// The time of the leader's last tick, and the commit index at that time.
    last_tick: (Monotonic, u64),
    /// The last entry held by all members that can catch up, as reported by the leader.
    pub(crate) replicated_to_all: LogIndex,
    /// Whether the local disk currently accepts no writes, because it hangs or is full.
    pub(crate) is_disk_stuck: bool,
    /// Whether some records of the local replica are corrupt.
    pub(crate) is_corrupt: bool,
    /// The nodes whose replicas come last as leaders, whatever the order of the voters is.
    pub(crate) avoided_leaders: Arc<[NodeId]>,
    /// The round number that heartbeats carry. It increases on each tick: see `lease.rs`.
    pub(crate) heartbeat_round: u64,
}

impl GroupMembers {
    /// Starts to track the members of `configuration`. Replica `local_id` is one of them, or is
    /// about to join.
    ///
    /// # Errors
    /// If the configuration is invalid, or `local_id` is 0.
    pub(crate) fn new(local_id: u64, configuration: Configuration) -> Result<Self, String> {
        configuration.validate()?;
        if local_id == 0 {
            return Err("the local replica has the invalid id 0".to_owned());
        }

        let mut members = Self {
            local_id,
            avoided_leaders: Arc::default(),
            configuration: Configuration::default(),
            peers: Vec::new(),
            non_members: Vec::new(),
            leader_since: Monotonic(0),
            last_tick: (Monotonic(0), 0),
            replicated_to_all: LogIndex(0),
            is_disk_stuck: false,
            is_corrupt: false,
            heartbeat_round: 0,
        };
        members.set_configuration(Monotonic(0), configuration);
        Ok(members)
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Replaces the configuration, and keeps the tracked state of the members that remain.
    pub(crate) fn set_configuration(&mut self, now: Monotonic, configuration: Configuration) {
        let mut previous = std::mem::take(&mut self.peers);
        for member in configuration.members() {
            let mut peer = match previous.iter().position(|peer| peer.member == member) {
                Some(position) => previous.swap_remove(position),
                None => PeerState::new(member, now),
            };
            peer.stays_voter = configuration.voters.contains(&member);
            peer.is_voter = peer.stays_voter || configuration.outgoing_voters.contains(&member);
            self.peers.push(peer);
        }

        // Removed members may keep sending messages until they receive the new configuration.
        for peer in previous {
            self.record_non_member(peer.member);
        }

        self.configuration = configuration;
    }

    /// Records the node of a replica outside the configuration, so that responses can reach it.
    pub(crate) fn record_non_member(&mut self, member: RaftMember) {
        if self.get(member.id).is_some() {
            return;
        }

        self.non_members.retain(|other| other.id != member.id);
        self.non_members.push(member);
        if self.non_members.len() > NON_MEMBERS_MAX {
            self.non_members.remove(0);
        }
    }

    /// Sorts the members by leader preference, which is the order of the target's `voters`.
    /// Learners come last.
    pub(crate) fn sort_by_preference(&mut self, voters: &[RaftMember]) {
        self.peers.cold_sort_by_key(|peer| {
            let rank = voters.iter().position(|voter| *voter == peer.member);
            (!peer.is_voter, rank.unwrap_or(usize::MAX))
        });
    }

    /// Returns the members that are preferred to the local replica as leader.
    pub(crate) fn preferred_to_local(&self) -> impl Iterator<Item = &PeerState> {
        let rank = |(position, peer): (usize, &PeerState)| (self.is_avoided(peer), position);
        let local = self.peers.iter().enumerate().find(|(_, peer)| peer.member.id == self.local_id);
        let local_rank = local.map_or((true, usize::MAX), rank);

        let preferred =
            self.peers.iter().enumerate().filter(move |entry| rank(*entry) < local_rank);
        preferred.map(|(_, peer)| peer)
    }

    /// Returns when the local replica campaigns after an election timeout, beside the others.
    pub(crate) fn campaign_order(&self) -> CampaignOrder {
        if self.avoided_leaders.is_empty() {
            return CampaignOrder::Random;
        }

        let voters = self.peers.iter().filter(|peer| peer.is_voter);
        let mut avoided = voters.clone().filter(|peer| self.is_avoided(peer));
        let avoided_count = avoided.clone().count();
        if avoided_count == 0 || avoided_count == voters.count() {
            CampaignOrder::Random
        } else if avoided.any(|peer| peer.member.id == self.local_id) {
            CampaignOrder::Late
        } else {
            CampaignOrder::Early
        }
    }

    fn is_avoided(&self, peer: &PeerState) -> bool {
        self.avoided_leaders.contains(&peer.member.node)
    }

    /// Returns whether the local replica is the group's only member.
    pub(crate) fn is_sole_member(&self) -> bool {
        self.peers.len() == 1 && self.peers[0].member.id == self.local_id
    }

    /// Returns the tracked state of the member with this replica id.
    pub(crate) fn get(&self, id: u64) -> Option<&PeerState> {
        self.peers.iter().find(|peer| peer.member.id == id)
    }

    /// Returns the tracked state of the member with this replica id, for updating.
    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut PeerState> {
        self.peers.iter_mut().find(|peer| peer.member.id == id)
    }

    /// Returns replica `id` with its node, if it is a member or a recorded non-member.
    pub(crate) fn locate(&self, id: u64) -> Option<RaftMember> {
        if let Some(peer) = self.get(id) {
            return Some(peer.member);
        }

        self.non_members.iter().find(|member| member.id == id).copied()
    }

    /// Returns whether replica `id` has sent a message within `silence_max`. Always true for the
    /// local replica.
    pub(crate) fn is_responsive(&self, id: u64, now: Monotonic, silence_max: PeerTimeout) -> bool {
        if id == self.local_id {
            return true;
        }
        let Some(peer) = self.get(id) else {
            return false;
        };

        !peer.is_silent && now.since(peer.last_contact) <= peer.time_allowed(silence_max)
    }

    /// Returns whether this leader and the voters that are not silent form a majority.
    pub(crate) fn has_responsive_majority(&self) -> bool {
        let voters = self.peers.iter().filter(|peer| peer.is_voter);
        let (responsive, silent): (Vec<&PeerState>, Vec<&PeerState>) =
            voters.partition(|peer| peer.member.id == self.local_id || !peer.is_silent);
        responsive.len() > silent.len()
    }

    /// Returns the replica ids of the other members on `node`.
    pub(crate) fn ids_on_node(&self, node: NodeId) -> impl Iterator<Item = u64> {
        self.others().filter(move |peer| peer.member.node == node).map(|peer| peer.member.id)
    }

    /// Returns all members except the local replica, voters first.
    pub(crate) fn others(&self) -> impl DoubleEndedIterator<Item = &PeerState> {
        self.peers.iter().filter(|peer| peer.member.id != self.local_id)
    }

    /// Resets the tracked state of all members, because the local replica has become the leader.
    pub(crate) fn reset_for_new_leader(&mut self, now: Monotonic, committed: u64) {
        self.leader_since = now;
        self.last_tick = (now, committed);

        for peer in &mut self.peers {
            peer.last_contact = now;
            peer.is_silent = true;
            peer.caught_up_at = None;
            peer.has_reconnected = false;
            peer.commit_sent = 0;
            peer.delivery_check = DeliveryCheck::None;
            peer.recovery = PeerRecovery::default();
            peer.snapshot_sent_at = None;
            peer.snapshot_index = None;
        }
    }

    /// Updates the time at which each member last held all committed entries. Called on each tick,
    /// and when the opening entry commits.
    pub(crate) fn update_caught_up_times(&mut self, raw_node: &RawNode<RaftStore>, now: Monotonic) {
        for position in 0..self.peers.len() {
            self.peers[position].caught_up_at = self.caught_up_at(&self.peers[position], raw_node);
        }
        self.last_tick = (now, raw_node.raft.raft_log.committed);
    }

    /// Returns the last time at which `peer` is known to have held all committed entries.
    ///
    /// Under steady load, the slowest member never holds all that is committed now. But it soon
    /// holds what was committed at the last tick, and then counts as caught up at that time.
    fn caught_up_at(&self, peer: &PeerState, raw_node: &RawNode<RaftStore>) -> Option<Monotonic> {
        let matched = match_index(raw_node, peer);
        let (tick_time, committed_at_tick) = self.last_tick;

        if matched >= raw_node.raft.raft_log.committed {
            peer.caught_up_at.max(Some(peer.last_contact))
        } else if matched >= committed_at_tick && peer.last_contact >= tick_time {
            peer.caught_up_at.max(Some(tick_time))
        } else {
            peer.caught_up_at
        }
    }

    /// Returns how many committed entries `peer` lacks, and when it last had all. Returns `None` if
    /// it lacks none.
    pub(crate) fn lag(
        &self,
        peer: &PeerState,
        raw_node: &RawNode<RaftStore>,
    ) -> Option<(u64, Monotonic)> {
        let progress = raw_node.raft.prs().get(peer.member.id)?;

        // If the member has acknowledged nothing to this leader, assume that it has all entries
        // before the next probe.
        let last_index = match progress.matched {
            0 => progress.next_idx.saturating_sub(1),
            matched => matched,
        };

        let missing = raw_node.raft.raft_log.committed.saturating_sub(last_index);
        if missing == 0 {
            return None;
        }

        let caught_up_at = self.caught_up_at(peer, raw_node);
        Some((missing, caught_up_at.unwrap_or(self.leader_since)))
    }

    /// Returns whether member `id` is intact and holds all that was committed at the last tick.
    /// Such a member can help to commit, or take over, at once.
    pub(crate) fn is_caught_up(&self, raw_node: &RawNode<RaftStore>, id: u64) -> bool {
        self.get(id).is_some_and(|peer| {
            peer.recovery.is_intact() && match_index(raw_node, peer) >= self.last_tick.1
        })
    }

    /// Returns the status flags that member `id` last reported. For the local replica, returns its
    /// own corruption and disk flags.
    fn health(&self, id: u64) -> MemberFlags {
        if id == self.local_id {
            MemberFlags {
                is_corrupt: self.is_corrupt,
                is_disk_stuck: self.is_disk_stuck,
                ..MemberFlags::default()
            }
        } else {
            self.get(id).map(|peer| peer.status).unwrap_or_default()
        }
    }

    /// Returns whether some records of member `id` are corrupt.
    pub(crate) fn is_corrupt(&self, id: u64) -> bool {
        self.health(id).is_corrupt
    }

    /// Returns whether the local disk is stuck, and a voter with a working disk could take over
    /// now.
    pub(crate) fn has_healthier_successor(&self, raw_node: &RawNode<RaftStore>) -> bool {
        if !self.is_disk_stuck {
            return false;
        }

        self.others().any(|peer| {
            let is_healthy = peer.stays_voter && !peer.is_silent && !peer.status.is_disk_stuck;
            is_healthy && self.is_caught_up(raw_node, peer.member.id)
        })
    }

    /// Returns the id of the best next leader among the intact voters that responded within
    /// `silence_max`. The criteria are, in order: caught up, working disk, no corruption, a node
    /// that is not avoided, longest log, and preference.
    pub(crate) fn best_successor(
        &self,
        raw_node: &RawNode<RaftStore>,
        now: Monotonic,
        silence_max: PeerTimeout,
    ) -> Option<u64> {
        let eligible = self.others().filter(|peer| {
            let is_responsive = now.since(peer.last_contact) <= peer.time_allowed(silence_max);
            peer.stays_voter && peer.recovery.is_intact() && is_responsive
        });

        // `max_by_key` returns the last of equals, so the reversal picks the preferred voter.
        let best = eligible.rev().max_by_key(|peer| {
            let status = peer.status;
            let is_caught_up = self.is_caught_up(raw_node, peer.member.id);
            let health = (!status.is_disk_stuck, !status.is_corrupt);
            (is_caught_up, health, !self.is_avoided(peer), match_index(raw_node, peer))
        });
        best.map(|peer| peer.member.id)
    }

    /// Returns the last entry that all other members hold, ignoring those that need a snapshot
    /// anyway. Returns `u64::MAX` if no member is left.
    pub(crate) fn replicated_to_others(&self, raw_node: &RawNode<RaftStore>) -> LogIndex {
        let start = raw_node.store().start_index().0;

        let mut replicated = u64::MAX;
        for peer in self.others() {
            // A member whose log ends before our start needs a snapshot wherever the start moves,
            // unless it was already sent one. The log of a member that has not responded to this
            // leader is unknown, so entries are retained for it.
            let snapshot_index = peer.snapshot_index.unwrap_or(0);
            let last_index = estimated_last_index(raw_node, peer).max(snapshot_index);
            let is_log_known = last_index > 0 || !peer.recovery.is_intact();
            let needs_snapshot = is_log_known && last_index + 1 < start;
            if !needs_snapshot {
                replicated = replicated.min(last_index);
            }
        }

        LogIndex(replicated)
    }

    /// Returns the last entry that is durable on a quorum of voters that are not corrupt and have
    /// lost nothing.
    pub(crate) fn replicated_to_intact_quorum(&self, raw_node: &RawNode<RaftStore>) -> LogIndex {
        let intact_index = |id| match self.get(id) {
            Some(peer) if peer.recovery.is_intact() && !self.is_corrupt(id) => {
                match_index(raw_node, peer)
            }
            _ => 0,
        };

        let mut replicated = 0;
        for peer in &self.peers {
            let index = intact_index(peer.member.id);
            let is_on_quorum =
                self.configuration.has_quorum(|voter| intact_index(voter.id) >= index);
            if is_on_quorum {
                replicated = replicated.max(index);
            }
        }

        LogIndex(replicated)
    }

    /// Returns the last entry that is durable on `count` voters, or on all voters if there are
    /// fewer.
    pub(crate) fn replicated_to(&self, raw_node: &RawNode<RaftStore>, count: usize) -> LogIndex {
        let voters = self.peers.iter().filter(|peer| peer.is_voter);
        let mut indexes: Vec<u64> = voters.map(|peer| match_index(raw_node, peer)).collect();
        indexes.sort_unstable_by(|a, b| b.cmp(a));
        indexes.truncate(count);
        LogIndex(indexes.last().copied().unwrap_or(0))
    }

    /// Returns the status of every voter as the leader sees it. A voter is in sync if it is intact
    /// and has caught up within `lag_max`.
    pub(crate) fn voter_statuses(
        &self,
        raw_node: &RawNode<RaftStore>,
        now: Monotonic,
        lag_max: PeerTimeout,
    ) -> impl Iterator<Item = RaftStatus> {
        self.peers.iter().filter(|peer| peer.is_voter).map(move |peer| {
            let is_local = peer.member.id == self.local_id;
            let caught_up_at = self.caught_up_at(peer, raw_node);

            let is_recent =
                caught_up_at.is_some_and(|time| now.since(time) <= peer.time_allowed(lag_max));
            let is_in_sync = is_local || (peer.recovery.is_intact() && is_recent);
            let out_of_sync_since =
                if is_in_sync { None } else { Some(caught_up_at.unwrap_or(self.leader_since)) };

            let rejoining_since = peer.disconnected_at.filter(|disconnected_at| {
                peer.is_reachable() && caught_up_at.is_none_or(|time| time <= *disconnected_at)
            });

            RaftStatus {
                member: peer.member,
                out_of_sync_since,
                rejoining_since,
                is_unreachable: !is_local && !peer.is_reachable(),
                is_recovering: !peer.recovery.is_intact(),
                is_corrupt: self.is_corrupt(peer.member.id),
                is_disk_stuck: self.health(peer.member.id).is_disk_stuck,
            }
        })
    }
}

/// Returns the last entry of the leader's log that `peer` is taken to have. After a loss, its
/// acknowledgements no longer count, so this is the end of the log that it reported.
fn estimated_last_index(raw_node: &RawNode<RaftStore>, peer: &PeerState) -> u64 {
    let Some(progress) = raw_node.raft.prs().get(peer.member.id) else {
        return 0;
    };

    if progress.matched == 0 && !peer.recovery.is_intact() {
        progress.next_idx.saturating_sub(1)
    } else {
        progress.matched
    }
}

/// Returns Raft's match index: the last entry of the leader's log that is durable on `peer`.
fn match_index(raw_node: &RawNode<RaftStore>, peer: &PeerState) -> u64 {
    let progress = raw_node.raft.prs().get(peer.member.id);
    progress.map_or(0, |progress| progress.matched)
}
