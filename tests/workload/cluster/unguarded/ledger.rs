//! What corelog owes: which records must be served, which must at least stay on some disk, and which groups may wait
//! for a person. This is bookkeeping only; it sees no disk and no broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use corelog_base::{Monotonic, NodeId, Offset};
use corelog_broker::PartitionKey;

use super::marks::RecordId;
use super::topics::Topic;

pub(super) type Nodes = BTreeSet<NodeId>;

/// What may be asked for a record. After the acknowledgement, a claim only gets weaker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Claim {
    /// The nemesis has destroyed it, or an operator has given it up.
    Nothing,
    /// Its producer has no answer.
    Unanswered,
    /// Only corrupt replicas, old directories or logs that were set aside have it. It stays on some disk.
    Kept,
    /// Only replicas that the partition moves away from have it. It is served, unless that move ends.
    UntilMoved,
    /// Each replica serves it.
    Served,
}

#[derive(Clone, Debug)]
pub(super) struct Record {
    pub topic: Topic,
    /// It goes with this topic. That is another one for a committed offset.
    pub about: Topic,
    /// Its transaction was committed, and its producer has heard so.
    pub is_committed: bool,
    pub sent: Monotonic,
    /// Later records have its key, so compaction may remove it.
    pub is_superseded: bool,
    /// None until it is acknowledged.
    pub offset: Option<Offset>,
    pub claim: Claim,
}

impl Record {
    pub(super) fn new(topic: Topic, sent: Monotonic) -> Self {
        Self {
            topic,
            about: topic,
            is_committed: false,
            sent,
            is_superseded: false,
            offset: None,
            claim: Claim::Unanswered,
        }
    }
}

/// A setting that lets records go. It covers all that was sent before the operator heard that it was taken back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Permit {
    #[default]
    Never,
    Open,
    Until(Monotonic),
}

impl Permit {
    pub(super) fn close(&mut self, at: Monotonic) {
        if *self == Self::Open {
            *self = Self::Until(at);
        }
    }

    fn covers(self, record: &Record) -> bool {
        match self {
            Self::Never => false,
            Self::Open => true,
            Self::Until(end) => record.sent <= end,
        }
    }
}

/// The disks that a Raft group depends on.
#[derive(Clone, Debug, Default)]
pub(super) struct Quorum {
    /// Each set of voters that the group may have had since all was well.
    pub configurations: BTreeSet<Nodes>,
    /// Files of their replicas were deleted. Nobody knows when that is noticed, so it counts until the disk is replaced.
    pub corrupt: Nodes,
    /// The nodes on which a bit of a record's batch was flipped. For all other records they count.
    pub rotten: BTreeMap<RecordId, Nodes>,
    /// They may have lost what they had acknowledged and not flushed, since all was well.
    pub unflushed: Nodes,
    /// At some moment no majority of a configuration was intact.
    pub may_wait: bool,
    /// The same, but for flipped bits in records. Those cost their offsets, and writes go on.
    pub may_refuse_writes: bool,
}

impl Quorum {
    /// Whether each record is intact on a majority of each configuration.
    fn holds(&self, lost: &Nodes) -> bool {
        self.has_majority(lost)
            && self
                .rotten
                .values()
                .all(|rotten| self.has_majority(&(lost | rotten)))
    }

    fn has_majority(&self, lost: &Nodes) -> bool {
        let is_intact = |node: &&NodeId| {
            [lost, &self.corrupt, &self.unflushed]
                .iter()
                .all(|all| !all.contains(node))
        };
        self.configurations
            .iter()
            .all(|voters| 2 * voters.iter().filter(is_intact).count() > voters.len())
    }

    pub(super) fn is_damaged(&self) -> bool {
        !self.corrupt.is_empty() || self.rotten.values().any(|nodes| !nodes.is_empty())
    }
}

/// Where a partition is, by the latest metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Assignment {
    pub replicas: Nodes,
    pub target: Nodes,
    /// All that may have a replica.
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

