//! Tracks what corelog owes: which records it must serve, which must at least stay on some disk,
//! and which Raft groups may wait for the operator.
//!
//! This is bookkeeping only. It accesses no disk and no broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use corelog_base::{Monotonic, NodeId, Offset};
use corelog_broker::PartitionKey;

use super::marks::RecordId;
use super::topics::Topic;

/// A set of node ids.
pub(super) type Nodes/*>NodeSet*/ = BTreeSet<NodeId>;

/// The guarantee that corelog owes for a record, from weakest to strongest. After the
/// acknowledgement, a claim only gets weaker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Claim/*>RecordClaim*/ {
    /// Nothing is owed: the nemesis has destroyed the record, or the operator has given it up.
    Nothing,
    /// The record was sent, and has no acknowledgement that counts.
    Unanswered/*>Unacknowledged*/,
    /// The record must stay on some disk. Only corrupt replicas, old directories or logs that were
    /// set aside hold it.
    Kept/*>OnDisk*/,
    /// The record must be served until the partition's move ends. Only replicas that the move
    /// removes hold it.
    UntilMoved/*>ServedUntilMoved*/,
    /// Each replica must serve the record.
    Served,
}

/// The ledger's entry for a record or an offset commit that a client has sent.
#[derive(Clone, Debug)]
pub(super) struct Record/*>TrackedRecord*/ {
    /// The topic that stores the record.
    pub topic: Topic,
    /// The topic whose deletion removes the record. It differs from `topic` only for a committed
    /// offset.
    pub about/*>subject_topic*/: Topic,
    /// Whether the record is in a transaction whose commit was acknowledged.
    pub is_committed: bool,
    pub sent/*>sent_at*/: Monotonic,
    /// Whether later records share this record's key, so that compaction may remove it.
    pub is_superseded: bool,
    /// The record's offset, once it is acknowledged.
    pub offset: Option<Offset>,
    /// The record's claim, before [`Ledger::claim`] applies the permitted deletions.
    pub claim: Claim,
}

impl Record {
    /// Creates the entry of a record that is not acknowledged yet.
    pub(super) fn new(topic: Topic, sent_at: Monotonic) -> Self {
        Self {
            topic,
            about: topic,
            is_committed: false,
            sent: sent_at,
            is_superseded: false,
            offset: None,
            claim: Claim::Unanswered,
        }
    }
}

/// The time during which a setting permits deleting records. It covers all records that were sent
/// before the setting was confirmed as reverted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Permit/*>DeletionWindow*/ {
    /// The setting was never in effect.
    #[default]
    Never,
    /// The setting may be in effect, so any record may be deleted.
    Open,
    /// The setting was reverted. Records that were sent up to this time may be deleted.
    Until(Monotonic),
}

impl Permit {
    /// Ends the window at `end`, if it is open.
    pub(super) fn close(&mut self, end: Monotonic) {
        if *self == Self::Open {
            *self = Self::Until(end);
        }
    }

    /// Returns whether the record was sent before the window ended, and so may be deleted.
    fn covers(self, record: &Record) -> bool {
        match self {
            Self::Never => false,
            Self::Open => true,
            Self::Until(end) => record.sent <= end,
        }
    }
}

/// The damage to the replicas of one Raft group, and whether it has cost the group its quorum.
#[derive(Clone, Debug, Default)]
pub(super) struct Quorum/*>QuorumDamage*/ {
    /// Each set of voters that the group may have had since the cluster was last healthy.
    pub configurations: BTreeSet<Nodes>,
    /// The nodes whose replica has a deleted or corrupt file. A node may detect that at any later
    /// time, so it stays here until its disk is replaced.
    pub corrupt: Nodes,
    /// The nodes on which a bit of each record's batch was flipped. They count as intact for all
    /// other records.
    pub rotten/*>corrupt_records*/: BTreeMap<RecordId, Nodes>,
    /// The nodes that may have lost acknowledged but unflushed records since the cluster was last
    /// healthy.
    pub unflushed/*>lost_unflushed*/: Nodes,
    /// Whether the group may stay unavailable until the operator acts, because at some moment a
    /// configuration had no intact majority.
    pub may_wait/*>may_need_operator*/: bool,
    /// Whether the group has lacked an intact majority even apart from flipped bits in records.
    /// Such flips cost only their offsets, and writes must continue.
    pub may_refuse_writes: bool,
}

