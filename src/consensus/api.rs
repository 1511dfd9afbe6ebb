//! The inputs and outputs of the consensus state machine, and the types that they carry.

use bytes::Bytes;
use corelog_base::{
    EntryKind, GroupId, HardState, LogEntry, LogIndex, LogStart, Monotonic, NodeId, Offset,
    RaftMember, Term,
};

use crate::reconfiguration::TargetConfiguration;
use crate::{Configuration, PeerMessage};

/// The identity of the local replica, and the initial members of its Raft group.
///
/// A configuration in the log overrides these members. The local replica need not be one of them
/// yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSpec {
    pub group: GroupId,
    /// The id of the local replica. Every assignment gets a fresh id, which is never 0.
    pub replica_id: u64,
    /// The initial voters, with the preferred leader first.
    pub voters: Vec<RaftMember>,
    /// The initial members that receive the log but don't vote.
    pub learners: Vec<RaftMember>,
}

/// The Raft state of a group as recovered from the local log. The default is a group that has never
/// been written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoredRaftState {
    /// The stored term, vote and commit index.
    pub hard_state: HardState,
    /// The start of the log. Earlier entries have been deleted.
    pub start: LogStart,
    /// The last entry that is committed, and that the caller has already applied.
    pub settled_index: LogIndex,
    /// The term of the entry at `settled_index`.
    pub settled_term: Term,
    /// The offset that follows the entry at `settled_index`.
    pub settled_offset: Offset,
    /// The entries after `settled_index`, without gaps.
    pub entries: Vec<LogEntry>,
    /// The first index of each term in the log, in ascending order.
    pub term_starts: Vec<(LogIndex, Term)>,
    /// The index and data of the last configuration entry that is known to be committed. `None` if
    /// the members have never changed.
    pub configuration_entry: Option<(LogIndex, Bytes)>,
    /// The state that the replica may have lost before this start.
    pub state_loss: StateLoss,
    /// Whether a restored backup may have continued this log as its only voter. Such a log is never
    /// matched with a leader's by index and term.
    pub is_forked: bool,
    /// Whether the log may come from a backup that was restored undetected. See `contradiction.rs`.
    pub may_be_outdated: bool,
}

/// How much a replica may have lost of the entries that it acknowledged and the votes that it
/// granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StateLoss {
    /// The replica is intact.
    #[default]
    Nothing,
    /// Entries at the end of the log may be lost: the replica stopped uncleanly with a durability
    /// that does not flush them. Terms and votes are flushed with any durability.
    Records,
    /// Votes may be lost as well as entries. The entries that remain in the log are valid.
    Votes,
    /// The log is unusable: it is corrupt, or the replica has another disk under the same id. The
    /// replica accepts entries only after a snapshot from its leader.
    Everything,
}

impl StateLoss {
    /// Returns whether votes may be lost. Such a replica *has lost its state*: it never campaigns,
    /// and its vote doesn't count towards a majority.
    pub fn includes_votes(self) -> bool {
        matches!(self, Self::Votes | Self::Everything)
    }
}

/// A Raft snapshot: the start of a member's new log, and the application's state at that point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSnapshot {
    /// The start of the new log. Its offset is the first one that may be read.
    pub start: LogStart,
    /// The base offset of the first entry after the snapshot.
    pub next_offset: Offset,
    /// The application's state at the start of the new log. This crate does not interpret it.
    pub state: Bytes,
    /// The index and data of the last committed configuration entry, if any. A leader that sends
    /// the snapshot replaces this with its own.
    pub configuration_entry: Option<(LogIndex, Bytes)>,
}

/// The role of a replica in its Raft group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RaftRole {
    Leader,
    Follower,
    /// The replica requests votes or pre-votes.
    Candidate,
}

