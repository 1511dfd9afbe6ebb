//! Tracks what corelog owes: which records it must serve, which must at least stay on some disk,
//! and which Raft groups may wait for the operator.
//!
//! This is bookkeeping only. It accesses no disk and no broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use corelog_base::{Monotonic, NodeId, Offset};
use corelog_broker::PartitionKey;
use corelog_history::excuses::Excuse;

use super::marks::RecordId;
use super::topics::WorkloadTopic;

/// How long faults can delay a produce request within a node.
const REQUEST_LIFETIME_MAX: Duration = Duration::from_secs(10);

/// A set of node ids.
pub(super) type NodeSet = BTreeSet<NodeId>;

/// The guarantee that corelog owes for a record, from weakest to strongest. After the
/// acknowledgement, a claim only gets weaker, except for [given-up](TrackedRecord::is_given_up)
/// records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RecordClaim {
    /// Nothing is owed: the nemesis has destroyed the record, or the operator has given it up.
    Nothing,
    /// The record was sent, and has no acknowledgement that counts.
    Unacknowledged,
    /// The record must stay on some disk, or in the bucket. Only corrupt replicas, old directories,
    /// logs that were set aside, or objects that no intact replica names hold it.
    OnDisk,
    /// The record must be served in the end. At the time of a fault, only replicas that a move
    /// removes held it.
    ServedAfterMove,
    /// Each replica must serve the record.
    Served,
}

/// The ledger's entry for a record or an offset commit that a client has sent.
#[derive(Clone, Debug)]
pub(super) struct TrackedRecord {
    /// The topic that stores the record.
    pub topic: WorkloadTopic,
    /// The topic whose deletion removes the record. It differs from `topic` only for a committed
    /// offset.
    pub subject_topic: WorkloadTopic,
    /// Whether the record is in a transaction, which may be aborted.
    pub is_transactional: bool,
    /// Whether the record is in a transaction whose commit was acknowledged.
    pub is_committed: bool,
    pub sent_at: Monotonic,
    /// Whether later records share this record's key, so that compaction may remove it.
    pub is_superseded: bool,
    /// The record's offset, once it is acknowledged.
    pub offset: Option<Offset>,
    /// The record's claim, before [`ClaimLedger::effective_claim`] applies the permitted deletions.
    pub claim: RecordClaim,
    /// The reason for which `claim` was last weakened.
    pub loss_excuse: Option<Excuse>,
    /// The reason for which another record may get this record's offset.
    pub reuse_excuse: Option<Excuse>,
    /// The sender, if it is a producer that numbers its batches.
    pub sender: Option<RecordSender>,
    /// Whether the end of the record's transaction may have been lost with a quorum.
    pub may_be_torn: bool,
    /// Whether a recovery has jumped over the record while only lost nodes or the bucket had it.
    /// No later trim permits its deletion.
    pub is_given_up: bool,
}

/// A producer that lasts for the whole run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecordSender {
    Idempotent,
    /// The transactional producer, in the transaction that began at this time.
    Transactional(Monotonic),
}

impl TrackedRecord {
    /// Creates the entry of a record that is not acknowledged yet.
    pub(super) fn new(topic: WorkloadTopic, sent_at: Monotonic) -> Self {
        Self {
            topic,
            subject_topic: topic,
            is_transactional: false,
            is_committed: false,
            sent_at,
            is_superseded: false,
            offset: None,
            claim: RecordClaim::Unacknowledged,
            loss_excuse: None,
            reuse_excuse: None,
            sender: None,
            may_be_torn: false,
            is_given_up: false,
        }
    }

    /// Lowers the claim to `claim`, unless it is as weak already.
    fn weaken(&mut self, claim: RecordClaim, excuse: Excuse) {
        if claim < self.claim {
            excuse.count_applied();
            self.claim = claim;
            self.loss_excuse = Some(excuse);
        }
    }
}