impl Quorum {
    /// Returns whether each record is intact on a majority of each configuration, without the
    /// `lost` nodes.
    fn holds/*>has_majority_for_each_record*/(&self, lost: &Nodes) -> bool {
        self.has_majority(lost)
            && self
                .rotten
                .values()
                .all(|corrupt| self.has_majority(&(lost | corrupt)))
    }

    /// Returns whether each configuration has a majority of intact replicas, without the `lost`
    /// nodes. Ignores flipped bits in records.
    fn has_majority(&self, lost: &Nodes) -> bool {
        let is_intact = |node: &&NodeId| {
            [lost, &self.corrupt, &self.unflushed]
                .iter()
                .all(|nodes| !nodes.contains(node))
        };
        self.configurations
            .iter()
            .all(|voters| 2 * voters.iter().filter(is_intact).count() > voters.len())
    }

    /// Returns whether any replica has a deleted file or a flipped bit.
    pub(super) fn is_damaged/*>has_corruption*/(&self) -> bool {
        !self.corrupt.is_empty() || self.rotten.values().any(|nodes| !nodes.is_empty())
    }
}

/// The nodes to which the latest metadata assigns a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Assignment/*>ReplicaNodes*/ {
    /// The nodes of the current replicas.
    pub replicas: Nodes,
    /// The nodes that the partition moves to. Equal to `replicas` without a move.
    pub target: Nodes,
    /// All nodes that may have a replica.
    pub members: Nodes,
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = |nodes: &Nodes| Vec::from_iter(nodes.iter().map(|node| node.0));
        write!(
            f,
            "on {:?} for {:?}",
            ids(&self.replicas),
            ids(&self.target)
        )
    }
}

/// The ledger's entry for a topic's only partition: its replicas, their damage, and the permitted
/// deletions.
#[derive(Clone, Debug)]
pub(super) struct Partition/*>TrackedPartition*/ {
    pub key: PartitionKey,
    pub assignment: Assignment,
    pub quorum: Quorum,
    /// The window in which retention may delete records.
    pub retention: Permit,
    /// The window in which compaction may remove superseded records.
    pub compaction: Permit,
    /// The highest offset of any DeleteRecords request. Records below it may be deleted.
    pub trimmed/*>trimmed_before*/: Offset,
    /// The nodes that the operator has declared lost. They may be alive, but their acknowledgements
    /// don't count.
    pub given_up/*>declared_lost*/: Nodes,
    /// The nodes whose newest segment was deleted while they ran, each with the number of that
    /// process. The process may keep writing to the unlinked file, which can't be read.
    pub unlinked/*>unlinked_writers*/: BTreeMap<NodeId, u64>,
}

/// All records that clients have sent, and the faults and commands that decide what corelog still
/// owes for them.
#[derive(Default)]
pub(super) struct Ledger/*>ClaimLedger*/ {
    /// All records that were sent, indexed by [`RecordId`].
    pub records: Vec<Record>,
    /// The partition of each topic, in the order of [`Topic::ALL`]. Empty until the topics are
    /// created.
    pub partitions: Vec<Partition>,
    /// The damage to the metadata's Raft group.
    pub metadata: Quorum,
    /// The voters and learners in the latest metadata.
    pub members: Nodes,
    /// The nodes that have lost their state since the cluster was last healthy.
    pub wounded/*>lost_state*/: Nodes,
    /// The restored single nodes that no peer has connected to yet. Records that they acknowledge
    /// only have to stay on their disks.
    pub forks/*>forked_nodes*/: Nodes,
    /// The node that can't be started, if any. Its disk is intact.
    pub dead/*>dead_node*/: Option<NodeId>,
    /// The window in which the operator ignored health's advice to finalize an upgrade. Each node's
    /// own retention may delete records then.
    pub unfinalized/*>unfinalized_upgrade*/: Permit,
    /// Whether [`Topic::Renewed`] is deleted and not yet created again.
    is_deleted/*>is_renewed_deleted*/: bool,
    /// Whether the deletion of [`Topic::Renewed`] was ever requested.
    was_deleted/*>was_renewed_deleted*/: bool,
    /// Whether a deletion of [`Topic::Renewed`] may still take effect at any time, or may have been
    /// undone.
    pub is_deletion_open/*>is_deletion_in_doubt*/: bool,
    /// Whether a lost quorum may have left a transaction open until it is aborted by hand.
    has_lost_transactions/*>may_transactions_hang*/: bool,
}

