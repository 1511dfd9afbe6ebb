//! What goes into the machine, and what comes out of it.

use bytes::Bytes;
use corelog_base::{
    Entry, EntryKind, GroupId, HardState, LogIndex, LogStart, Member, Monotonic, NodeId, Offset,
    Term,
};

use crate::reconfiguration::TargetConfiguration;
use crate::{Configuration, PeerMessage};

/// Who a replica is, and with whom it agrees unless its log says otherwise. It may be none of them yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spec {
    pub group: GroupId,
    /// This replica's id: fresh for every assignment, never 0.
    pub me: u64,
    /// The preferred leader first.
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
}

/// What the log knows of a group. The default is a group that has never been written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Restored {
    pub hard_state: HardState,
    pub start: LogStart,
    /// Up to here everything is committed, and applied by whoever restores.
    pub settled_index: LogIndex,
    pub settled_term: Term,
    pub settled_offset: Offset,
    /// After `settled_index`, contiguous.
    pub entries: Vec<Entry>,
    /// Where each term begins, ascending.
    pub terms: Vec<(LogIndex, Term)>,
    /// The last entry with members that is known to be committed: its index and its data. None if the
    /// members have never changed.
    pub members: Option<(LogIndex, Bytes)>,
    pub forgot: StateLoss,
    /// A restored copy may have continued this log alone. It is never matched with a leader's by index and term.
    pub is_forked: bool,
    /// The log may be a backup that nobody has noticed: see `contradiction.rs`.
    pub may_be_outdated: bool,
}

/// What a replica may have lost of what it has told the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StateLoss {
    #[default]
    Nothing,
    /// Entries at the end of its log: it stopped uncleanly with a durability that does not flush
    /// them. Terms and votes are flushed with any durability.
    Records,
    /// Votes too. What its log holds is sound.
    Votes,
    /// Anything: another disk under the same id, or a corrupt log. It takes entries once its leader has
    /// said where its log begins.
    Everything,
}

impl StateLoss {
    /// The replica has lost its state: it never campaigns, and its vote doesn't count.
    pub fn is_state(self) -> bool {
        matches!(self, Self::Votes | Self::Everything)
    }
}

/// A snapshot: where a member's new log starts, and the state as of there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSnapshot {
    /// The offset in it is the first that may be read.
    pub start: LogStart,
    /// The offset before the first entry.
    pub next_offset: Offset,
    /// What is known besides, as of there: opaque here.
    pub state: Bytes,
    /// As in [`Restored`]. A leader's own take its place.
    pub members: Option<(LogIndex, Bytes)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Leader,
    Follower,
    /// Campaigns, or asks whether it would win one.
    Candidate,
}

/// What happens to the groups.
#[derive(Debug)]
pub enum In {
    /// The clock has moved by one tick, for every group with more than one member.
    Tick,
    /// From another broker. An unknown group is ignored.
    Peer(PeerMessage),
    /// # Panics
    /// If the group is here already.
    Create {
        spec: Spec,
        restored: Restored,
    },
    Remove {
        group: GroupId,
    },
    /// Campaign now, and again within milliseconds while there is no leader: the other
    /// members of a new group may not know of it yet. A present leader is not disturbed.
    Campaign {
        group: GroupId,
    },
    /// What the group's members shall be. Each replica is told, and the leader sees to it.
    TargetConfiguration {
        group: GroupId,
        wish: TargetConfiguration,
    },
    /// All other members are lost for good: this replica goes on as this only member, in a term above this one.
    /// Ignored if it is that already, or has no usable log.
    Force {
        group: GroupId,
        me: Member,
        term: Term,
    },
    /// Hand the leadership to a replica. Ignored unless this one leads and that one has kept up.
    Transfer {
        group: GroupId,
        to: u64,
    },
    /// Hand the leadership to the member that is furthest ahead, and campaign no more,
    /// until `Campaign`: the disk has failed, or the process is about to stop.
    GiveUp {
        group: GroupId,
    },
    /// The same for every group.
    GiveUpAll,
    /// Whether this core's disk takes nothing at present, because it hangs or is full. What is led here goes to members
    /// whose disks work.
    Stuck(bool),
    /// Another node's sockets have closed. The groups that it led elect a new leader now; no other
    /// group says a word.
    Unreachable {
        node: NodeId,
    },
    /// Some core of another node may be silent, while the node is there.
    Doubted {
        node: NodeId,
    },
    /// Another node can be reached (again): what its replicas miss is sent at once.
    Reachable {
        node: NodeId,
    },
    /// One entry for the leader to append. Refused by `Out::Refused`.
    Propose {
        group: GroupId,
        kind: EntryKind,
        base_offset: Offset,
        data: Bytes,
    },
    /// Entries up to this one are durable.
    Persisted {
        group: GroupId,
        index: LogIndex,
        term: Term,
    },
    HardStatePersisted {
        group: GroupId,
        hard_state: HardState,
    },
    /// What `Out::Read` asked for; empty if it could not be read.
    Fetched {
        group: GroupId,
        from: LogIndex,
        entries: Vec<Entry>,
    },
    /// The log begins here now; what lies before it has been applied.
    Compact {
        group: GroupId,
        start: LogStart,
    },
    /// Whether records are corrupt in the log of this replica. Its leader is told, and others lead rather than this
    /// one.
    Corrupt {
        group: GroupId,
        is_corrupt: bool,
    },
    /// This log cannot be repaired: it is to be rebuilt from the leader, if all other members hold what it has
    /// acknowledged. Else nothing comes of it. Ignored if this replica leads.
    DiscardLog {
        group: GroupId,
        why: String,
    },
    /// A follower without any entry is better sent a snapshot, although this log has all entries.
    PreferSnapshot {
        group: GroupId,
    },
    /// What `Out::SnapshotNeeded` asked for.
    SendSnapshot {
        group: GroupId,
        to: u64,
        beginning: LogSnapshot,
    },
}

