//! The committed offsets of one group, and those pending in open transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;
use std::time::Duration;

use corelog_base::{
    MirrorRole, Monotonic, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicId,
};
use corelog_wire::kafka::OffsetAuthor;

use super::records;
use super::{FetchedOffset, FetchedTopicOffsets, OffsetCommitParams, OffsetFetchParams};
use crate::{
    CoordinatorEnv, CoordinatorMarker, CoordinatorRecord, Error, ProducerIdAndEpoch, Result,
};

/// A committed offset, with the details that decide its expiry, precedence and author.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct StoredOffset {
    pub(super) committed: FetchedOffset,
    pub(super) commit_time: TimestampMs,
    /// The explicit expiry that the commit requested, or -1 if the group's retention applies.
    pub(super) expire_time: TimestampMs,
    /// The id of the topic at the commit, or zero if it is unknown.
    pub(super) topic_id: TopicId,
    /// The commit's position in the order of the coordinator's log. A transaction overwrites only
    /// offsets with a lower one.
    pub(super) sequence: u64,
    /// The origin of the commit, or None if it was made below feature level 7.
    pub(super) origin: Option<OffsetOrigin>,
    /// The sender of the commit. It is not stored, so it is `None` after a replay.
    pub(super) sender: Option<CommitSender>,
}

/// The member and the connection from which an offset was committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CommitSender {
    /// The hash of the member's id, which may be long. A collision only makes a client retry.
    /// `None` if the committer is no member, or is a producer with connections of its own.
    member: Option<u32>,
    /// The time at which the connection was accepted.
    accepted_at: Monotonic,
}

impl CommitSender {
    /// Returns the sender of a commit that is not a part of a transaction.
    pub(super) fn of_consumer(commit: &OffsetCommitParams) -> Option<Self> {
        let sender = Self::of_producer(commit)?;
        if commit.membership.member.is_empty() {
            return Some(sender);
        }

        let mut hasher = DefaultHasher::new();
        commit.membership.member.hash(&mut hasher);
        Some(Self { member: Some(hasher.finish() as u32), ..sender })
    }

    /// Returns the sender of a commit in a transaction.
    pub(super) fn of_producer(commit: &OffsetCommitParams) -> Option<Self> {
        Some(Self { member: None, accepted_at: commit.connection?.accepted_at })
    }
}

/// The committer of an offset, and the topic's mirror role at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OffsetOrigin {
    pub(super) committer: Committer,
    /// The generation of the topic's mirror role at the commit.
    pub(super) role_generation: u32,
}

/// The kind of party that commits an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Committer {
    /// A consumer, producer or tool of this cluster.
    Client,
    /// The mirror, which copies offsets from another cluster.
    Mirror,
}

impl StoredOffset {
    /// Returns whether a client or the mirror committed the offset, or whether it predates the
    /// topic's current role.
    pub(super) fn author(&self, env: &CoordinatorEnv<'_>) -> OffsetAuthor {
        let (Some(origin), Some(role)) = (self.origin, env.topics.role(self.topic_id)) else {
            return OffsetAuthor::Unknown;
        };

        match origin.committer {
            // A failback needs to know that no client has committed since the topic was a mirror.
            Committer::Mirror if role.role == MirrorRole::Fenced => OffsetAuthor::Mirror,
            _ if origin.role_generation < role.generation => OffsetAuthor::EarlierRole,
            Committer::Client => OffsetAuthor::Client,
            Committer::Mirror => OffsetAuthor::Mirror,
        }
    }

    /// Returns whether this offset has overtaken a commit: it came on a later connection, and
    /// either from the same member or after the commit's client had disconnected. A client that
    /// has stayed connected may still advance to `new_offset`.
    fn supersedes(
        &self,
        commit: &OffsetCommitParams,
        new_offset: Offset,
        sender: Option<CommitSender>,
        env: &CoordinatorEnv<'_>,
    ) -> bool {
        let (Some(stored), Some(sender), Some(connection)) =
            (self.sender, sender, commit.connection)
        else {
            return false;
        };
        if stored.accepted_at <= sender.accepted_at {
            return false;
        }

        if connection.has_stayed_open && new_offset >= self.committed.offset {
            return false;
        }

        let is_same_member = sender.member.is_some() && sender.member == stored.member;
        let age_ms = env.wall.0.saturating_sub(self.commit_time.0);
        let is_newer_than_close = connection
            .closed_at
            .is_some_and(|closed_at| age_ms <= env.now.since(closed_at).as_millis() as i64);
        is_same_member || is_newer_than_close
    }