impl Ledger {
    /// Starts tracking a topic that was just created, or created again.
    pub(super) fn add/*>add_topic*/(&mut self, topic: Topic, key: PartitionKey) {
        // Only the last topic is ever created again, so this drops no other entry.
        self.partitions.truncate(topic as usize);
        self.partitions.push(Partition {
            key,
            assignment: Assignment::default(),
            quorum: Quorum::default(),
            retention: Permit::Never,
            compaction: match topic {
                Topic::Compacted => Permit::Open,
                _ => Permit::Never,
            },
            trimmed: Offset(0),
            given_up: Nodes::new(),
            unlinked: BTreeMap::new(),
        });
        self.is_deleted = false;
    }

    /// Returns the entry of a topic's only partition.
    pub(super) fn of/*>partition_mut*/(&mut self, topic: Topic) -> &mut Partition {
        &mut self.partitions[topic as usize]
    }

    /// Enters a record that is about to be sent, and returns its id.
    pub(super) fn send/*>add_record*/(&mut self, mut record: Record) -> RecordId {
        if self.may_be_deleted(record.about) {
            record.claim = Claim::Nothing;
        }
        self.records.push(record);
        (self.records.len() - 1) as RecordId
    }

    /// Notes that `leader` has acknowledged a record at `offset`. The record is owed from now on,
    /// unless it was released, the leader was declared lost, or most replicas write to unlinked
    /// files.
    pub(super) fn acknowledge(&mut self, id: RecordId, offset: Offset, leader: NodeId) {
        let record = &mut self.records[id as usize];
        record.offset = Some(offset);
        let partition = &self.partitions[record.topic as usize];
        let replicas = &partition.assignment.replicas;
        let is_majority_unlinked = 2 * replicas
            .iter()
            .filter(|node| partition.unlinked.contains_key(node))
            .count()
            > replicas.len();
        if record.claim == Claim::Unanswered && !partition.given_up.contains(&leader) && !is_majority_unlinked {
            record.claim = if self.forks.contains(&leader) {
                Claim::Kept
            } else {
                Claim::Served
            };
        }
    }

    /// Returns what is owed for a record, given the deletions that settings and commands permit.
    /// Nothing is owed for an unacknowledged record.
    pub(super) fn claim/*>effective_claim*/(&self, id: RecordId) -> Claim {
        let record = &self.records[id as usize];
        let partition = &self.partitions[record.topic as usize];
        let is_unprotected = !matches!(
            record.topic,
            Topic::Kept | Topic::Compacted | Topic::Written | Topic::Renewed
        );
        let may_be_removed = partition.retention.covers(record)
            || self.may_be_deleted(record.about)
            || is_unprotected && self.unfinalized.covers(record)
            || record.is_superseded && partition.compaction.covers(record)
            || record
                .offset
                .is_none_or(|offset| offset < partition.trimmed);
        if may_be_removed { Claim::Nothing } else { record.claim }
    }

    /// Returns the records of a topic whose effective claim is at least `claim_min`.
    pub(super) fn owed/*>owed_records*/(&self, topic: Topic, claim_min: Claim) -> Vec<RecordId> {
        let records = (0..).zip(&self.records);
        let owed = records.filter(|(id, record)| record.topic == topic && self.claim(*id) >= claim_min);
        owed.map(|(id, _)| id).collect()
    }

