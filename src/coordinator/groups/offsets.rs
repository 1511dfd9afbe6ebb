//! The offsets of one group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use corelog_base::{CollectTree, ProducerEpoch, ProducerId, Role, TimestampMs, TopicId};
use corelog_wire::kafka::OffsetAuthor;

use super::records;
use super::{Commit, Committed, Fetch, FetchedTopic};
use crate::{At, Error, Marker, Producer, Result, Stored};

/// A committed offset with what is kept beside it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Offset {
    pub(super) committed: Committed,
    /// When it was committed.
    pub(super) time: TimestampMs,
    /// When it goes whatever its group does; -1 if it lives as long as its group.
    pub(super) expires: TimestampMs,
    /// Zero if it is not known.
    pub(super) topic: TopicId,
    /// Its place in the partition's order: a transaction decides over older offsets only.
    pub(super) place: u64,
    /// None if it was committed below feature level 7.
    pub(super) stamp: Option<Stamp>,
}

/// The stored origin of an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stamp {
    pub(super) committer: Committer,
    /// The generation of the topic's role at the commit.
    pub(super) generation: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Committer {
    Client,
    Mirror,
}

impl Offset {
    pub(super) fn author(&self, at: &At<'_>) -> OffsetAuthor {
        let Some((stamp, role)) = self.stamp.zip(at.topics.role(self.topic)) else {
            return OffsetAuthor::Unknown;
        };
        match stamp.committer {
            // A failback needs to know that no client has committed since the topic was a mirror.
            Committer::Mirror if role.role == Role::Fenced => OffsetAuthor::Mirror,
            _ if stamp.generation < role.generation => OffsetAuthor::EarlierRole,
            Committer::Client => OffsetAuthor::Client,
            Committer::Mirror => OffsetAuthor::Mirror,
        }
    }

    /// False if the offset belongs to a deleted topic of the same name.
    pub(super) fn is_of(&self, topic: TopicId) -> bool {
        self.topic == TopicId::ZERO || self.topic == topic
    }
}

type ByTopic = BTreeMap<String, BTreeMap<i32, Offset>>;

/// A transaction whose marker is not here after so many times the longest that any may last has lost
/// it, by damage to the log.
const UNDECIDED_MAX: u32 = 4;

/// What a transaction has committed so far.
#[derive(Clone)]
struct Staged {
    epoch: ProducerEpoch,
    topics: ByTopic,
}