/// An event or command for the Raft groups of a core, passed to
/// [`Consensus::step`](crate::Consensus::step).
#[derive(Debug)]
pub enum ConsensusInput {
    /// Advances the election and heartbeat timers by one tick. Quiesced groups and leaders without
    /// other members are skipped.
    Tick,
    /// A Raft message from another node. A message for an unknown group is ignored.
    Peer(PeerMessage),
    /// Starts the local replica of a group from its recovered state.
    ///
    /// # Panics
    /// If the group already exists on this core.
    Create { spec: GroupSpec, restored: RestoredRaftState },
    /// Stops the local replica of a group, and drops its state in memory.
    Remove { group: GroupId },
    /// Starts an election now, unless the group has a leader. The campaign is repeated within
    /// milliseconds, because the other members of a new group may not have started yet.
    Campaign { group: GroupId },
    /// Sets the members that the group should have. Every replica gets this input, and the leader
    /// carries out the change.
    TargetConfiguration { group: GroupId, target: TargetConfiguration },
    /// Makes this replica the only member, because all others are permanently lost. Ignored if that
    /// has already happened, or if the replica has no usable log.
    ForceConfiguration {
        group: GroupId,
        /// The new identity under which this replica continues.
        survivor: RaftMember,
        /// A term above any that the lost members can have reached. The survivor leads in a higher
        /// one.
        term: Term,
    },
    /// Transfers the leadership to another replica. Ignored unless this replica leads and the other
    /// one has caught up.
    TransferLeadership {
        group: GroupId,
        /// The replica id of the new leader.
        to: u64,
    },
    /// Transfers the leadership to the member that is furthest ahead, and stops campaigning until
    /// [`ConsensusInput::Campaign`]. Used when the disk has failed or the process is about to stop.
    Resign { group: GroupId },
    /// Resigns in every group that has other members, as [`ConsensusInput::Resign`] does in one.
    ResignAll,
    /// Reports whether this core's disk currently accepts no writes, because it hangs or is full.
    /// If so, leaderships move to members whose disks work.
    DiskStuck(bool),
    /// The connections to another node have closed. The groups that it led elect a new leader at
    /// once. No other group sends a message.
    Unreachable { node: NodeId },
    /// Another node is reachable, but one of its cores may be unresponsive. Quiesced followers wake
    /// up to check their leaders on that node.
    Suspected { node: NodeId },
    /// Another node has become reachable. Its replicas are sent their missing entries at once. Must
    /// come before that node's messages: see `contradiction.rs`.
    Reachable { node: NodeId },
    /// Another node has a new data directory. Its replicas keep their ids, but not the logs for
    /// which they may have been refused: see [`ConsensusOutput::Contradicted`].
    DirectoryReplaced { node: NodeId },
    /// Requests the commit index from the leader, if this follower has entries that may be
    /// committed. The caller must mark the message by [`PeerMessage::set_awaits_commits`].
    RequestCommit { group: GroupId },
    /// Requests the commit index in every group, as [`ConsensusInput::RequestCommit`] does in one.
    RequestAllCommits,
    /// Proposes one entry for the leader to append. A refusal is reported by
    /// [`ConsensusOutput::ProposalRefused`].
    Propose { group: GroupId, kind: EntryKind, base_offset: Offset, data: Bytes },
    /// The local log has made all entries through `index` durable.
    Persisted {
        group: GroupId,
        index: LogIndex,
        /// The term of the entry at `index`. The input is ignored if that entry has been replaced.
        term: Term,
    },
    /// The local log has made this term and vote durable.
    HardStatePersisted { group: GroupId, hard_state: HardState },
    /// The entries that [`ConsensusOutput::ReadEntries`] requested for a lagging follower.
    /// `entries` is empty if the read failed.
    EntriesRead { group: GroupId, from: LogIndex, entries: Vec<LogEntry> },
    /// The start of the log has advanced. All earlier entries must have been applied.
    Compact { group: GroupId, start: LogStart },
    /// Reports whether the local log has corrupt records. The leader is notified, and other
    /// replicas are preferred as leaders.
    Corrupt { group: GroupId, is_corrupt: bool },
    /// Requests a rebuild from the leader, because the local log cannot be repaired. This takes
    /// effect only if enough other members hold all that this replica has acknowledged. Ignored if
    /// this replica leads.
    DiscardLog { group: GroupId, reason: String },
    /// Makes the leader send a snapshot to a follower with an empty log, even though the leader
    /// still has all entries.
    PreferSnapshot { group: GroupId },
    /// Sends a follower the snapshot that [`ConsensusOutput::SnapshotNeeded`] requested.
    SendSnapshot {
        group: GroupId,
        /// The replica id of the follower.
        to: u64,
        snapshot: LogSnapshot,
    },
}