/// The time during which a setting permits deleting records. It covers all records that were sent
/// before the setting was confirmed as reverted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum DeletionWindow {
    /// The setting was never in effect.
    #[default]
    Never,
    /// The setting may be in effect, so any record may be deleted.
    Open,
    /// The setting was reverted. Records that were sent up to this time may be deleted.
    Until(Monotonic),
}

impl DeletionWindow {
    /// Ends the window at `end`, if it is open.
    pub(super) fn close(&mut self, end: Monotonic) {
        if *self == Self::Open {
            *self = Self::Until(end);
        }
    }

    /// Returns whether the record was sent before the window ended, and so may be deleted.
    fn covers(self, record: &TrackedRecord) -> bool {
        match self {
            Self::Never => false,
            Self::Open => true,
            Self::Until(end) => record.sent_at <= end,
        }
    }
}

/// The damage to the replicas of one Raft group, and whether it has cost the group its quorum.
#[derive(Clone, Debug, Default)]
pub(super) struct QuorumDamage {
    /// Each set of voters that the group may have had since the cluster was last healthy.
    pub configurations: BTreeSet<NodeSet>,
    /// The nodes whose replica has a deleted or corrupt file. A node may detect that at any later
    /// time, so it stays here until its disk is replaced.
    pub corrupt: NodeSet,
    /// The nodes on which a bit of each record's batch was flipped. They count as intact for all
    /// other records.
    pub corrupt_records: BTreeMap<RecordId, NodeSet>,
    /// The nodes that may have lost acknowledged but unflushed records since the cluster was last
    /// healthy.
    pub lost_unflushed: NodeSet,
    /// Whether the group may stay unavailable until the operator acts, because at some moment a
    /// configuration had no intact majority.
    pub may_need_operator: bool,
    /// Whether the group has lacked an intact majority even apart from flipped bits in records.
    /// Such flips cost only their offsets, and writes must continue.
    pub may_refuse_writes: bool,
}

impl QuorumDamage {
    /// Returns whether each record is intact on a majority of each configuration, without the
    /// `lost` nodes.
    fn has_majority_for_each_record(&self, lost: &NodeSet) -> bool {
        self.has_majority(lost)
            && self.corrupt_records.values().all(|corrupt| self.has_majority(&(lost | corrupt)))
    }

    /// Returns whether each configuration has a majority of intact replicas, without the `lost`
    /// nodes. Ignores flipped bits in records.
    fn has_majority(&self, lost: &NodeSet) -> bool {
        let is_intact = |node: &&NodeId| {
            [lost, &self.corrupt, &self.lost_unflushed].iter().all(|nodes| !nodes.contains(node))
        };
        self.configurations
            .iter()
            .all(|voters| 2 * voters.iter().filter(is_intact).count() > voters.len())
    }

    /// Returns whether the replica on `node` has a deleted file or a flipped bit.
    pub(super) fn is_corrupt_on(&self, node: NodeId) -> bool {
        self.corrupt.contains(&node)
            || self.corrupt_records.values().any(|nodes| nodes.contains(&node))
    }

    /// Returns whether any replica has a deleted file or a flipped bit.
    pub(super) fn has_corruption(&self) -> bool {
        !self.corrupt.is_empty() || self.corrupt_records.values().any(|nodes| !nodes.is_empty())
    }
}

/// The nodes to which the latest metadata assigns a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ReplicaNodes {
    /// The nodes of the current replicas.
    pub replicas: NodeSet,
    /// The nodes that the partition moves to. Equal to `replicas` without a move.
    pub target: NodeSet,
    /// All nodes that may have a replica.
    pub members: NodeSet,
}

impl fmt::Display for ReplicaNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = |nodes: &NodeSet| Vec::from_iter(nodes.iter().map(|node| node.0));
        write!(f, "on {:?} for {:?}", ids(&self.replicas), ids(&self.target))
    }
}