#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub key: PartitionKey,
    pub assignment: Assignment,
    pub quorum: Quorum,
    pub retention: Permit,
    pub compaction: Permit,
    /// DeleteRecords was asked for the offsets below.
    pub trimmed: Offset,
    /// An operator has named these nodes as lost. They may be alive, and what they acknowledge counts for nothing.
    pub given_up: Nodes,
    /// The file of their newest segment was deleted while they ran. They may go on writing to it, and nobody can read that.
    /// Each with the life of that process.
    pub unlinked: BTreeMap<NodeId, u64>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub records: Vec<Record>,
    /// In the order of [`Topic::ALL`]; empty until the topics are made.
    pub partitions: Vec<Partition>,
    pub metadata: Quorum,
    pub members: Nodes,
    /// They have lost their state since all was well.
    pub wounded: Nodes,
    /// Restored single nodes that no peer has dialled yet. What they acknowledge only has to stay on their disks.
    pub forks: Nodes,
    /// A machine that nobody can start. Its disk is intact.
    pub dead: Option<NodeId>,
    /// Health has asked to finalize an upgrade, and the operator has not done it.
    pub unfinalized: Permit,
    /// [`Topic::Renewed`] was not made again yet.
    is_deleted: bool,
    /// It was deleted at some time.
    was_deleted: bool,
    /// Its deletion may happen at any time, or may have been undone.
    pub is_deletion_open: bool,
    /// A transaction may hang, until somebody aborts it.
    has_lost_transactions: bool,
}

