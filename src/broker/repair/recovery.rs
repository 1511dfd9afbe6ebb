//! Offline recovery: turns a stopped node into a single-node cluster, after the majority of its
//! cluster is permanently lost.
//!
//! None of this runs in a broker. Each log gets one more entry, which makes the local replica the
//! only member of its group. The metadata log also gets a record with all the metadata, in a
//! cluster with a new id and one node. Everything is settled, so the next start finds nothing
//! unusual. Clients compare leader epochs, so the term of these entries is higher than any that the
//! lost nodes can have reached.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::{
    BucketLocation, CollectTree, EntryKind, GroupId, HardState, LogEntry, LogIndex, NodeId, Offset,
    OffsetNumbering, PartitionIndex, ProducerId, RaftMember, Term, TimestampMs, TopicId,
    offset_jump_target,
};
use corelog_cluster::{
    ClusterId, MetadataImage, MetadataRecord, OffsetFloor, PartitionRegistration, TopicImage,
    core_of,
};
use corelog_consensus::Configuration;
use corelog_log::{
    AbortedRange, Checkpoint, EntryRead, GroupConfig, JournalId, LastProducerWrite, Log,
    LogOptions, LogPosition, ProducerStateSource, RestoredGroup, ScanShare,
};
use corelog_rt::{BoxFuture, Runtime};

use crate::metadata::{DeletedTopics, apply_entry, recovery_term};
use crate::replica::{AckedDurability, RestoredPartition};

/// The maximum size of one read from the metadata log.
const METADATA_READ_BYTES_MAX: u32 = 4 << 20;
/// The number of jumps that a stopped node may have missed, and beyond whose records it still
/// continues. Each costs 466 fillers per partition.
const MISSED_JUMPS_MAX: usize = 3;
/// The unit of a jump's random part. It is decimal, so that people recognize the jump.
const RANDOM_JUMP_UNIT: i64 = 1_000_000;

/// The records of one partition that a stopped node would keep in an offline recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoverablePartition {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The offsets in the node's replica. `None` if it has no replica, so that the partition would
    /// start empty.
    pub offsets: Option<Range<Offset>>,
    /// The offset to which the partition would jump, or `None` if it would not jump.
    pub continues_at: Option<Offset>,
    /// Whether some records are corrupt, so that the partition would be read only. Without
    /// `offsets`, it means that the node had a replica, which may have been lost with a corrupt
    /// journal.
    pub is_corrupt: bool,
    /// The other nodes that have a replica of the partition.
    pub other_nodes: Vec<NodeId>,
    /// Those of them that run on this node's machine.
    pub neighbours: Vec<NodeId>,
    /// Whether this node has the replica only as the target of a move, which may not have copied
    /// all records.
    pub is_move_target: bool,
    /// Whether the bucket may have records of the partition.
    pub is_tiered: bool,
    /// Whether the partition's records are mirrored back to its former source.
    pub is_mirrored_in_reverse: bool,
}

impl RecoverablePartition {
    /// Returns whether the partition would start empty or with a partial copy, although another
    /// data directory of this machine has a replica.
    pub fn is_only_in_other_directory(&self) -> bool {
        (self.offsets.is_none() || self.is_move_target) && !self.neighbours.is_empty()
    }

    /// Returns whether the partition would start empty, although the bucket may have its records.
    pub fn starts_empty_despite_bucket(&self) -> bool {
        let offsets = self.offsets.as_ref();
        self.is_tiered && offsets.is_none_or(|offsets| offsets.end == Offset(0))
    }
}

/// The metadata and the logs of a stopped node, from which it can be recovered as a single-node
/// cluster.
#[derive(Clone, Debug)]
pub struct RecoverableNode {
    node: NodeId,
    image: MetadataImage,
    /// The node's logs. Each keeps only its last entry here, without the entry's data.
    groups: BTreeMap<GroupId, RestoredGroup>,
    /// Whether there may have been more groups, whose names were lost to corruption.
    is_incomplete: bool,
    /// The total size of the entries that are not in a segment yet.
    pub unsettled_bytes: u64,
    /// Whether the metadata log is a restored backup that was its own quorum. It may not list the
    /// other nodes.
    pub is_forked: bool,
    /// The offsets with which the partitions continue. The default is to jump.
    pub numbering: OffsetNumbering,
    /// The random number that lengthens the jumps. The default of 0 gives the shortest ones.
    pub jump_randomness: u64,
}

