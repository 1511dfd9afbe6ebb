//! The committed offsets of one group, and those pending in open transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use corelog_base::{CollectTree, MirrorRole, ProducerEpoch, ProducerId, TimestampMs, TopicId};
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
        let Some((origin, role)) = self.origin.zip(env.topics.role(self.topic_id)) else {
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

    /// Returns whether the offset is for this topic, and not for a deleted one of the same name. An
    /// unknown topic id matches any.
    pub(super) fn belongs_to(&self, topic: TopicId) -> bool {
        self.topic_id == TopicId::ZERO || self.topic_id == topic
    }
}

/// Offsets by topic name and partition.
type OffsetsByTopic = BTreeMap<String, BTreeMap<i32, StoredOffset>>;

/// The multiple of the maximum transaction timeout after which a pending offset no longer counts as
/// open. Its marker must have been lost to corruption of the log.
const LOST_MARKER_TIMEOUT_FACTOR: u32 = 4;
/// The number of times that a mirrored offset's commit time is renewed per retention period.
const RENEWALS_PER_RETENTION: u32 = 8;

/// The offsets that one open transaction has written for a group.
#[derive(Clone)]
struct TransactionOffsets {
    epoch: ProducerEpoch,
    topics: OffsetsByTopic,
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

    /// Returns each committed offset as its topic and a line of text. The sequence is omitted,
    /// since a replay renumbers it.
    #[cfg(test)]
    pub(super) fn debug_lines(&self) -> impl Iterator<Item = (&String, String)> {
        let topics = self.committed.iter();
        let offsets =
            topics.flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, p)));
        offsets.map(|(topic, (partition, offset))| {
            let StoredOffset {
                committed,
                commit_time: time,
                expire_time: expires,
                topic_id: id,
                sequence: _,
                origin: stamp,
            } = offset;
            let line = format!("{partition} {committed:?} {time:?} {expires:?} {id:?} {stamp:?}");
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
            let rest = partitions.range(if name == topic { partition } else { 0 }..);
            rest.map(|(index, offset)| (name.as_str(), *index, offset))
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
        let new_transaction = || TransactionOffsets {
            epoch: producer.epoch,
            topics: OffsetsByTopic::new(),
        };
        let staged = self
            .pending
            .entry(producer.id)
            .or_insert_with(new_transaction);
        if staged.epoch < producer.epoch {
            // The previous transaction has ended, and its marker was lost.
            *staged = new_transaction();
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
        if !marker.committed || staged.epoch.0.saturating_add(1) < epoch.0 {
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

    /// Checks the size of each partition's metadata, and returns the results in the order of the
    /// request.
    pub(super) fn validate_commit(
        commit: &OffsetCommitParams,
        env: &CoordinatorEnv<'_>,
    ) -> Vec<Result<()>> {
        let bytes_max = env.settings.groups.offset_metadata_bytes_max as usize;
        let partitions = commit.topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .map(|partition| {
                if partition.metadata.len() > bytes_max {
                    Err(Error::OffsetMetadataTooLarge)
                } else {
                    Ok(())
                }
            })
            .collect()
    }

    /// Returns the record of each offset with its sequence, and with its producer if it is pending.
    pub(super) fn to_records(
        &self,
        group: &str,
    ) -> Vec<(u64, Option<ProducerIdAndEpoch>, CoordinatorRecord)> {
        let pending = self.pending.iter().map(|(id, staged)| {
            let producer = ProducerIdAndEpoch {
                id: *id,
                epoch: staged.epoch,
            };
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
        committer: Committer,
        env: &'c CoordinatorEnv<'c>,
        sequence: u64,
    ) -> impl Iterator<Item = (&'c str, i32, StoredOffset)> {
        let wall = env.wall;
        let expires = commit.retention_ms.map(|ms| wall.0.saturating_add(ms));
        let expires = TimestampMs(expires.unwrap_or(-1));
        let topics = commit.topics.iter();
        let partitions = topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
        let accepted = partitions
            .zip(outcomes)
            .filter(|(_, outcome)| outcome.is_ok());

        accepted.map(move |((topic, partition), _)| {
            let committed = FetchedOffset {
                offset: partition.offset,
                leader_epoch: partition.leader_epoch,
                metadata: partition.metadata.clone(),
            };
            let offset = StoredOffset {
                committed,
                commit_time: wall,
                expire_time: expires,
                topic_id: topic.id,
                sequence,
                origin: env.topics.role(topic.id).map(|role| OffsetOrigin {
                    committer,
                    role_generation: role.generation,
                }),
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
        let all_partitions = || {
            let topics = self.committed.iter();
            let pending = self.pending.values().flat_map(|staged| &staged.topics);
            let mut by_topic: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
            for (topic, partitions) in topics.chain(pending) {
                let indexes = by_topic.entry(topic).or_default();
                indexes.extend(partitions.keys().copied());
            }
            let entries = by_topic.into_iter();
            entries
                .map(|(topic, partitions)| (topic.to_owned(), partitions.into_iter().collect()))
                .collect()
        };
        let requested: Vec<(String, Vec<i32>)> =
            fetch.topics.clone().unwrap_or_else(all_partitions);
        // A request may repeat a partition at four bytes each time, so bound the metadata that it
        // can multiply.
        const REPEATED_METADATA_BYTES_MAX: usize = 1 << 20;
        let mut returned = BTreeSet::new();
        let mut repeated_bytes = 0;
        let topics = requested.iter().map(|(name, partitions)| {
            let mut fetch_bounded = |partition: i32| {
                let committed = self.fetch_partition(name, partition, fetch, env)?;
                let bytes = committed
                    .as_ref()
                    .map_or(0, |committed| committed.metadata.len());
                if bytes > 0 && !returned.insert((name, partition)) {
                    repeated_bytes += bytes;
                    if repeated_bytes > REPEATED_METADATA_BYTES_MAX {
                        return Err(Error::InvalidRequest);
                    }
                }
                Ok(committed)
            };
            FetchedTopicOffsets {
                name: name.clone(),
                partitions: partitions
                    .iter()
                    .map(|index| (*index, fetch_bounded(*index)))
                    .collect(),
            }
        });
        topics.collect()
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

        let stored = find_offset(&self.committed, topic, partition).cloned();
        let stored = stored.filter(|offset| {
            env.topics
                .by_name(topic)
                .is_none_or(|(id, _)| offset.belongs_to(id))
        });
        Ok(stored.map(|offset| offset.committed))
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
        let age_max = i64::try_from(age_max.as_millis()).unwrap_or(i64::MAX);
        let is_open =
            |offset: &StoredOffset| env.steady.0.saturating_sub(offset.commit_time.0) <= age_max;
        self.pending_offsets(topic, partition).any(is_open)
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
                // After a replay, the new record would take precedence over a pending offset.
                let is_staged = |staged: &TransactionOffsets| {
                    find_offset(&staged.topics, topic, *partition).is_some()
                };
                if has_expired(offset, offset.commit_time, age_max, env.wall)
                    && offset.author(env) == OffsetAuthor::Mirror
                    && env
                        .topics
                        .role(offset.topic_id)
                        .is_some_and(|role| role.role == MirrorRole::Mirror)
                    && !self.pending.values().any(is_staged)
                {
                    offset.commit_time = env.wall;
                    new_records.push(records::offset_record(group, topic, *partition, offset));
                }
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
        let sources = pending.chain([&self.committed]);
        let matches = sources.flatten().flat_map(|(topic, partitions)| {
            let matching = partitions
                .iter()
                .filter(|(_, offset)| should_remove(topic, offset));
            matching.map(|(partition, _)| (topic.clone(), *partition))
        });
        let candidates: BTreeSet<(String, i32)> = matches.collect_tree();

        for (topic, partition) in candidates {
            let is_removable = |offset: &StoredOffset| should_remove(&topic, offset);
            let committed = find_offset(&self.committed, &topic, partition);
            if committed.is_none_or(is_removable)
                && self.pending_offsets(&topic, partition).all(is_removable)
            {
                self.remove(&topic, partition);
                new_records.push(records::offset_tombstone(group, &topic, partition));
            }
        }
    }

    /// Returns the offsets that open transactions have written for a partition.
    fn pending_offsets(&self, topic: &str, partition: i32) -> impl Iterator<Item = &StoredOffset> {
        let transactions = self.pending.values();
        transactions.filter_map(move |staged| find_offset(&staged.topics, topic, partition))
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
        let pending = &self.pending;
        let is_pending = |topic: &String, partition: &i32| {
            let mut transactions = pending.values();
            transactions.any(|staged| find_offset(&staged.topics, topic, *partition).is_some())
        };
        self.committed.retain(|topic, partitions| {
            partitions.retain(|partition, offset| {
                let is_removed = is_expired(topic, offset) && !is_pending(topic, partition);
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

/// Returns whether an offset's explicit expiry has passed or, if it has none, `retention` has
/// passed after `since`.
pub(super) fn has_expired(
    offset: &StoredOffset,
    since: TimestampMs,
    retention: Duration,
    wall: TimestampMs,
) -> bool {
    if offset.expire_time.0 >= 0 {
        return wall >= offset.expire_time;
    }
    let retention = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    wall.0 >= since.0.saturating_add(retention)
}