/// An action or notification that consensus gives to its caller. The outputs of one group must be
/// handled in order.
#[derive(Debug)]
pub enum ConsensusOutput {
    /// Write these entries and this hard state to the log, and report their durability by
    /// [`ConsensusInput::Persisted`] and [`ConsensusInput::HardStatePersisted`]. If the log already
    /// has the index of the first entry, it is truncated there.
    Append { group: GroupId, entries: Vec<LogEntry>, hard_state: Option<HardState> },
    /// Send a Raft message to another node.
    Send { to: NodeId, message: PeerMessage },
    /// Apply these committed entries. Each entry is delivered once, in order.
    Committed {
        group: GroupId,
        entries: Vec<LogEntry>,
        /// Whether these and all earlier entries are durable locally. False if a quorum of other
        /// replicas committed them ahead of the local disk.
        is_durable: bool,
    },
    /// Committed entries that were delivered ahead of the local disk are now durable locally.
    Durable {
        group: GroupId,
        /// The last entry that is both committed and durable.
        through: LogIndex,
    },
    /// A new configuration of the group has taken effect. Replicas that lose their vote or their
    /// membership may leave once [`Configuration::is_joint`] is false.
    ConfigurationChanged { group: GroupId, configuration: Configuration },
    /// The term, the leader or the role of this replica has changed.
    Leadership {
        group: GroupId,
        term: Term,
        leader: Option<RaftMember>,
        role: RaftRole,
        /// The offset after the last entry of the local log.
        log_end: Offset,
    },
    /// This leader's opening entry is committed, so its commit index is up to date.
    LeaderReady { group: GroupId },
    /// A proposal was refused, because this replica does not lead or is transferring its
    /// leadership.
    ///
    /// All further proposals are refused until the next [`ConsensusOutput::Leadership`]. If the
    /// transfer fails, [`ConsensusOutput::Leadership`] and [`ConsensusOutput::LeaderReady`] are
    /// repeated for the same term.
    ProposalRefused { group: GroupId, base_offset: Offset },
    /// Read entries from the log for a lagging follower, and return them by
    /// [`ConsensusInput::EntriesRead`].
    ReadEntries { group: GroupId, from: LogIndex, bytes_max: u32 },
    /// A member cannot catch up from this leader's log. Reply with
    /// [`ConsensusInput::SendSnapshot`]. The output is repeated while the member still needs a
    /// snapshot.
    SnapshotNeeded { group: GroupId, member: RaftMember },
    /// Replace the local log with an empty one that starts at the leader's snapshot.
    ///
    /// Once the data that the snapshot covers has been fetched, stop the group with
    /// [`Consensus::stop_for_snapshot`](crate::Consensus::stop_for_snapshot). Create it again when
    /// the new log is durable. Report a failure with
    /// [`Consensus::retry_snapshot`](crate::Consensus::retry_snapshot).
    InstallSnapshot {
        group: GroupId,
        /// The unique id of this attempt to install a snapshot.
        install_id: u64,
        /// The node of the leader that sent the snapshot.
        leader: NodeId,
        /// The term, vote and commit index for the new log.
        hard_state: HardState,
        /// The loss that the replica still has to recover from after the install.
        state_loss: StateLoss,
        snapshot: LogSnapshot,
    },
    /// This replica may have lost entries or votes that others rely on. Its part in elections and
    /// commits is restricted until [`ConsensusOutput::Recovered`].
    StateLost {
        group: GroupId,
        state_loss: StateLoss,
        /// The cause of the loss, in words for an operator.
        reason: String,
    },
    /// This replica has recovered from a loss of state. Either it holds all lost entries again, or
    /// it was elected and its log is now authoritative.
    Recovered { group: GroupId },
    /// This replica is about to lead, but the last acknowledged entries may be gone, because too
    /// many members have lost entries.
    TailMayBeLost { group: GroupId },
    /// A leader's entries conflict with entries that this voter has committed. The voter keeps its
    /// log, and refuses that leader for as long as
    /// [`Consensus::contradicted_groups`](crate::Consensus::contradicted_groups) lists the group.
    Contradicted { group: GroupId, reason: String },
    /// The group's engine has failed, and the group was taken out of service on this node.
    Quarantined { group: GroupId, reason: String },
}

/// The replication status and health of one voter, as its leader sees them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftStatus {
    pub member: RaftMember,
    /// The time at which the voter last held all committed entries, or else the start of this
    /// leadership. `None` if the voter is in sync.
    pub out_of_sync_since: Option<Monotonic>,
    /// The time at which the voter's node was lost, if the node is reachable again but the voter
    /// has not been seen to catch up since. The voter may be in sync anyway, if only a connection
    /// was lost.
    pub rejoining_since: Option<Monotonic>,
    /// Whether the voter's node is lost, or the voter has not responded to this leader yet. It
    /// still counts as in sync for a while.
    pub is_unreachable: bool,
    /// Whether the voter has lost records and has not recovered them yet.
    pub is_recovering: bool,
    /// Whether some of the voter's records are corrupt.
    pub is_corrupt: bool,
    /// Whether the voter's disk currently accepts no writes, because it hangs or is full.
    pub is_disk_stuck: bool,
}

/// The memory limits of a core's Raft groups, and the condition of its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsensusLimits {
    /// The most bytes of entries that all leaders of the core keep in memory for lagging followers.
    /// Older entries are read from the log.
    ///
    /// Entries that are not yet committed or durable are kept beyond this limit. The log's
    /// admission control bounds those.
    pub window_bytes_max: u64,
    /// The largest share of `window_bytes_max` that one group may use.
    pub group_window_bytes_max: u64,
    /// Whether the disk currently accepts no writes, because it hangs or is full.
    pub is_disk_stuck: bool,
}

impl Default for ConsensusLimits {
    fn default() -> Self {
        Self { window_bytes_max: 64 << 20, group_window_bytes_max: 8 << 20, is_disk_stuck: false }
    }
}