impl RecoverableNode {
    /// Reads a stopped node's journals and segments, without changing them. Entries that are not
    /// known to be committed count too, because other nodes may have acknowledged them.
    ///
    /// # Errors
    /// A message for the operator, if the metadata is lost or the files can't be read.
    pub fn read<'a>(
        rt: &'a Runtime,
        node: NodeId,
        options: LogOptions,
        journals: &'a [JournalId],
    ) -> BoxFuture<'a, Result<Self, String>> {
        Box::pin(async move {
            let (groups, log, is_incomplete) = Log::open_read_only(rt.clone(), options, journals)
                .await
                .map_err(|error| error.to_string())?;

            let metadata = groups.iter().find(|restored| restored.group == GroupId::METADATA);
            let image = replay_metadata(&log, metadata).await?;
            let is_forked = log
                .is_forked(TopicId::METADATA, PartitionIndex(0))
                .await
                .map_err(|error| error.to_string())?;

            let entries = groups.iter().flat_map(|restored| &restored.entries);
            let unsettled_bytes = entries.map(|entry| entry.data.len() as u64).sum();

            let groups = groups.into_iter().map(|mut restored| {
                let last_position = restored.entries.len().saturating_sub(1);
                restored.entries = restored.entries.split_off(last_position);
                if let Some(last) = restored.entries.last_mut() {
                    last.data.clear();
                }
                (restored.group, restored)
            });

            Ok(Self {
                node,
                image,
                groups: groups.collect_tree(),
                is_incomplete,
                unsettled_bytes,
                is_forked,
                numbering: OffsetNumbering::Jump,
                jump_randomness: 0,
            })
        })
    }

    /// Returns the cluster's members according to the metadata log.
    pub fn members(&self) -> Vec<corelog_cluster::MetadataReplica> {
        self.image.metadata_replicas()
    }

    /// Returns what the node has of each partition, ordered by topic and partition.
    pub fn partitions(&self) -> Vec<RecoverablePartition> {
        let mut recoverable = Vec::new();
        for topic in self.image.topics() {
            for partition in topic.partitions() {
                recoverable.push(self.describe_partition(topic, partition));
            }
        }
        recoverable
    }

    /// Returns what the node has of one partition.
    fn describe_partition(
        &self,
        topic: &TopicImage,
        partition: &PartitionRegistration,
    ) -> RecoverablePartition {
        let local_log = self.groups.get(&partition.group);
        let is_member = partition.members().any(|member| member.node == self.node);
        let is_corrupt = match local_log {
            Some(restored) => !restored.corruption.is_empty(),
            // The replica may have been lost with a corrupt journal.
            None => self.is_incomplete && is_member,
        };

        RecoverablePartition {
            topic: topic.name.clone(),
            partition: partition.index,
            offsets: local_log.map(|restored| restored.start.offset..restored.last().next_offset),
            continues_at: self.jump_target(topic, partition),
            is_corrupt,
            other_nodes: partition
                .members()
                .map(|member| member.node)
                .filter(|node| *node != self.node)
                .collect(),
            neighbours: partition
                .members()
                .map(|member| member.node)
                .filter(|node| self.image.share_machine(self.node, *node))
                .collect(),
            is_move_target: is_member && !partition.replica_nodes().contains(&self.node),
            is_tiered: self.image.was_ever_tiered(topic.id),
            is_mirrored_in_reverse: topic.is_mirrored_in_reverse(),
        }
    }

    /// Returns the offset to which a partition jumps, or `None` if it doesn't.
    fn jump_target(&self, topic: &TopicImage, partition: &PartitionRegistration) -> Option<Offset> {
        if self.numbering == OffsetNumbering::Keep {
            return None;
        }

        let next_jump = topic.offset_floor_after_recovery(partition.index, self.log_end(partition));
        next_jump.map(|next_jump| pass_missed_jumps(next_jump, self.jump_randomness))
    }

    /// Returns the end of the node's replica of a partition, or 0 if it has none.
    fn log_end(&self, partition: &PartitionRegistration) -> Offset {
        let log = self.groups.get(&partition.group);
        log.map_or(Offset(0), |restored| restored.last().next_offset)
    }

    /// Returns the offset floors of all partitions that need one.
    fn offset_floors(&self) -> Vec<OffsetFloor> {
        let mut floors = Vec::new();
        for topic in self.image.topics() {
            for partition in topic.partitions() {
                let end = self.log_end(partition);
                let offset = self.jump_target(topic, partition).unwrap_or_else(|| {
                    topic.next_offset_floor(partition.index, end, OffsetNumbering::Keep)
                });
                if offset > Offset(0) {
                    floors.push(OffsetFloor {
                        topic: topic.id,
                        partition: partition.index,
                        offset,
                    });
                }
            }
        }
        floors
    }

    /// Returns the location of the cluster's tiered storage, if it has one.
    pub fn tier_location(&self) -> Option<&BucketLocation> {
        self.image.tier_location()
    }

    /// Rewrites the logs, so that the node next starts as the only member of a cluster with the id
    /// `cluster`.
    ///
    /// `local_member` is the node's metadata replica. `shares` come from a scan of the same files.
    /// A recovery that failed or was killed can be repeated, and the node must not start until
    /// then.
    ///
    /// # Errors
    /// A message for the operator, if a log can't be opened, written or closed.
    pub fn recover_as_single_node<'a>(
        &'a self,
        rt: &'a Runtime,
        cluster: ClusterId,
        local_member: RaftMember,
        options: LogOptions,
        shares: Vec<ScanShare>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let mut logs = Vec::new();
            for share in shares {
                let checkpoints = RecoveryCheckpoints {
                    groups: share
                        .groups()
                        .iter()
                        .map(|restored| (restored.group, with_all_committed(restored)))
                        .collect_tree(),
                    now: rt.wall(),
                };

                let log =
                    Log::open(rt.clone(), options.clone(), share, Box::new(checkpoints)).await;
                logs.push(log.map_err(|error| error.to_string())?);
            }

            let written =
                self.write_recovery_entries(&logs, cluster, local_member, rt.wall()).await;

            // Close the logs even if the write has failed.
            for log in &logs {
                log.close().await.map_err(|error| error.to_string())?;
            }
            written.map_err(|error| error.to_string())
        })
    }

    /// Makes the local replica the only member of each partition's group, and then of the metadata
    /// group. Creates empty logs for the partitions that had no replica on this node.
    async fn write_recovery_entries(
        &self,
        logs: &[Log],
        cluster: ClusterId,
        local_member: RaftMember,
        now: TimestampMs,
    ) -> Result<(), corelog_log::Error> {
        let last_epoch = self
            .groups
            .values()
            .filter_map(|restored| restored.members.as_ref())
            .filter_map(|(_, members)| Configuration::from_entry_data(members))
            .map(|configuration| configuration.epoch)
            .max();
        let replica_of = |group| match self.groups.get(&group)?.replica {
            0 => None,
            id => Some(id),
        };

        let metadata = self.image.single_node_snapshot(
            cluster,
            local_member,
            last_epoch.unwrap_or(0),
            self.offset_floors(),
            replica_of,
        );
        let mut image = MetadataImage::default();
        let _ = image.apply(&metadata);

        let last_term =
            self.groups.values().map(|restored| restored.hard_state.term).max().unwrap_or(Term(0));
        let writer = RecoveryWriter {
            logs,
            groups: &self.groups,
            term: Term(recovery_term(now, last_term).0 + 1),
            epoch: image.members_epoch(),
        };
        writer.set_unknown_aside(&image).await?;

        let mut intact_groups = Vec::new();
        for topic in image.topics() {
            for partition in topic.partitions() {
                let log = writer.log(partition.group);
                if !self.groups.contains_key(&partition.group) {
                    // The new log would overwrite segments that have lost their maps and journal.
                    log.set_group_aside(partition.group, topic.id, partition.index, None).await?;
                    let config = GroupConfig::default();
                    log.create_group(partition.group, topic.id, partition.index, config)?;
                }
                log.unmark_forked(topic.id, partition.index).await?;

                let is_intact = writer.recover_partition(partition)?;
                if is_intact {
                    intact_groups.push(partition.group);
                }
            }
        }
        writer.flush_and_settle(&intact_groups).await?;

        // Write the metadata last, so that a repeated recovery starts from the same image as this
        // one.
        let log = writer.log(GroupId::METADATA);
        log.set_lost_state(GroupId::METADATA, false);
        writer.append_configuration(GroupId::METADATA, local_member, Some(&metadata))?;
        writer.flush_and_settle(&[GroupId::METADATA]).await?;
        log.unmark_forked(TopicId::METADATA, PartitionIndex(0)).await
    }
}