    /// Returns whether the offset is for this topic, and not for a deleted one of the same name. An
    /// unknown topic id matches any.
    pub(super) fn belongs_to(&self, topic: TopicId) -> bool {
        self.topic_id == TopicId::ZERO || self.topic_id == topic
    }

    /// Returns whether the offset's explicit expiry has passed or, if it has none, `retention` has
    /// passed after `since`.
    pub(super) fn has_expired(
        &self,
        since: TimestampMs,
        retention: Duration,
        wall: TimestampMs,
    ) -> bool {
        if self.expire_time.0 >= 0 {
            return wall >= self.expire_time;
        }

        let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        wall.0 >= since.0.saturating_add(retention_ms)
    }
}

/// Offsets by topic name and partition.
type OffsetsByTopic = BTreeMap<String, BTreeMap<i32, StoredOffset>>;

/// The multiple of the maximum transaction timeout after which a pending offset no longer counts as
/// open. Its marker must have been lost to corruption of the log.
const LOST_MARKER_TIMEOUT_FACTOR: u32 = 4;
/// The number of times that a mirrored offset's commit time is renewed per retention period.
const RENEWALS_PER_RETENTION: u32 = 8;
/// The limit on the metadata that one OffsetFetch returns more than once. A request may repeat a
/// partition at four bytes each time, which would multiply its metadata.
const REPEATED_METADATA_BYTES_MAX: usize = 1 << 20;

/// The offsets that one open transaction has written for a group.
#[derive(Clone)]
struct TransactionOffsets {
    epoch: ProducerEpoch,
    topics: OffsetsByTopic,
}

impl TransactionOffsets {
    fn new(epoch: ProducerEpoch) -> Self {
        Self { epoch, topics: OffsetsByTopic::new() }
    }

    /// Returns whether the transaction has written an offset for the partition.
    fn contains(&self, topic: &str, partition: i32) -> bool {
        find_offset(&self.topics, topic, partition).is_some()
    }
}

/// The committed offsets of one group, and those pending in open transactions.
#[derive(Clone, Default)]
pub(super) struct GroupOffsets {
    committed: OffsetsByTopic,
    /// The offsets of the transactions that have not ended, by producer.
    pending: BTreeMap<ProducerId, TransactionOffsets>,
}