    /// Lowers a record's claim to `claim`, unless it is weaker already.
    pub(super) fn weaken/*>weaken_claim*/(&mut self, id: RecordId, claim: Claim) {
        let record = &mut self.records[id as usize];
        record.claim = record.claim.min(claim);
    }

    /// Drops the claims of all records that match, so that nothing is owed for them.
    pub(super) fn release/*>release_claims*/(&mut self, matches: impl Fn(&Record) -> bool) {
        let records = self.records.iter_mut().filter(|record| matches(record));
        records.for_each(|record| record.claim = Claim::Nothing);
    }

    /// Updates the nodes of a topic's partition. A change of its replicas ends the claims that last
    /// only until a move.
    pub(super) fn assign/*>set_assignment*/(&mut self, topic: Topic, assignment: Assignment) {
        if self.of(topic).assignment.replicas != assignment.replicas {
            self.release(|record| record.topic == topic && record.claim == Claim::UntilMoved);
        }
        let partition = self.of(topic);
        let voters = [&assignment.replicas, &assignment.target];
        let configurations = &mut partition.quorum.configurations;
        configurations.extend(voters.into_iter().cloned());
        partition.assignment = assignment;
    }

    /// Returns the damage entries of all partitions and of the metadata.
    fn quorums/*>quorums_mut*/(&mut self) -> impl Iterator<Item = &mut Quorum> {
        let partitions = self.partitions.iter_mut();
        let quorums = partitions.map(|partition| &mut partition.quorum);
        quorums.chain([&mut self.metadata])
    }

    /// Marks each Raft group that lacks an intact majority now, and excuses the losses that may
    /// follow.
    pub(super) fn judge_quorums/*>note_lost_quorums*/(&mut self) {
        let lost = self.wounded.clone();
        for quorum in self.quorums() {
            quorum.may_wait |= !quorum.holds(&lost);
            quorum.may_refuse_writes |= !quorum.has_majority(&lost);
        }
        self.has_lost_transactions |= self.metadata.may_wait
            || self.of(Topic::Kept).quorum.may_wait
            || self.of(Topic::Transactions).quorum.may_wait;
        let written = &self.of(Topic::Written).quorum;
        if written.may_wait && !written.unflushed.is_empty() {
            self.release(|record| record.topic == Topic::Written);
        }
    }

    /// Returns whether both the topic's partition and the metadata have an intact quorum without
    /// the `dead` node.
    pub(super) fn does_without/*>has_quorum_without*/(&self, topic: Topic, dead: NodeId) -> bool {
        let lost = &self.wounded | &Nodes::from([dead]);
        [&self.metadata, &self.partitions[topic as usize].quorum]
            .iter()
            .all(|quorum| !quorum.may_wait && quorum.holds(&lost))
    }

    /// Returns the transactional records among `ids` that a `read_committed` consumer must receive.
    /// There are none if a transaction may hang.
    pub(super) fn committed/*>filter_committed*/(&self, ids: &[RecordId]) -> Vec<RecordId> {
        let may_hang = self.has_lost_transactions
            || self
                .dead
                .is_some_and(|dead| !self.does_without(Topic::Transactions, dead));
        ids.iter()
            .copied()
            .filter(|id| !may_hang && self.records[*id as usize].is_committed)
            .collect()
    }

    /// Notes that a node loses power, and with it perhaps unflushed records of [`Topic::Written`].
    pub(super) fn lose_power/*>note_power_loss*/(&mut self, node: NodeId) {
        self.of(Topic::Written).quorum.unflushed.insert(node);
        self.judge_quorums();
    }

    /// Notes that a flipped bit has corrupted a record on one node.
    pub(super) fn rot/*>note_corrupt_record*/(&mut self, id: RecordId, node: NodeId) {
        let topic = self.records[id as usize].topic;
        self.of(topic)
            .quorum
            .rotten
            .entry(id)
            .or_default()
            .insert(node);
    }