/// Returns the offset at which a partition continues if its metadata may lack earlier recoveries.
/// `next_jump` is the target that the first of them would have had.
///
/// ```text
///   0       10^12     2*10^12   3*10^12        4*10^12
///   [ known [ missed  [ missed  [ missed   ^ here
/// ```
///
/// A recovery in a running cluster continues at the start of a step, and its records stay in the
/// first half. So the second half is free, however many were missed. The random position within it
/// separates two offline recoveries from the same state.
fn pass_missed_jumps(next_jump: Offset, randomness: u64) -> Offset {
    let last_missed = (1..MISSED_JUMPS_MAX).fold(next_jump, |jump, _| offset_jump_target(jump));
    let step = offset_jump_target(Offset(0)).0;

    // The last tenth of the step is left for the new records.
    let position_count = step * 4 / 10 / RANDOM_JUMP_UNIT;
    let position = randomness.cast_signed().rem_euclid(position_count);
    Offset(last_missed.0.saturating_add(step / 2 + position * RANDOM_JUMP_UNIT))
}

/// Builds the image from all entries of the metadata log, committed or not.
///
/// # Errors
/// If that log is missing, corrupt or unreadable.
async fn replay_metadata(
    log: &Log,
    restored: Option<&RestoredGroup>,
) -> Result<MetadataImage, String> {
    let lost_message = || {
        "this node's replica of the metadata is lost or corrupt: recover another remaining node, or extract the records with \
         `corelog log salvage`"
            .to_owned()
    };

    let restored = restored.ok_or_else(lost_message)?;
    if !restored.corruption.is_empty() {
        return Err(lost_message());
    }

    let mut image = MetadataImage::default();
    let mut deleted = DeletedTopics::default();
    let end = restored.last().index.next();
    let mut next = restored.start.index;
    while next < end {
        let read = log.read_entries(GroupId::METADATA, next, end, METADATA_READ_BYTES_MAX);
        let entries = match read.map_err(|error| error.to_string())? {
            EntryRead::Ready(entries) => entries,
            EntryRead::Disk(plan) => plan.run(log).await.map_err(|error| error.to_string())?,
        };

        next = entries.last().ok_or_else(lost_message)?.index.next();
        for entry in &entries {
            apply_entry(&mut image, &mut deleted, entry)?;
        }
    }

    // The log may be empty, because it was being rebuilt and had received nothing from the leader
    // yet.
    if image.cluster_id().is_none() {
        return Err(lost_message());
    }
    Ok(image)
}