impl GroupOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
    }

    /// Returns the number of committed offsets.
    pub(super) fn committed_count(&self) -> usize {
        self.committed.values().map(BTreeMap::len).sum()
    }

    /// Returns each committed offset as its topic and a line of text. The sequence is omitted,
    /// since a replay renumbers it.
    #[cfg(test)]
    pub(super) fn debug_lines(&self) -> impl Iterator<Item = (&String, String)> {
        let offsets = self
            .committed
            .iter()
            .flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, p)));
        offsets.map(|(topic, (partition, offset))| {
            let StoredOffset {
                committed,
                commit_time,
                expire_time,
                topic_id,
                sequence: _,
                sender: _,
                origin,
            } = offset;
            let line = format!(
                "{partition} {committed:?} {commit_time:?} {expire_time:?} {topic_id:?} {origin:?}"
            );
            (topic, line)
        })
    }

    /// Iterates over the committed offsets in order, starting at the given topic and partition.
    pub(super) fn committed_from<'a>(
        &'a self,
        topic: &'a str,
        partition: i32,
    ) -> impl Iterator<Item = (&'a str, i32, &'a StoredOffset)> {
        let rest = (Bound::Included(topic), Bound::Unbounded);
        let topics = self.committed.range::<str, _>(rest);
        topics.flat_map(move |(name, partitions)| {
            let first = if name == topic { partition } else { 0 };
            partitions.range(first..).map(|(index, offset)| (name.as_str(), *index, offset))
        })
    }

    /// Returns the committed offset of a partition.
    pub(super) fn get(&self, topic: &str, partition: i32) -> Option<&StoredOffset> {
        find_offset(&self.committed, topic, partition)
    }

    /// Sets the committed offset of a partition in memory.
    pub(super) fn set(&mut self, topic: &str, partition: i32, offset: StoredOffset) {
        let partitions = self.committed.entry(topic.to_owned()).or_default();
        partitions.insert(partition, offset);
    }

    /// Adds an offset to the producer's open transaction. Pending offsets of an older epoch are
    /// discarded.
    pub(super) fn set_pending(
        &mut self,
        producer: ProducerIdAndEpoch,
        topic: &str,
        partition: i32,
        offset: StoredOffset,
    ) {
        let staged = self
            .pending
            .entry(producer.id)
            .or_insert_with(|| TransactionOffsets::new(producer.epoch));
        if staged.epoch < producer.epoch {
            // The previous transaction has ended, and its marker was lost.
            *staged = TransactionOffsets::new(producer.epoch);
        }

        let partitions = staged.topics.entry(topic.to_owned()).or_default();
        partitions.insert(partition, offset);
    }

    /// Removes a partition's committed and pending offsets, since one tombstone deletes both.
    /// Returns false if there were none.
    pub(super) fn remove(&mut self, topic: &str, partition: i32) -> bool {
        let mut removed = remove_offset(&mut self.committed, topic, partition);
        self.pending.retain(|_, staged| {
            removed |= remove_offset(&mut staged.topics, topic, partition);
            !staged.topics.is_empty()
        });
        removed
    }

    /// Commits or discards a producer's pending offsets, as its marker specifies.
    ///
    /// A marker has its transaction's epoch or the next one. An older transaction has lost its
    /// marker, so its outcome is unknown and its offsets are discarded. Records may then be read
    /// twice, but are never skipped.
    pub(super) fn complete_transaction(&mut self, marker: &CoordinatorMarker) {
        let ProducerIdAndEpoch { id, epoch } = marker.producer;
        let Some(staged) = self.pending.remove(&id) else {
            return;
        };

        let has_lost_marker = staged.epoch.0.saturating_add(1) < epoch.0;
        if !marker.committed || has_lost_marker {
            return;
        }

        for (topic, partitions) in staged.topics {
            let committed = self.committed.entry(topic).or_default();
            for (partition, offset) in partitions {
                // A later commit outside the transaction takes precedence.
                let current_sequence = committed.get(&partition).map(|current| current.sequence);
                if current_sequence.is_none_or(|sequence| sequence < offset.sequence) {
                    committed.insert(partition, offset);
                }
            }
        }
    }

    /// Checks each partition of a commit, and returns the results in the order of the request.
    ///
    /// A partition whose offset has overtaken the commit gets `NotCoordinator`. A client that still
    /// waits for that response connects again, and repeats the commit.
    pub(super) fn validate_commit(
        &self,
        commit: &OffsetCommitParams,
        sender: Option<CommitSender>,
        env: &CoordinatorEnv<'_>,
    ) -> Vec<Result<()>> {
        let bytes_max = env.settings.groups.offset_metadata_bytes_max as usize;
        let is_closed = commit.connection.is_some_and(|connection| connection.closed_at.is_some());

        commit
            .partitions()
            .map(|(topic, partition)| {
                if partition.metadata.len() > bytes_max {
                    return Err(Error::OffsetMetadataTooLarge);
                }

                let supersedes = |topics: &OffsetsByTopic| {
                    find_offset(topics, &topic.name, partition.partition).is_some_and(|offset| {
                        offset.supersedes(commit, partition.offset, sender, env)
                    })
                };
                // A pending offset names no member, so it supersedes only a closed connection.
                let mut pending = self.pending.values().map(|staged| &staged.topics);
                if supersedes(&self.committed) || (is_closed && pending.any(supersedes)) {
                    return Err(Error::NotCoordinator);
                }
                Ok(())
            })
            .collect()
    }

    /// Returns the record of each offset with its sequence, and with its producer if it is pending.
    pub(super) fn to_records(
        &self,
        group: &str,
    ) -> Vec<(u64, Option<ProducerIdAndEpoch>, CoordinatorRecord)> {
        let pending = self.pending.iter().map(|(id, staged)| {
            let producer = ProducerIdAndEpoch { id: *id, epoch: staged.epoch };
            (Some(producer), &staged.topics)
        });
        let sources = pending.chain([(None, &self.committed)]);

        let mut entries = Vec::new();
        for (producer, topics) in sources {
            for (topic, partitions) in topics {
                for (partition, offset) in partitions {
                    let record = records::offset_record(group, topic, *partition, offset);
                    entries.push((offset.sequence, producer, record));
                }
            }
        }
        entries
    }

    /// Returns the topic, partition and offset to store for each partition of `commit` whose
    /// outcome is Ok.
    pub(super) fn accepted_offsets<'c>(
        commit: &'c OffsetCommitParams,
        outcomes: &'c [Result<()>],
        sender: Option<CommitSender>,
        env: &'c CoordinatorEnv<'c>,
        sequence: u64,
    ) -> impl Iterator<Item = (&'c str, i32, StoredOffset)> {
        let commit_time = env.wall;
        let expire_time = match commit.retention_ms {
            Some(retention_ms) => TimestampMs(commit_time.0.saturating_add(retention_ms)),
            None => TimestampMs(-1),
        };

        let accepted = commit.partitions().zip(outcomes).filter(|(_, outcome)| outcome.is_ok());

        accepted.map(move |((topic, partition), _)| {
            let committed = FetchedOffset {
                offset: partition.offset,
                leader_epoch: partition.leader_epoch,
                metadata: partition.metadata.clone(),
            };
            let offset = StoredOffset {
                committed,
                commit_time,
                expire_time,
                topic_id: topic.id,
                sequence,
                origin: env.topics.role(topic.id).map(|role| OffsetOrigin {
                    committer: Committer::Client,
                    role_generation: role.generation,
                }),
                sender,
            };
            (topic.name.as_str(), partition.partition, offset)
        })
    }

    /// Returns the offsets of the requested partitions, or of all partitions if the request lists
    /// none.
    pub(super) fn fetch(
        &self,
        fetch: &OffsetFetchParams,
        env: &CoordinatorEnv<'_>,
    ) -> Vec<FetchedTopicOffsets> {
        let requested = match &fetch.topics {
            Some(topics) => topics,
            None => &self.all_partitions(),
        };

        let mut returned = BTreeSet::new();
        let mut repeated_bytes = 0;
        let mut topics = Vec::with_capacity(requested.len());
        for (name, indexes) in requested {
            let mut partitions = Vec::with_capacity(indexes.len());
            for &index in indexes {
                let mut result = self.fetch_partition(name, index, fetch, env);

                // Bound the metadata that a request can multiply by repeating a partition.
                if let Ok(Some(committed)) = &result
                    && !committed.metadata.is_empty()
                {
                    let is_repeated = !returned.insert((name, index));
                    if is_repeated {
                        repeated_bytes += committed.metadata.len();
                        if repeated_bytes > REPEATED_METADATA_BYTES_MAX {
                            result = Err(Error::InvalidRequest);
                        }
                    }
                }

                partitions.push((index, result));
            }
            topics.push(FetchedTopicOffsets { name: name.clone(), partitions });
        }

        topics
    }

    /// Returns the partitions that have a committed or a pending offset, by topic.
    fn all_partitions(&self) -> Vec<(String, Vec<i32>)> {
        let pending = self.pending.values().flat_map(|staged| &staged.topics);
        let mut by_topic: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partitions) in self.committed.iter().chain(pending) {
            let indexes = by_topic.entry(topic).or_default();
            indexes.extend(partitions.keys().copied());
        }

        by_topic
            .into_iter()
            .map(|(topic, partitions)| (topic.to_owned(), partitions.into_iter().collect()))
            .collect()
    }

    /// Returns a partition's committed offset, unless it belongs to a deleted topic of the same
    /// name.
    ///
    /// # Errors
    /// `UnstableOffset` if the request requires stable offsets, and a transaction has one pending.
    fn fetch_partition(
        &self,
        topic: &str,
        partition: i32,
        fetch: &OffsetFetchParams,
        env: &CoordinatorEnv<'_>,
    ) -> Result<Option<FetchedOffset>> {
        if fetch.require_stable && self.has_open_transaction(topic, partition, env) {
            return Err(Error::UnstableOffset);
        }

        let Some(offset) = self.get(topic, partition) else {
            return Ok(None);
        };
        if let Some((topic_id, _)) = env.topics.by_name(topic)
            && !offset.belongs_to(topic_id)
        {
            return Ok(None);
        }

        Ok(Some(offset.committed.clone()))
    }

    /// Returns whether an open transaction has a pending offset for the partition. One whose marker
    /// is long overdue doesn't count.
    pub(super) fn has_open_transaction(
        &self,
        topic: &str,
        partition: i32,
        env: &CoordinatorEnv<'_>,
    ) -> bool {
        let age_max = env.settings.transactions.timeout_max * LOST_MARKER_TIMEOUT_FACTOR;
        let age_ms_max = i64::try_from(age_max.as_millis()).unwrap_or(i64::MAX);

        self.pending_offsets(topic, partition)
            .any(|offset| env.steady.0.saturating_sub(offset.commit_time.0) <= age_ms_max)
    }

    /// Resets the commit time of aging mirrored offsets, and adds their records to `new_records`.
    ///
    /// These offsets must not expire here. They expire at the source, and the mirror then deletes
    /// them. After a promotion, most of their retention is left.
    pub(super) fn renew_mirrored(
        &mut self,
        group: &str,
        env: &CoordinatorEnv<'_>,
        new_records: &mut Vec<CoordinatorRecord>,
    ) {
        let age_max = env.settings.groups.offsets_retention / RENEWALS_PER_RETENTION;

        for (topic, partitions) in &mut self.committed {
            for (partition, offset) in partitions {
                let is_aging = offset.has_expired(offset.commit_time, age_max, env.wall);
                if !is_aging || offset.author(env) != OffsetAuthor::Mirror {
                    continue;
                }

                let role = env.topics.role(offset.topic_id);
                if role.is_none_or(|role| role.role != MirrorRole::Mirror) {
                    continue;
                }

                // After a replay, the new record would take precedence over a pending offset.
                if self.pending.values().any(|staged| staged.contains(topic, *partition)) {
                    continue;
                }

                offset.commit_time = env.wall;
                new_records.push(records::offset_record(group, topic, *partition, offset));
            }
        }
    }

    /// Removes each partition whose committed and pending offsets all satisfy `should_remove`, and
    /// adds its tombstone to `new_records`.
    pub(super) fn remove_matching(
        &mut self,
        group: &str,
        should_remove: impl Fn(&str, &StoredOffset) -> bool,
        new_records: &mut Vec<CoordinatorRecord>,
    ) {
        let pending = self.pending.values().map(|staged| &staged.topics);
        let mut candidates = BTreeSet::new();
        for (topic, partitions) in pending.chain([&self.committed]).flatten() {
            for (partition, offset) in partitions {
                if should_remove(topic, offset) {
                    candidates.insert((topic.clone(), *partition));
                }
            }
        }

        // One tombstone deletes the committed offset and the pending ones, so all must match.
        for (topic, partition) in candidates {
            let all_match = self
                .pending_offsets(&topic, partition)
                .chain(self.get(&topic, partition))
                .all(|offset| should_remove(&topic, offset));
            if all_match {
                self.remove(&topic, partition);
                new_records.push(records::offset_tombstone(group, &topic, partition));
            }
        }
    }

    /// Returns the offsets that open transactions have written for a partition.
    fn pending_offsets(&self, topic: &str, partition: i32) -> impl Iterator<Item = &StoredOffset> {
        self.pending
            .values()
            .filter_map(move |staged| find_offset(&staged.topics, topic, partition))
    }

    /// Removes the expired committed offsets, and adds their tombstones to `new_records`. An offset
    /// stays while a transaction has its successor pending, because the tombstone would delete
    /// both.
    pub(super) fn expire(
        &mut self,
        group: &str,
        is_expired: impl Fn(&str, &StoredOffset) -> bool,
        new_records: &mut Vec<CoordinatorRecord>,
    ) {
        self.committed.retain(|topic, partitions| {
            partitions.retain(|partition, offset| {
                let is_removed = is_expired(topic, offset)
                    && !self.pending.values().any(|staged| staged.contains(topic, *partition));
                if is_removed {
                    new_records.push(records::offset_tombstone(group, topic, *partition));
                }
                !is_removed
            });
            !partitions.is_empty()
        });
    }
}

fn find_offset<'t>(
    topics: &'t OffsetsByTopic,
    topic: &str,
    partition: i32,
) -> Option<&'t StoredOffset> {
    topics.get(topic)?.get(&partition)
}

/// Removes a partition's offset, and its topic if that becomes empty. Returns whether there was an
/// offset.
fn remove_offset(topics: &mut OffsetsByTopic, topic: &str, partition: i32) -> bool {
    let Some(partitions) = topics.get_mut(topic) else {
        return false;
    };

    let removed = partitions.remove(&partition).is_some();
    if partitions.is_empty() {
        topics.remove(topic);
    }
    removed
}