/// The ledger's entry for a topic's only partition: its replicas, their damage, and the permitted
/// deletions.
#[derive(Clone, Debug)]
pub(super) struct TrackedPartition {
    pub key: PartitionKey,
    /// The number of records in the ledger when the topic was created. None of those belongs to it.
    pub earlier_record_count: usize,
    pub assignment: ReplicaNodes,
    pub quorum: QuorumDamage,
    /// The window in which retention may delete records.
    pub retention: DeletionWindow,
    /// The window in which compaction may remove superseded records.
    pub compaction: DeletionWindow,
    /// The highest offset of any DeleteRecords request. Records below it may be deleted.
    pub trimmed_before: Offset,
    /// The nodes that the operator has declared lost. They may be alive, but their acknowledgements
    /// don't count.
    pub declared_lost: NodeSet,
    /// The nodes whose newest segment was deleted while they ran, each with the number of that
    /// process. The process may keep writing to the unlinked file, which can't be read.
    pub unlinked_writers: BTreeMap<NodeId, u64>,
    /// Whether the nemesis has deleted or corrupted one of the partition's objects.
    pub has_lost_object: bool,
    /// Whether the partition was recovered from a full replica, which may have dropped records
    /// without receiving the rows that name their objects.
    pub may_lack_rows: bool,
    /// The highest end of an object that corelog has deleted.
    pub deleted_objects_end: Offset,
    /// Whether the log may have gone back to an earlier end, by a recovery or a restored backup.
    pub may_have_two_histories: bool,
    /// The reason for which the last recovery has not skipped the lost offsets.
    pub missing_jump: Option<Excuse>,
    /// The number of records of all topics that were sent before the last recovery.
    record_count_at_recovery: usize,
    /// The last record with the shared key, if no other one can follow it in the log.
    newest_value: Option<RecordId>,
}

impl TrackedPartition {
    /// Returns whether some uploaded offsets may lack their object, or the row that names it.
    pub(super) fn may_have_gap_in_bucket(&self) -> bool {
        self.has_lost_object || self.may_lack_rows
    }
}

/// All records that clients have sent, and the faults and commands that decide what corelog still
/// owes for them.
#[derive(Default)]
pub(super) struct ClaimLedger {
    /// All records that were sent, indexed by [`RecordId`].
    pub records: Vec<TrackedRecord>,
    /// The partition of each topic, in the order of [`WorkloadTopic::ALL`]. Empty until the topics
    /// are created.
    pub partitions: Vec<TrackedPartition>,
    /// The damage to the metadata's Raft group.
    pub metadata: QuorumDamage,
    /// The voters and learners in the latest metadata.
    pub members: NodeSet,
    /// The nodes that have lost their state since the cluster was last healthy.
    pub lost_state: NodeSet,
    /// The nodes whose disk was short of space since the cluster was last healthy.
    pub filled_disks: NodeSet,
    /// The restored single nodes that no peer has connected to yet. Records that they acknowledge
    /// only have to stay on their disks.
    pub forked_nodes: NodeSet,
    /// The node that can't be started, if any. Its disk is intact.
    pub dead_node: Option<NodeId>,
    /// Whether [`WorkloadTopic::Renewed`] is deleted and not yet created again.
    is_renewed_deleted: bool,
    /// Whether the deletion of [`WorkloadTopic::Renewed`] was ever requested.
    was_renewed_deleted: bool,
    /// Whether a deletion of [`WorkloadTopic::Renewed`] may still take effect at any time, or may
    /// have been undone.
    pub is_deletion_in_doubt: bool,
    /// Whether the transaction coordinator may be unaware of an open transaction.
    pub may_transactions_hang: bool,
    /// Whether transactions may have had to wait for a recovery at some time.
    pub were_transactions_at_risk: bool,
}