/// Writes the entries that make the local replica the only member of each of a node's groups.
struct RecoveryWriter<'a> {
    /// The open logs, indexed by core.
    logs: &'a [Log],
    groups: &'a BTreeMap<GroupId, RestoredGroup>,
    /// The term of the new entries.
    term: Term,
    /// The epoch of the new configurations. No member follows a target with an older epoch.
    epoch: u32,
}

impl RecoveryWriter<'_> {
    /// Returns the log of the core that owns `group`.
    fn log(&self, group: GroupId) -> &Log {
        let cores = u16::try_from(self.logs.len()).expect("the number of cores fits a u16");
        &self.logs[usize::from(core_of(group, cores).0)]
    }

    /// Sets aside the logs whose group ids `image` has not assigned yet.
    ///
    /// The local metadata may end before a partition was created, because it was being rebuilt or
    /// its end was not flushed. That group's id will be assigned again. A new topic would then get
    /// the old log, or a start would delete it.
    async fn set_unknown_aside(&self, image: &MetadataImage) -> Result<(), corelog_log::Error> {
        for (group, restored) in self.groups.range(image.next_group()..) {
            let log = self.log(*group);
            log.set_group_aside(*group, restored.topic, restored.partition, None).await?;
        }
        Ok(())
    }

    /// Makes the local replica the only member of a partition. Returns `false` if its log is
    /// corrupt, which leaves the partition read only.
    fn recover_partition(
        &self,
        partition: &PartitionRegistration,
    ) -> Result<bool, corelog_log::Error> {
        let group = partition.group;
        let local_member = partition.replicas[0];
        let log = self.log(group);
        log.set_replica(group, local_member.id);
        log.set_lost_state(group, false);

        if let Some(restored) = self.groups.get(&group)
            && !restored.corruption.is_empty()
        {
            let members = self.sole_voter_configuration(local_member).encode();
            log.force_term_and_members(
                group,
                self.term,
                (next_configuration_index(restored), members),
            );
            return Ok(false);
        }

        self.append_configuration(group, local_member, None)?;
        Ok(true)
    }

    /// Returns the Raft configuration in which `local_member` is the only voter.
    fn sole_voter_configuration(&self, local_member: RaftMember) -> Configuration {
        Configuration {
            voters: vec![local_member],
            epoch: self.epoch,
            is_final: true,
            ..Configuration::default()
        }
    }

    /// Appends and commits an entry that makes `local_member` the group's only member, followed by
    /// the `metadata` record if there is one.
    fn append_configuration(
        &self,
        group: GroupId,
        local_member: RaftMember,
        metadata: Option<&MetadataRecord>,
    ) -> Result<(), corelog_log::Error> {
        let restored = self.groups.get(&group);
        let last = restored.map_or(LogPosition::default(), RestoredGroup::last);

        let members_entry = LogEntry {
            index: last.index.next(),
            term: self.term,
            kind: EntryKind::Members,
            base_offset: last.next_offset,
            next_offset: last.next_offset,
            data: self.sole_voter_configuration(local_member).encode(),
        };
        let metadata_entry = metadata.map(|record| LogEntry {
            index: members_entry.index.next(),
            kind: EntryKind::Metadata,
            next_offset: last.next_offset.plus(1),
            data: corelog_cluster::encode(std::slice::from_ref(record)),
            ..members_entry.clone()
        });
        let entries: Vec<LogEntry> = [members_entry].into_iter().chain(metadata_entry).collect();

        let last_index = last.index.0 + entries.len() as u64;
        let hard_state = HardState { term: self.term, vote: 0, commit: LogIndex(last_index) };

        let log = self.log(group);
        log.backdate_members(group, |_| true);
        log.set_members(group, Some((entries[0].index, entries[0].data.clone())));
        log.append(group, entries, Some(hard_state))?;
        log.commit(group, hard_state.commit);
        Ok(())
    }

    /// Flushes all journals, and writes all entries of `groups` to their segments.
    async fn flush_and_settle(&self, groups: &[GroupId]) -> Result<(), corelog_log::Error> {
        for log in self.logs {
            if !log.flush().await {
                return Err(corelog_log::Error::new(corelog_log::ErrorKind::Fenced, "flush"));
            }
        }

        for group in groups {
            self.log(*group).settle_all(*group).await?;
        }
        Ok(())
    }
}