impl Ledger {
    pub(super) fn add(&mut self, topic: Topic, key: PartitionKey) {
        // Only the last topic is made again.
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

    pub(super) fn of(&mut self, topic: Topic) -> &mut Partition {
        &mut self.partitions[topic as usize]
    }

    pub(super) fn send(&mut self, mut record: Record) -> RecordId {
        if self.may_be_deleted(record.about) {
            record.claim = Claim::Nothing;
        }
        self.records.push(record);
        (self.records.len() - 1) as RecordId
    }

    pub(super) fn acknowledge(&mut self, id: RecordId, offset: Offset, by: NodeId) {
        let record = &mut self.records[id as usize];
        record.offset = Some(offset);
        let partition = &self.partitions[record.topic as usize];
        let replicas = &partition.assignment.replicas;
        let is_in_vain = 2 * replicas
            .iter()
            .filter(|node| partition.unlinked.contains_key(node))
            .count()
            > replicas.len();
        if record.claim == Claim::Unanswered && !partition.given_up.contains(&by) && !is_in_vain {
            record.claim = if self.forks.contains(&by) {
                Claim::Kept
            } else {
                Claim::Served
            };
        }
    }

    /// The claim that is left after all permits.
    pub(super) fn claim(&self, id: RecordId) -> Claim {
        let record = &self.records[id as usize];
        let partition = &self.partitions[record.topic as usize];
        let is_unprotected = !matches!(
            record.topic,
            Topic::Kept | Topic::Compacted | Topic::Written | Topic::Renewed
        );
        let may_go = partition.retention.covers(record)
            || self.may_be_deleted(record.about)
            || is_unprotected && self.unfinalized.covers(record)
            || record.is_superseded && partition.compaction.covers(record)
            || record
                .offset
                .is_none_or(|offset| offset < partition.trimmed);
        if may_go { Claim::Nothing } else { record.claim }
    }

    /// The records of a topic that have at least this claim.
    pub(super) fn owed(&self, topic: Topic, least: Claim) -> Vec<RecordId> {
        let all = (0..).zip(&self.records);
        let owed = all.filter(|(id, record)| record.topic == topic && self.claim(*id) >= least);
        owed.map(|(id, _)| id).collect()
    }

    pub(super) fn weaken(&mut self, id: RecordId, claim: Claim) {
        let record = &mut self.records[id as usize];
        record.claim = record.claim.min(claim);
    }

    /// Nothing is owed for the records that match.
    pub(super) fn release(&mut self, matches: impl Fn(&Record) -> bool) {
        let records = self.records.iter_mut().filter(|record| matches(record));
        records.for_each(|record| record.claim = Claim::Nothing);
    }

    pub(super) fn assign(&mut self, topic: Topic, assignment: Assignment) {
        if self.of(topic).assignment.replicas != assignment.replicas {
            self.release(|record| record.topic == topic && record.claim == Claim::UntilMoved);
        }
        let partition = self.of(topic);
        let voters = [&assignment.replicas, &assignment.target];
        let configurations = &mut partition.quorum.configurations;
        configurations.extend(voters.into_iter().cloned());
        partition.assignment = assignment;
    }

    fn quorums(&mut self) -> impl Iterator<Item = &mut Quorum> {
        let partitions = self.partitions.iter_mut();
        let quorums = partitions.map(|partition| &mut partition.quorum);
        quorums.chain([&mut self.metadata])
    }

    pub(super) fn judge_quorums(&mut self) {
        let wounded = self.wounded.clone();
        for quorum in self.quorums() {
            quorum.may_wait |= !quorum.holds(&wounded);
            quorum.may_refuse_writes |= !quorum.has_majority(&wounded);
        }
        self.has_lost_transactions |= self.metadata.may_wait
            || self.of(Topic::Kept).quorum.may_wait
            || self.of(Topic::Transactions).quorum.may_wait;
        let written = &self.of(Topic::Written).quorum;
        if written.may_wait && !written.unflushed.is_empty() {
            self.release(|record| record.topic == Topic::Written);
        }
    }

    pub(super) fn does_without(&self, topic: Topic, dead: NodeId) -> bool {
        let lost = &self.wounded | &Nodes::from([dead]);
        [&self.metadata, &self.partitions[topic as usize].quorum]
            .iter()
            .all(|quorum| !quorum.may_wait && quorum.holds(&lost))
    }

    /// Those of these records that a reader of committed records must get.
    pub(super) fn committed(&self, ids: &[RecordId]) -> Vec<RecordId> {
        let may_hang = self.has_lost_transactions
            || self
                .dead
                .is_some_and(|dead| !self.does_without(Topic::Transactions, dead));
        ids.iter()
            .copied()
            .filter(|id| !may_hang && self.records[*id as usize].is_committed)
            .collect()
    }

    pub(super) fn lose_power(&mut self, node: NodeId) {
        self.of(Topic::Written).quorum.unflushed.insert(node);
        self.judge_quorums();
    }

    pub(super) fn rot(&mut self, id: RecordId, node: NodeId) {
        let topic = self.records[id as usize].topic;
        self.of(topic)
            .quorum
            .rotten
            .entry(id)
            .or_default()
            .insert(node);
    }

    /// The operator asks to delete [`Topic::Renewed`].
    pub(super) fn delete(&mut self) {
        (self.is_deleted, self.was_deleted) = (true, true);
        self.is_deletion_open |= !self.forks.is_empty();
        self.release(|record| record.about == Topic::Renewed);
    }

    pub(super) fn may_be_deleted(&self, topic: Topic) -> bool {
        topic == Topic::Renewed && (self.is_deleted || self.is_deletion_open)
    }

    /// Whether the nemesis has deleted or changed a file that this node has now.
    pub(super) fn is_damaged(&mut self, node: NodeId) -> bool {
        self.quorums().any(|quorum| {
            quorum
                .rotten
                .values()
                .chain([&quorum.corrupt])
                .any(|nodes| nodes.contains(&node))
        })
    }

    /// A node has lost its state.
    pub(super) fn wound(&mut self, node: NodeId) {
        self.wounded.insert(node);
        self.judge_quorums();
    }

    /// A node has none of its former files.
    pub(super) fn forget_disk(&mut self, node: NodeId) {
        for quorum in self.quorums() {
            for nodes in quorum.rotten.values_mut().chain([&mut quorum.corrupt]) {
                nodes.remove(&node);
            }
        }
    }

    /// Each replica is in sync and nothing moves, so earlier losses don't count any more.
    pub(super) fn all_is_well(&mut self) {
        self.wounded.clear();
        for quorum in self.quorums() {
            quorum.configurations.clear();
            quorum.unflushed.clear();
            (quorum.may_wait, quorum.may_refuse_writes) = (false, false);
        }
        for partition in &mut self.partitions {
            partition.given_up.clear();
        }
    }

    /// The metadata may have gone back to an earlier state, and with it to any setting that it ever had.
    pub(super) fn reopen_permits(&mut self) {
        self.is_deletion_open |= self.was_deleted;
        let altered = &mut self.partitions[Topic::Altered as usize];
        for permit in [
            &mut altered.retention,
            &mut altered.compaction,
            &mut self.unfinalized,
        ] {
            if *permit != Permit::Never {
                *permit = Permit::Open;
            }
        }
    }

    /// Says which of the records that were `owed` before a read are owed still, and missing in it.
    pub(super) fn check_read(
        &self,
        owed: &[RecordId],
        read: &BTreeMap<Offset, RecordId>,
    ) -> Result<(), String> {
        let is_missing = |id: &RecordId| {
            let offset = self.records[*id as usize].offset;
            let is_there = offset.and_then(|offset| read.get(&offset)) == Some(id);
            !is_there && self.claim(*id) >= Claim::UntilMoved
        };
        match &Vec::from_iter(owed.iter().copied().filter(is_missing))[..] {
            [] => Ok(()),
            missing => Err(format!("lacks {}", self.describe(missing))),
        }
    }

    /// "3 records of kept at offsets 7 to 12".
    pub(super) fn describe(&self, ids: &[RecordId]) -> String {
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