impl ClaimLedger {
    /// Starts tracking a topic that was just created, or created again.
    pub(super) fn add_topic(&mut self, topic: WorkloadTopic, key: PartitionKey) {
        // Only the last topic is ever created again, so this drops no other entry.
        self.partitions.truncate(topic as usize);
        self.partitions.push(TrackedPartition {
            key,
            earlier_record_count: self.records.len(),
            assignment: ReplicaNodes::default(),
            quorum: QuorumDamage::default(),
            retention: DeletionWindow::Never,
            compaction: match topic {
                WorkloadTopic::Compacted => DeletionWindow::Open,
                _ => DeletionWindow::Never,
            },
            trimmed_before: Offset(0),
            declared_lost: NodeSet::new(),
            unlinked_writers: BTreeMap::new(),
            has_lost_object: false,
            may_lack_rows: false,
            deleted_objects_end: Offset(0),
            may_have_two_histories: false,
            missing_jump: None,
            record_count_at_recovery: 0,
            newest_value: None,
        });

        self.is_renewed_deleted = false;
    }

    /// Returns the entry of a topic's only partition.
    pub(super) fn partition_mut(&mut self, topic: WorkloadTopic) -> &mut TrackedPartition {
        &mut self.partitions[topic as usize]
    }

    /// Enters a record that is about to be sent, and returns its id.
    pub(super) fn add_record(&mut self, mut record: TrackedRecord) -> RecordId {
        if self.may_be_deleted(record.subject_topic) {
            record.weaken(RecordClaim::Nothing, Excuse::PermittedDeletion);
        }
        if !self.forked_nodes.is_empty() {
            record.reuse_excuse = Some(Excuse::RestoredSingleNode);
        }

        self.records.push(record);
        (self.records.len() - 1) as RecordId
    }

    /// Notes that a batch is about to be sent. Compaction must keep its last record with the shared
    /// key, unless an earlier batch is still in flight and may overtake it.
    pub(super) fn note_newest_value(&mut self, topic: WorkloadTopic, batch: &[RecordId]) {
        let Some(&newest) = batch.iter().rfind(|id| self.records[**id as usize].is_superseded)
        else {
            return;
        };

        let now = self.records[newest as usize].sent_at;
        let may_be_overtaken = self.records[..batch[0] as usize]
            .iter()
            .rev()
            .take_while(|earlier| now.since(earlier.sent_at) < REQUEST_LIFETIME_MAX)
            .any(|earlier| earlier.topic == topic && earlier.offset.is_none());
        self.partition_mut(topic).newest_value = (!may_be_overtaken).then_some(newest);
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
            .filter(|node| partition.unlinked_writers.contains_key(node))
            .count()
            > replicas.len();

        if record.claim == RecordClaim::Unacknowledged {
            record.claim = RecordClaim::Served;
        }
        if partition.declared_lost.contains(&leader) {
            record.weaken(RecordClaim::Nothing, Excuse::DeclaredLost);
            record.reuse_excuse = record.reuse_excuse.or(partition.missing_jump);
        }
        if is_majority_unlinked {
            record.weaken(RecordClaim::Nothing, Excuse::UnlinkedSegment);
        }
        if self.forked_nodes.contains(&leader) {
            record.weaken(RecordClaim::OnDisk, Excuse::RestoredSingleNode);
            record.reuse_excuse = Some(Excuse::RestoredSingleNode);
        }

        // The retry of a batch is acknowledged at the offset of its first attempt.
        if (id as usize) < partition.record_count_at_recovery && self.shares_offset(id) {
            Excuse::RecoveredDeposedLeader.count_applied();
            self.records[id as usize].reuse_excuse.get_or_insert(Excuse::RecoveredDeposedLeader);
        }
    }

    /// Returns what is owed for a record, given the deletions that settings and commands permit.
    /// Nothing is owed for an unacknowledged record.
    pub(super) fn effective_claim(&self, id: RecordId) -> RecordClaim {
        let record = &self.records[id as usize];
        if record.offset.is_none() || self.deletion_excuse(id).is_some() {
            RecordClaim::Nothing
        } else {
            record.claim
        }
    }