    /// Notes that the operator requests the deletion of [`Topic::Renewed`], and releases its
    /// records and committed offsets.
    pub(super) fn delete/*>note_topic_deletion*/(&mut self) {
        self.is_deleted = true;
        self.was_deleted = true;
        self.is_deletion_open |= !self.forks.is_empty();
        self.release(|record| record.about == Topic::Renewed);
    }

    /// Returns whether a topic is deleted, or has a deletion whose outcome is unknown.
    pub(super) fn may_be_deleted(&self, topic: Topic) -> bool {
        topic == Topic::Renewed && (self.is_deleted || self.is_deletion_open)
    }

    /// Returns whether the nemesis has deleted or changed a file on the node's current disk.
    pub(super) fn is_damaged/*>has_corrupt_files*/(&mut self, node: NodeId) -> bool {
        self.quorums().any(|quorum| {
            quorum
                .rotten
                .values()
                .chain([&quorum.corrupt])
                .any(|nodes| nodes.contains(&node))
        })
    }

    /// Notes that a node has lost its state to an empty disk or a restored backup.
    pub(super) fn wound/*>note_lost_state*/(&mut self, node: NodeId) {
        self.wounded.insert(node);
        self.judge_quorums();
    }

    /// Clears a node's corruption from the ledger, because it has none of its former files.
    pub(super) fn forget_disk/*>clear_corruption*/(&mut self, node: NodeId) {
        for quorum in self.quorums() {
            for nodes in quorum.rotten.values_mut().chain([&mut quorum.corrupt]) {
                nodes.remove(&node);
            }
        }
    }

    /// Notes that each replica is in sync and no partition moves, so earlier losses no longer count
    /// against any quorum.
    pub(super) fn all_is_well/*>note_healthy*/(&mut self) {
        self.wounded.clear();
        for quorum in self.quorums() {
            quorum.configurations.clear();
            quorum.unflushed.clear();
            quorum.may_wait = false;
            quorum.may_refuse_writes = false;
        }
        for partition in &mut self.partitions {
            partition.given_up.clear();
        }
    }

    /// Permits again each deletion that the operator's commands have ever permitted. The metadata
    /// may have returned to an earlier state, and so to any earlier setting.
    pub(super) fn reopen_permits/*>reopen_deletion_windows*/(&mut self) {
        self.is_deletion_open |= self.was_deleted;
        let altered = &mut self.partitions[Topic::Altered as usize];
        for window in [
            &mut altered.retention,
            &mut altered.compaction,
            &mut self.unfinalized,
        ] {
            if *window != Permit::Never {
                *window = Permit::Open;
            }
        }
    }

    /// Checks that a read has each record at its offset that was `owed` before the read and is
    /// still owed.
    ///
    /// # Errors
    /// If records are missing. The text describes them.
    pub(super) fn check_read(
        &self,
        owed: &[RecordId],
        read: &BTreeMap<Offset, RecordId>,
    ) -> Result<(), String> {
        let is_missing = |id: &RecordId| {
            let offset = self.records[*id as usize].offset;
            let is_present = offset.and_then(|offset| read.get(&offset)) == Some(id);
            !is_present && self.claim(*id) >= Claim::UntilMoved
        };
        match &Vec::from_iter(owed.iter().copied().filter(is_missing))[..] {
            [] => Ok(()),
            missing => Err(format!("lacks {}", self.describe(missing))),
        }
    }

    /// Describes records of one topic for a message, as in "3 records of kept at offsets 7 to 12".
    pub(super) fn describe/*>describe_records*/(&self, ids: &[RecordId]) -> String {
        let records = || ids.iter().map(|id| &self.records[*id as usize]);
        let offsets = || records().filter_map(|record| Some(record.offset?.0));
        let topic = records().next().map(|record| {
            if record.about == record.topic {
                record.topic.name().into()
            } else {
                format!("{} for {}", record.topic.name(), record.about.name())
            }
        });
        let first = offsets().min();
        let last = offsets().max();
        format!(
            "{} records of {} at offsets {} to {}",
            ids.len(),
            topic.unwrap_or_default(),
            first.unwrap_or(0),
            last.unwrap_or(0)
        )
    }
}