/// Returns the index at which a new configuration overrides all that a corrupt log has. It lies
/// after the last entry and after the stored configuration, whose entry may be lost.
fn next_configuration_index(restored: &RestoredGroup) -> LogIndex {
    let stored_index = restored.members.as_ref().map(|(index, _)| *index);
    restored.last().index.max(stored_index.unwrap_or_default()).next()
}

/// Returns a copy of a restored log in which every entry counts as committed. No other member is
/// left that could contradict it.
fn with_all_committed(restored: &RestoredGroup) -> RestoredGroup {
    let mut committed = restored.clone();
    committed.hard_state.commit = restored.last().index;
    committed
}

/// Supplies the producer state that the log stores when it settles entries during an offline
/// recovery.
struct RecoveryCheckpoints {
    groups: BTreeMap<GroupId, RestoredGroup>,
    now: TimestampMs,
}

impl ProducerStateSource for RecoveryCheckpoints {
    fn checkpoint(&self, group: GroupId) -> Option<Checkpoint> {
        if group == GroupId::METADATA {
            return None;
        }
        let restored = self.groups.get(&group)?;

        // Producers may have written more records, which only the lost nodes had.
        let partition = RestoredPartition::from_log(restored, AckedDurability::MaybeLost, self.now);
        Some(partition.checkpoint())
    }

    /// Returns nothing. Only compaction calls this, and no group is configured for it during a
    /// recovery.
    fn aborted_transactions(
        &self,
        _group: GroupId,
        _from: Offset,
        _end: Offset,
    ) -> Vec<AbortedRange> {
        Vec::new()
    }

    fn last_write_of(&self, _group: GroupId, _producer: ProducerId) -> Option<LastProducerWrite> {
        None
    }
}

#[cfg(test)]
#[path = "recovery_test.rs"]
mod tests;