    /// Returns the reason for which corelog may delete an acknowledged record.
    pub(super) fn deletion_excuse(&self, id: RecordId) -> Option<Excuse> {
        let record = &self.records[id as usize];
        let partition = &self.partitions[record.topic as usize];
        let is_deleted = self.may_be_deleted(record.subject_topic)
            || record.offset? < partition.trimmed_before && !record.is_given_up;
        if is_deleted {
            return Some(Excuse::PermittedDeletion);
        }

        if partition.retention.covers(record) {
            return Some(match record.topic {
                WorkloadTopic::Aged | WorkloadTopic::Offsets => Excuse::WrongClocks,
                _ => Excuse::PermittedDeletion,
            });
        }

        let is_overwritten = record.is_superseded && partition.newest_value != Some(id);
        (is_overwritten && partition.compaction.covers(record)).then_some(Excuse::OverwrittenValue)
    }

    /// Lets other records get the offsets of all records that match.
    pub(super) fn excuse_reuse(
        &mut self,
        excuse: Excuse,
        matches: impl Fn(&TrackedRecord) -> bool,
    ) {
        for record in self.records.iter_mut().filter(|record| matches(record)) {
            excuse.count_applied();
            record.reuse_excuse = Some(excuse);
        }
    }

    /// Lets other records get the offsets that follow the last record that a topic must serve.
    pub(super) fn excuse_reuse_of_tail(&mut self, topic: WorkloadTopic, excuse: Excuse) {
        let served = self.owed_records(topic, RecordClaim::Served);
        let last = served.iter().filter_map(|id| self.records[*id as usize].offset).max();
        self.excuse_reuse(excuse, |record| {
            record.topic == topic && (record.offset.is_none() || record.offset > last)
        });
    }

    /// Notes that the operator recovers a partition, after the claims were weakened.
    /// `missing_jump` is the reason for which its offsets don't jump.
    pub(super) fn note_recovery(&mut self, topic: WorkloadTopic, missing_jump: Option<Excuse>) {
        let record_count = self.records.len();
        let partition = self.partition_mut(topic);
        partition.record_count_at_recovery = record_count;
        partition.may_have_two_histories = true;
        partition.missing_jump = missing_jump;

        if let Some(excuse) = missing_jump {
            self.excuse_reuse_of_tail(topic, excuse);
        }
    }

    /// Returns whether a record's partition may have two histories, and another record was
    /// acknowledged at its offset. No replica can serve both.
    pub(super) fn shares_offset(&self, id: RecordId) -> bool {
        let record = &self.records[id as usize];
        let has_offset =
            |other: &&TrackedRecord| (other.topic, other.offset) == (record.topic, record.offset);
        let partition = &self.partitions[record.topic as usize];
        let since_creation = &self.records[partition.earlier_record_count..];
        partition.may_have_two_histories && since_creation.iter().filter(has_offset).count() > 1
    }

    /// Returns the records of a topic whose effective claim is at least `claim_min`.
    pub(super) fn owed_records(
        &self,
        topic: WorkloadTopic,
        claim_min: RecordClaim,
    ) -> Vec<RecordId> {
        let records = (0..).zip(&self.records);
        let owed = records
            .filter(|(id, record)| record.topic == topic && self.effective_claim(*id) >= claim_min);
        owed.map(|(id, _)| id).collect()
    }

    /// Lowers a record's claim to `claim`, unless it is weaker already.
    pub(super) fn weaken_claim(&mut self, id: RecordId, claim: RecordClaim, excuse: Excuse) {
        self.records[id as usize].weaken(claim, excuse);
    }

    /// Drops the claims of all records that match, so that nothing is owed for them.
    pub(super) fn release_claims(
        &mut self,
        excuse: Excuse,
        matches: impl Fn(&TrackedRecord) -> bool,
    ) {
        for record in self.records.iter_mut().filter(|record| matches(record)) {
            record.weaken(RecordClaim::Nothing, excuse);
        }
    }

    /// Updates the nodes of a topic's partition.
    pub(super) fn set_assignment(&mut self, topic: WorkloadTopic, assignment: ReplicaNodes) {
        let partition = self.partition_mut(topic);
        let voters = [&assignment.replicas, &assignment.target];
        let configurations = &mut partition.quorum.configurations;
        configurations.extend(voters.into_iter().cloned());
        partition.assignment = assignment;
    }