/// What must be done. In order, for each group.
#[derive(Debug)]
pub enum Out {
    /// Make durable, and say so by `In::Persisted` and `In::HardStatePersisted`. The first entry
    /// may cut off what the log has from its index on.
    Append {
        group: GroupId,
        entries: Vec<Entry>,
        hard_state: Option<HardState>,
    },
    Send {
        to: NodeId,
        message: PeerMessage,
    },
    /// These entries are committed; each is given once, in order. Unless others have decided without this
    /// replica's disk, they are durable here, and so is all that was given before.
    Committed {
        group: GroupId,
        entries: Vec<Entry>,
        is_durable: bool,
    },
    /// What was given up to here has become durable here.
    Durable {
        group: GroupId,
        upto: LogIndex,
    },
    /// The group has other members from here on. Those who lose their vote, or are none any more, may go once
    /// [`Configuration::is_joint`] is false.
    Members {
        group: GroupId,
        configuration: Configuration,
    },
    /// Said when any of it changes. `log_end` is the offset after the last entry.
    Leadership {
        group: GroupId,
        term: Term,
        leader: Option<Member>,
        role: Role,
        log_end: Offset,
    },
    /// This leader's opening entry is committed: it knows what is committed.
    Ready {
        group: GroupId,
    },
    /// The proposal was not taken, nor is any other until `Leadership` is said again: this replica
    /// does not lead, or hands its leadership over. If that comes to nothing, `Leadership` and
    /// `Ready` are said again for the same term.
    Refused {
        group: GroupId,
        base_offset: Offset,
    },
    /// Read entries from the log for a follower, and give them by `In::Fetched`.
    Read {
        group: GroupId,
        from: LogIndex,
        bytes_max: u32,
    },
    /// This member's log cannot go on with what this leader's has: answer with `In::SendSnapshot`. Said again
    /// after a while.
    SnapshotNeeded {
        group: GroupId,
        member: Member,
    },
    /// The log of this replica is to hold nothing, and begin there. Once what lies before is at hand, end the group by
    /// [`Consensus::end`](crate::Consensus::end), and create it again once that is durable. If it comes to nothing, say
    /// so by [`Consensus::retry_snapshot`](crate::Consensus::retry_snapshot).
    InstallSnapshot {
        group: GroupId,
        /// Of this begin: no other one has it.
        number: u64,
        /// The leader whose log begins there.
        leader: NodeId,
        hard_state: HardState,
        forgot: StateLoss,
        beginning: LogSnapshot,
    },
    /// This replica has lost something that others rely on. It neither leads nor decides
    /// anything until `Recovered`; the reason is for whoever asks about the cluster's health.
    StateLost {
        group: GroupId,
        forgot: StateLoss,
        why: String,
    },
    /// This replica holds again all that it had lost. Or it was elected, and what it has is all that there
    /// is.
    Recovered {
        group: GroupId,
    },
    /// This replica is about to lead, and so many members have lost something that nobody may have the end of
    /// what was acknowledged.
    Shortened {
        group: GroupId,
    },
    /// A leader has other entries where this voter has committed ones. The voter keeps its log and refuses that leader,
    /// for as long as [`Consensus::contradicted`](crate::Consensus::contradicted) names the group.
    Contradicted {
        group: GroupId,
        why: String,
    },
    /// The engine failed: the group is out of use on this broker.
    Quarantined {
        group: GroupId,
        reason: String,
    },
}

/// One member of a group, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    pub member: Member,
    /// When it last held all that was committed, or since when this leader has waited for that.
    /// None if it is in sync.
    pub behind_since: Option<Monotonic>,
    /// Its node was lost then and is there again, and it has not held all that was committed since, or has said
    /// nothing yet. It may be in sync all the same: a connection may have been lost only.
    pub back_since: Option<Monotonic>,
    /// Its node is lost, or it has not answered this leader yet. It counts as in sync for a while all the same.
    pub is_away: bool,
    /// It has lost records, and holds them not yet again.
    pub has_forgotten: bool,
    /// Some of its records are corrupt.
    pub is_corrupt: bool,
    /// Its disk takes nothing at present: it hangs, or is full.
    pub is_stuck: bool,
}

/// What a core's groups may take, and how its disk is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// What all leaders of the core together keep in memory for followers that lag; behind it
    /// followers are read for from the log. What is not committed or not durable yet is kept
    /// beyond that: it is the log's admission that bounds it.
    pub window_bytes_max: u64,
    /// Of that, for one group.
    pub group_window_bytes_max: u64,
    /// This node's disk has little room.
    pub is_short: bool,
    /// It takes nothing at present.
    pub is_stuck: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            window_bytes_max: 64 << 20,
            group_window_bytes_max: 8 << 20,
            is_short: false,
            is_stuck: false,
        }
    }
}