#[derive(Clone, Default)]
pub(super) struct Offsets {
    committed: ByTopic,
    /// Of transactions that have not ended.
    pending: BTreeMap<ProducerId, Staged>,
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
    }

    /// Every committed one, without its place.
    #[cfg(test)]
    pub(super) fn each(&self) -> impl Iterator<Item = (&String, String)> {
        let topics = self.committed.iter();
        let all = topics.flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, p)));
        all.map(|(topic, (partition, offset))| {
            let Offset {
                committed,
                time,
                expires,
                topic: id,
                place: _,
                stamp,
            } = offset;
            let said = format!("{partition} {committed:?} {time:?} {expires:?} {id:?} {stamp:?}");
            (topic, said)
        })
    }

    /// The committed ones from a partition of a topic on.
    pub(super) fn from<'a>(
        &'a self,
        topic: &'a str,
        partition: i32,
    ) -> impl Iterator<Item = (&'a str, i32, &'a Offset)> {
        let rest = (Bound::Included(topic), Bound::Unbounded);
        let topics = self.committed.range::<str, _>(rest);
        topics.flat_map(move |(name, partitions)| {
            let rest = partitions.range(if name == topic { partition } else { 0 }..);
            rest.map(|(index, offset)| (name.as_str(), *index, offset))
        })
    }

    pub(super) fn of(&self, topic: &str, partition: i32) -> Option<&Offset> {
        get(&self.committed, topic, partition)
    }

    pub(super) fn set(&mut self, topic: &str, partition: i32, offset: Offset) {
        let partitions = self.committed.entry(topic.to_owned()).or_default();
        partitions.insert(partition, offset);
    }

    pub(super) fn set_pending(
        &mut self,
        producer: Producer,
        topic: &str,
        partition: i32,
        offset: Offset,
    ) {
        let nothing = || Staged {
            epoch: producer.epoch,
            topics: ByTopic::new(),
        };
        let staged = self.pending.entry(producer.id).or_insert_with(nothing);
        if staged.epoch < producer.epoch {
            // The transaction before this one has ended, and its marker is lost.
            *staged = nothing();
        }
        let partitions = staged.topics.entry(topic.to_owned()).or_default();
        partitions.insert(partition, offset);
    }

    /// Removes an offset, and what transactions have staged for it: a record says of both that they
    /// are gone. False if there was none.
    pub(super) fn remove(&mut self, topic: &str, partition: i32) -> bool {
        let mut removed = take(&mut self.committed, topic, partition);
        self.pending.retain(|_, staged| {
            removed |= take(&mut staged.topics, topic, partition);
            !staged.topics.is_empty()
        });
        removed
    }

    /// A transaction has ended. The marker's epoch is the transaction's, or the one after it; a
    /// transaction of an older one has lost its marker, and nobody knows whether it was committed. What
    /// it staged is dropped: its records are read twice then, where they might be skipped.
    pub(super) fn decide(&mut self, marker: &Marker) {
        let Producer { id, epoch } = marker.producer;
        let Some(staged) = self.pending.remove(&id) else {
            return;
        };
        if !marker.committed || staged.epoch.0.saturating_add(1) < epoch.0 {
            return;
        }
        for (topic, partitions) in staged.topics {
            let into = self.committed.entry(topic).or_default();
            for (partition, offset) in partitions {
                // What was committed outside of the transaction after it was newer.
                let newer = into.get(&partition).map(|known| known.place);
                if newer.is_none_or(|place| place < offset.place) {
                    into.insert(partition, offset);
                }
            }
        }
    }

    /// What of a commit can be taken, in the order of its partitions.
    pub(super) fn judge(commit: &Commit, at: &At<'_>) -> Vec<Result<()>> {
        let bytes_max = at.settings.groups.offset_metadata_bytes_max as usize;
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

    /// The record of each offset, with its place and its transaction, if that is open.
    pub(super) fn retell(&self, group: &str) -> Vec<(u64, Option<Producer>, Stored)> {
        let pending = self.pending.iter().map(|(id, staged)| {
            let producer = Producer {
                id: *id,
                epoch: staged.epoch,
            };
            (Some(producer), &staged.topics)
        });
        let all = pending.chain([(None, &self.committed)]);
        let mut told = Vec::new();
        for (producer, topics) in all {
            for (topic, partitions) in topics {
                for (partition, offset) in partitions {
                    let record = records::offset(group, topic, *partition, offset);
                    told.push((offset.place, producer, record));
                }
            }
        }
        told
    }

    /// What a commit's good partitions become, with their topics.
    pub(super) fn of_commit<'c>(
        commit: &'c Commit,
        judged: &'c [Result<()>],
        committer: Committer,
        at: &'c At<'c>,
        place: u64,
    ) -> impl Iterator<Item = (&'c str, i32, Offset)> {
        let wall = at.wall;
        let expires = commit.retention_ms.map(|ms| wall.0.saturating_add(ms));
        let expires = TimestampMs(expires.unwrap_or(-1));
        let topics = commit.topics.iter();
        let all = topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
        let good = all.zip(judged).filter(|(_, judged)| judged.is_ok());
        good.map(move |((topic, partition), _)| {
            let committed = Committed {
                offset: partition.offset,
                leader_epoch: partition.leader_epoch,
                metadata: partition.metadata.clone(),
            };
            let offset = Offset {
                committed,
                time: wall,
                expires,
                topic: topic.id,
                place,
                stamp: at.topics.role(topic.id).map(|role| Stamp {
                    committer,
                    generation: role.generation,
                }),
            };
            (topic.name.as_str(), partition.partition, offset)
        })
    }

    pub(super) fn fetch(&self, fetch: &Fetch, at: &At<'_>) -> Vec<FetchedTopic> {
        let all = || {
            let topics = self.committed.iter();
            let pending = self.pending.values().flat_map(|staged| &staged.topics);
            let mut every: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
            for (topic, partitions) in topics.chain(pending) {
                let known = every.entry(topic).or_default();
                known.extend(partitions.keys().copied());
            }
            let named = every.into_iter();
            named
                .map(|(topic, partitions)| (topic.to_owned(), partitions.into_iter().collect()))
                .collect()
        };
        let asked: Vec<(String, Vec<i32>)> = fetch.topics.clone().unwrap_or_else(all);
        // A request may name a partition many times, at four bytes each.
        const REPEATED_METADATA_BYTES_MAX: usize = 1 << 20;
        let mut told = BTreeSet::new();
        let mut repeated_bytes = 0;
        let found = asked.iter().map(|(name, partitions)| {
            let mut one = |partition: i32| {
                let found = self.one(name, partition, fetch, at)?;
                let bytes = found.as_ref().map_or(0, |found| found.metadata.len());
                if bytes > 0 && !told.insert((name, partition)) {
                    repeated_bytes += bytes;
                    if repeated_bytes > REPEATED_METADATA_BYTES_MAX {
                        return Err(Error::InvalidRequest);
                    }
                }
                Ok(found)
            };
            FetchedTopic {
                name: name.clone(),
                partitions: partitions
                    .iter()
                    .map(|index| (*index, one(*index)))
                    .collect(),
            }
        });
        found.collect()
    }

    fn one(
        &self,
        topic: &str,
        partition: i32,
        fetch: &Fetch,
        at: &At<'_>,
    ) -> Result<Option<Committed>> {
        if fetch.require_stable && self.has_open_transaction(topic, partition, at) {
            return Err(Error::UnstableOffset);
        }
        let found = get(&self.committed, topic, partition).cloned();
        let found = found.filter(|offset| {
            at.topics
                .named(topic)
                .is_none_or(|(id, _)| offset.is_of(id))
        });
        Ok(found.map(|offset| offset.committed))
    }

    /// Whether a transaction has yet to decide about the offset.
    pub(super) fn has_open_transaction(&self, topic: &str, partition: i32, at: &At<'_>) -> bool {
        let longest = at.settings.transactions.timeout_max * UNDECIDED_MAX;
        let longest = i64::try_from(longest.as_millis()).unwrap_or(i64::MAX);
        let is_open = |offset: &Offset| at.steady.0.saturating_sub(offset.time.0) <= longest;
        self.staged(topic, partition).any(is_open)
    }

    /// Gives the mirror's older offsets the present time. They expire at the source, and the mirror
    /// then deletes them. After a promotion, most of their retention is left.
    pub(super) fn renew_mirrored(&mut self, group: &str, at: &At<'_>, into: &mut Vec<Stored>) {
        let age_max = at.settings.groups.offsets_retention / 8;
        for (topic, partitions) in &mut self.committed {
            for (partition, offset) in partitions {
                // After a replay, the new record would take precedence over a staged offset.
                let is_staged = |staged: &Staged| get(&staged.topics, topic, *partition).is_some();
                if has_expired(offset, offset.time, age_max, at.wall)
                    && offset.author(at) == OffsetAuthor::Mirror
                    && at
                        .topics
                        .role(offset.topic)
                        .is_some_and(|role| role.role == Role::Mirror)
                    && !self.pending.values().any(is_staged)
                {
                    offset.time = at.wall;
                    into.push(records::offset(group, topic, *partition, offset));
                }
            }
        }
    }

    /// Removes the partitions of which all offsets are gone, staged ones too, and leaves the records
    /// for it.
    pub(super) fn prune(
        &mut self,
        group: &str,
        gone: impl Fn(&str, &Offset) -> bool,
        into: &mut Vec<Stored>,
    ) {
        let pending = self.pending.values().map(|staged| &staged.topics);
        let all = pending.chain([&self.committed]);
        let each = all.flatten().flat_map(|(topic, partitions)| {
            let gone = partitions.iter().filter(|(_, offset)| gone(topic, offset));
            gone.map(|(partition, _)| (topic.clone(), *partition))
        });
        let dead: BTreeSet<(String, i32)> = each.collect_tree();
        for (topic, partition) in dead {
            let is_gone = |offset: &Offset| gone(&topic, offset);
            let committed = get(&self.committed, &topic, partition);
            if committed.is_none_or(is_gone) && self.staged(&topic, partition).all(is_gone) {
                self.remove(&topic, partition);
                into.push(records::no_offset(group, &topic, partition));
            }
        }
    }

    /// What transactions have staged for a partition.
    fn staged(&self, topic: &str, partition: i32) -> impl Iterator<Item = &Offset> {
        let all = self.pending.values();
        all.filter_map(move |staged| get(&staged.topics, topic, partition))
    }

    /// Removes the committed offsets that have expired. One stays while a transaction has staged its
    /// successor: the record that ends it would end both.
    pub(super) fn expire(
        &mut self,
        group: &str,
        expired: impl Fn(&str, &Offset) -> bool,
        into: &mut Vec<Stored>,
    ) {
        let pending = &self.pending;
        let staged = |topic: &String, partition: &i32| {
            let mut all = pending.values();
            all.any(|staged| get(&staged.topics, topic, *partition).is_some())
        };
        self.committed.retain(|topic, partitions| {
            partitions.retain(|partition, offset| {
                let gone = expired(topic, offset) && !staged(topic, partition);
                if gone {
                    into.push(records::no_offset(group, topic, *partition));
                }
                !gone
            });
            !partitions.is_empty()
        });
    }
}

fn get<'t>(topics: &'t ByTopic, topic: &str, partition: i32) -> Option<&'t Offset> {
    topics.get(topic)?.get(&partition)
}

fn take(topics: &mut ByTopic, topic: &str, partition: i32) -> bool {
    let Some(partitions) = topics.get_mut(topic) else {
        return false;
    };
    let removed = partitions.remove(&partition).is_some();
    if partitions.is_empty() {
        topics.remove(topic);
    }
    removed
}

/// Whether an offset has outlived `since` by `retention`, or its own expiry.
pub(super) fn has_expired(
    offset: &Offset,
    since: TimestampMs,
    retention: Duration,
    wall: TimestampMs,
) -> bool {
    if offset.expires.0 >= 0 {
        return wall >= offset.expires;
    }
    let retention = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    wall.0 >= since.0.saturating_add(retention)
}