    /// Returns the damage entries of all partitions and of the metadata.
    fn quorums_mut(&mut self) -> impl Iterator<Item = &mut QuorumDamage> {
        let quorums = self.partitions.iter_mut().map(|partition| &mut partition.quorum);
        quorums.chain([&mut self.metadata])
    }

    /// Marks each Raft group that lacks an intact majority now, and excuses the losses that may
    /// follow.
    pub(super) fn note_lost_quorums(&mut self) {
        let lost = self.lost_state.clone();
        for quorum in self.quorums_mut() {
            quorum.may_need_operator |= !quorum.has_majority_for_each_record(&lost);
            quorum.may_refuse_writes |= !quorum.has_majority(&lost);
        }

        let has_lost_quorum =
            |topic: WorkloadTopic| self.partitions[topic as usize].quorum.may_need_operator;
        let is_coordinator_at_risk = self.metadata.may_need_operator
            || !self.forked_nodes.is_empty()
            || has_lost_quorum(WorkloadTopic::Transactions);
        if is_coordinator_at_risk || has_lost_quorum(WorkloadTopic::Kept) {
            self.may_transactions_hang |= is_coordinator_at_risk;
            self.were_transactions_at_risk = true;
            self.excuse_undecided_transactions();
        }
    }

    /// Marks the transactions whose markers the remaining replicas may lack.
    ///
    /// A producer's marker precedes its next transaction in the log. So all transactions before
    /// the last one with a surviving record are decided. A producer of one transaction has no
    /// such proof.
    fn excuse_undecided_transactions(&mut self) {
        let began_at = |record: &TrackedRecord| match record.sender {
            Some(RecordSender::Transactional(began_at)) => Some(began_at),
            _ => None,
        };
        let surviving = self.records.iter().filter(|record| record.claim == RecordClaim::Served);
        let decided_before = surviving.rev().find_map(began_at);

        for record in &mut self.records {
            if record.is_transactional
                && began_at(record).is_none_or(|time| Some(time) >= decided_before)
            {
                record.may_be_torn = true;
            }
        }
        Excuse::UndecidedAtQuorumLoss.count_applied();
    }

    /// Returns whether both the topic's partition and the metadata have an intact quorum without
    /// the `dead` node.
    pub(super) fn has_quorum_without(&self, topic: WorkloadTopic, dead: NodeId) -> bool {
        let lost = &self.lost_state | &NodeSet::from([dead]);
        [&self.metadata, &self.partitions[topic as usize].quorum]
            .iter()
            .all(|quorum| !quorum.may_need_operator && quorum.has_majority_for_each_record(&lost))
    }

    /// Returns the transactional records among `ids` that a `read_committed` consumer must receive.
    pub(super) fn filter_committed(&self, ids: &[RecordId]) -> Vec<RecordId> {
        let is_owed = |id: &RecordId| {
            let record = &self.records[*id as usize];
            record.is_committed && !record.may_be_torn
        };
        ids.iter().copied().filter(is_owed).collect()
    }

    /// Returns whether an open transaction may be waiting for a recovery, or for the dead node.
    pub(super) fn may_transactions_wait(&self) -> bool {
        self.were_transactions_at_risk
            || self
                .dead_node
                .is_some_and(|dead| !self.has_quorum_without(WorkloadTopic::Transactions, dead))
    }

    /// Returns the records among `ids` that a `read_committed` consumer must not skip.
    pub(super) fn filter_visible(&self, ids: &[RecordId]) -> Vec<RecordId> {
        let plain = ids.iter().filter(|id| !self.records[**id as usize].is_transactional);
        plain.copied().chain(self.filter_committed(ids)).collect()
    }

    /// Notes that a node loses power, and with it perhaps unflushed records of
    /// [`WorkloadTopic::Written`].
    pub(super) fn note_power_loss(&mut self, node: NodeId) {
        self.partition_mut(WorkloadTopic::Written).quorum.lost_unflushed.insert(node);
        self.note_lost_quorums();
    }

    /// Notes that a flipped bit has corrupted a record on one node.
    pub(super) fn note_corrupt_record(&mut self, id: RecordId, node: NodeId) {
        let topic = self.records[id as usize].topic;
        self.partition_mut(topic).quorum.corrupt_records.entry(id).or_default().insert(node);
    }

    /// Notes that the operator requests the deletion of [`WorkloadTopic::Renewed`], and releases
    /// its records and committed offsets.
    pub(super) fn note_topic_deletion(&mut self) {
        self.is_renewed_deleted = true;
        self.was_renewed_deleted = true;
        self.is_deletion_in_doubt |= !self.forked_nodes.is_empty();
        self.release_claims(Excuse::PermittedDeletion, |record| {
            record.subject_topic == WorkloadTopic::Renewed
        });
    }

    /// Returns whether a topic is deleted, or has a deletion whose outcome is unknown.
    pub(super) fn may_be_deleted(&self, topic: WorkloadTopic) -> bool {
        topic == WorkloadTopic::Renewed && (self.is_renewed_deleted || self.is_deletion_in_doubt)
    }

    /// Notes that a node has lost its state to an empty disk or a restored backup.
    pub(super) fn note_lost_state(&mut self, node: NodeId) {
        self.lost_state.insert(node);
        self.note_lost_quorums();
    }

    /// Clears a node's corruption from the ledger, because it has none of its former files.
    pub(super) fn clear_corruption(&mut self, node: NodeId) {
        for quorum in self.quorums_mut() {
            for nodes in quorum.corrupt_records.values_mut().chain([&mut quorum.corrupt]) {
                nodes.remove(&node);
            }
        }
    }

    /// Notes that each replica is in sync and no partition moves, so earlier losses no longer count
    /// against any quorum.
    pub(super) fn note_healthy(&mut self) {
        self.lost_state.clear();
        self.filled_disks.clear();

        for quorum in self.quorums_mut() {
            quorum.configurations.clear();
            quorum.lost_unflushed.clear();
            quorum.may_need_operator = false;
            quorum.may_refuse_writes = false;
        }

        for partition in &mut self.partitions {
            partition.declared_lost.clear();
        }
    }

    /// Permits again each deletion that the operator's commands have ever permitted. The metadata
    /// may have returned to an earlier state, and so to any earlier setting.
    pub(super) fn reopen_deletion_windows(&mut self) {
        self.is_deletion_in_doubt |= self.was_renewed_deleted;

        let altered = &mut self.partitions[WorkloadTopic::Altered as usize];
        for window in [&mut altered.retention, &mut altered.compaction] {
            if *window != DeletionWindow::Never {
                *window = DeletionWindow::Open;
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
            !is_present && self.effective_claim(*id) >= RecordClaim::ServedAfterMove
        };

        match &Vec::from_iter(owed.iter().copied().filter(is_missing))[..] {
            [] => Ok(()),
            missing => Err(format!("lacks {}", self.describe_records(missing))),
        }
    }

    /// Checks that each acknowledged record of a read is at its acknowledged offset.
    ///
    /// # Errors
    /// If one is elsewhere. The text describes it.
    pub(super) fn check_offsets(&self, read: &BTreeMap<Offset, RecordId>) -> Result<(), String> {
        read.iter().try_for_each(|(offset, id)| match self.records[*id as usize].offset {
            Some(expected) if expected != *offset => {
                Err(format!("has the record of offset {expected} at {offset}"))
            }
            _ => Ok(()),
        })
    }

    /// Describes records of one topic for a message, as in "3 records of kept at offsets 7 to 12".
    pub(super) fn describe_records(&self, ids: &[RecordId]) -> String {
        let records = || ids.iter().map(|id| &self.records[*id as usize]);
        let offsets = || records().filter_map(|record| Some(record.offset?.0));
        let topic = records().next().map(|record| {
            if record.subject_topic == record.topic {
                record.topic.name().into()
            } else {
                format!("{} for {}", record.topic.name(), record.subject_topic.name())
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
