//! The share coordinator of one partition of `__share_group_state`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Monotonic, PartitionIndex};
use corelog_wire::kafka::internal::{ShareSnapshotValue, ShareStateKey};

use super::partition::Partition;
use super::stored::snapshot_key;
use super::writes::Writes;
use super::{Acknowledge, Key, Next, Reply, Request};
use crate::{
    At, Bookmark, Coordinator, Effect, Error, Event, Marker, PAGE_STEPS, Progress, ProgressPage,
    Replayed, Reply as AnyReply, Request as AnyRequest, Result, ShareSettings, Stored, Topics,
};

/// The most pairs of group and partition per coordinator. Further ones are refused.
const PARTITIONS_MAX/*>SHARE_PARTITIONS_MAX*/: usize = 100_000;
/// The delay after an attempt that has written no dead letter.
const RETRY/*>DEAD_LETTER_RETRY_DELAY*/: Duration = Duration::from_secs(1);

/// The coordinator of the share partitions that one partition of `__share_group_state` stores.
#[derive(Default)]
pub struct Shares/*>ShareCoordinator*/ {
    pub(super) partitions: BTreeMap<Key, Partition>,
    /// The times at which share partitions are checked for expired locks.
    timers: BTreeSet<(Monotonic, Key)>,
    writes/*>dead_letter_queue*/: Writes,
}

/// Returns the settings of the share group in `key`.
fn settings/*>share_settings*/(cx: &At<'_>, key: &Key) -> ShareSettings {
    cx.topics.settings_of(&key.group, cx.settings).shares
}

impl Shares {
    /// Handles a request, and adds the records to append to `records`.
    fn request/*>handle_request*/(&mut self, cx: &At<'_>, request: Request, records: &mut Vec<Stored>) -> Result<Reply> {
        self.follow_leader(cx, request.key());
        match request {
            Request::Begin { key, start } => {
                if !self.partitions.contains_key(&key) {
                    self.begin(cx, key, start, records)?;
                }
                Ok(Reply::Done)
            }
            Request::Set { key, start } => {
                self.begin(cx, key, start, records)?;
                Ok(Reply::Done)
            }
            Request::Next(Next { key, log_start }) => self.with(&key, |partition| {
                partition.trim(log_start);
                Ok(Reply::Next(partition.next(&settings(cx, &key))))
            }),
            Request::Cut { key, read, end } => self.with(&key, |partition| {
                if partition.cut(read, end, &settings(cx, &key)) {
                    records.push(partition.record(&key, cx.wall));
                }
                Ok(Reply::Done)
            }),
            Request::Acquire(acquire) => {
                let settings = &settings(cx, &acquire.key);
                let reply = self.with(&acquire.key, |partition| {
                    Ok(Reply::Acquired(partition.acquire(&acquire, settings, cx.now)))
                });
                self.wake(&acquire.key, cx.now);
                reply
            }
            Request::Acknowledge(acquire) => self.acknowledge(cx, &acquire, records),
            Request::Release {
                key,
                member,
                connection,
            } => {
                let reply = self.with(&key, |partition| {
                    if partition.release(&member, connection, &settings(cx, &key)) {
                        records.push(partition.record(&key, cx.wall));
                    }
                    Ok(Reply::Done)
                });
                self.wake(&key, cx.now);
                reply
            }
            Request::Read(key) => {
                self.with(&key, |partition| Ok(Reply::Position(partition.position())))
            }
            Request::Delete(key) => {
                self.delete(&key, records);
                Ok(Reply::Done)
            }
        }
    }

    /// Suspends the locks of a share partition if its partition has a new leader.
    fn follow_leader/*>check_leader_change*/(&mut self, cx: &At<'_>, key: &Key) {
        let epoch = cx
            .topics
            .leader_epoch(key.topic, PartitionIndex(key.partition));
        if let Some(partition) = self.partitions.get_mut(key)
            && partition.tenure.hear(epoch)
        {
            partition.tenure.begin(cx.now, settings(cx, key).lock);
            partition.unlock();
        }
    }

    /// Applies and stores a member's acknowledgements.
    fn acknowledge(
        &mut self,
        cx: &At<'_>,
        request: &Acknowledge,
        records: &mut Vec<Stored>,
    ) -> Result<Reply> {
        let Acknowledge {
            key,
            member,
            batches,
        } = request;
        if !self.partitions.contains_key(key) {
            return Err(Error::InvalidRecordState);
        }
        let reply = self.with(key, |partition| {
            match partition.acknowledge(member, batches, &settings(cx, key), cx.now) {
                Ok(true) => records.push(partition.record(key, cx.wall)),
                Ok(false) => {}
                // The member may have lost its lock in a recent change of leader or coordinator.
                Err(Error::InvalidRecordState) if partition.tenure.is_young(cx.now) => {
                    return Ok(Reply::Unknown);
                }
                Err(error) => return Err(error),
            }
            Ok(Reply::Done)
        });
        self.wake(key, cx.now);
        reply
    }

    /// Runs `step` on a share partition, or replies `Unknown` if it does not exist.
    fn with/*>with_partition*/(
        &mut self,
        key: &Key,
        step: impl FnOnce(&mut Partition) -> Result<Reply>,
    ) -> Result<Reply> {
        match self.partitions.get_mut(key) {
            Some(partition) => step(partition),
            None => Ok(Reply::Unknown),
        }
    }

    /// Creates or replaces a share partition so that it begins at `start`, and stores it.
    fn begin/*>reset_partition*/(
        &mut self,
        cx: &At<'_>,
        key: Key,
        start: corelog_base::Offset,
        records: &mut Vec<Stored>,
    ) -> Result<()> {
        if key.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if self.partitions.len() >= PARTITIONS_MAX && !self.partitions.contains_key(&key) {
            return Err(Error::Unavailable);
        }
        let mut partition = Partition::new(start);
        records.push(partition.record(&key, cx.wall));
        self.partitions.insert(key, partition);
        Ok(())
    }

    /// Removes a share partition and emits its tombstone, if it exists.
    fn delete(&mut self, key: &Key, records: &mut Vec<Stored>) {
        if self.partitions.remove(key).is_some() {
            records.push(Stored {
                key: snapshot_key(key),
                value: None,
            });
        }
    }

    /// Queues a share partition's dead letters, and sets its timer no later than its earliest lock
    /// expiry. An early timer is harmless, so one per partition is enough.
    fn wake/*>schedule_work*/(&mut self, key: &Key, now: Monotonic) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        if !partition.archiving.is_empty() {
            self.writes.queue(key, now);
        }
        if let Some(due) = partition.deadline()
            && partition.timer.is_none_or(|timer| due < timer)
        {
            if let Some(later) = partition.timer.replace(due) {
                self.timers.remove(&(later, key.clone()));
            }
            self.timers.insert((due, key.clone()));
        }
    }

    /// Starts the attempts to write dead letters that are due, up to the limit on concurrent ones.
    fn start_writes/*>start_dead_letter_writes*/(&mut self, cx: &At<'_>, effects: &mut Vec<Effect>) {
        while let Some(key) = self.writes.start(cx.now) {
            let partition = self.partitions.get_mut(&key);
            match partition.and_then(|p| p.archiving.send(&key, &settings(cx, &key))) {
                Some(letters) => effects.push(Effect::DeadLetters(letters)),
                // The group was deleted or reset meanwhile.
                None => self.writes.end(&key),
            }
        }
    }

    /// Stores that an attempt has written `count` dead letters, or schedules a retry if it has
    /// written none.
    fn end_write/*>finish_dead_letter_write*/(&mut self, cx: &At<'_>, key: &Key, count: usize, records: &mut Vec<Stored>) {
        self.writes.end(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        partition.archiving.written(count);
        match count {
            0 => self.writes.queue(key, cx.now + RETRY),
            _ => records.push(partition.record(key, cx.wall)),
        }
        self.wake(key, cx.now);
    }

    /// Releases the records whose locks have expired. After a late tick, renews the locks instead.
    fn tick(&mut self, cx: &At<'_>, records: &mut Vec<Stored>) {
        while let Some((due, key)) = self.timers.first().cloned()
            && due <= cx.now
        {
            self.timers.pop_first();
            self.follow_leader(cx, &key);
            // The group may have been reset since, and then has another timer.
            if let Some(partition) = self.partitions.get_mut(&key)
                && partition.timer == Some(due)
            {
                partition.timer = None;
                let settings = &settings(cx, &key);
                if cx.is_late(due) {
                    partition.renew(cx.now, settings);
                } else if partition.expire(cx.now, settings) {
                    records.push(partition.record(&key, cx.wall));
                }
                self.wake(&key, cx.now);
            }
        }
    }
}

impl Coordinator for Shares {
    fn replay(
        &mut self,
        _cx: &At<'_>,
        record: &Replayed<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let ShareStateKey::Snapshot(key) = ShareStateKey::decode(record.key)? else {
            // This coordinator writes only snapshots, never Kafka's incremental updates.
            return Ok(());
        };
        let key = Key {
            group: key.group_id.to_owned(),
            topic: key.topic_id,
            partition: key.partition,
        };
        match record.value {
            Some(value) => {
                let value = ShareSnapshotValue::decode(value)?;
                self.partitions.insert(key, Partition::restore(&value));
            }
            None => drop(self.partitions.remove(&key)),
        }
        Ok(())
    }

    fn replay_marker(&mut self, _marker: &Marker) {}

    fn loaded(&mut self, cx: &At<'_>, effects: &mut Vec<Effect>) {
        for (key, partition) in &mut self.partitions {
            partition.tenure.begin(cx.now, settings(cx, key).lock);
            if !partition.archiving.is_empty() {
                self.writes.queue(key, cx.now);
            }
        }
        self.start_writes(cx, effects);
    }

    fn step(&mut self, cx: &At<'_>, event: Event, effects: &mut Vec<Effect>) {
        let mut records = Vec::new();
        let mut reply = None;
        match event {
            Event::Request {
                token,
                request: AnyRequest::Share(request),
            } => {
                let result = self.request(cx, request, &mut records);
                let result = result.map(AnyReply::Share);
                reply = Some(Effect::Reply { token, reply: result });
            }
            Event::Request { token, .. } => {
                let result = Err(Error::InvalidRequest);
                reply = Some(Effect::Reply { token, reply: result });
            }
            Event::Tick => self.tick(cx, &mut records),
            Event::DeadLettersWritten { key, count } => {
                self.end_write(cx, &key, count, &mut records)
            }
            Event::TopicsDeleted(topics) => {
                let keys = self.partitions.keys();
                let deleted = keys.filter(|key| topics.contains(&key.topic)).cloned();
                for key in deleted.collect::<Vec<_>>() {
                    self.delete(&key, &mut records);
                }
            }
            _ => {}
        }
        if !records.is_empty() {
            effects.push(Effect::Append {
                records,
                producer: None,
            });
        }
        effects.extend(reply);
        self.start_writes(cx, effects);
    }

    fn retell(&mut self, cx: &At<'_>, effects: &mut Vec<Effect>) {
        let partitions = self.partitions.iter_mut();
        effects.push(Effect::Append {
            records: partitions.map(|(key, partition)| partition.record(key, cx.wall)).collect(),
            producer: None,
        });
    }

    fn progress(&self, from: &Bookmark, _topics: &dyn Topics) -> ProgressPage {
        let first = Key {
            group: from.group.clone(),
            topic: from.topic_id,
            partition: from.partition,
        };
        let mut rest = self.partitions.range(first..);
        let rows = rest.by_ref().take(PAGE_STEPS).map(|(key, partition)| {
            let position = partition.position();
            Progress {
                group: key.group.as_str().into(),
                members: None,
                topic: key.topic,
                partition: PartitionIndex(key.partition),
                offset: Some(position.start),
                committed_at: None,
                done: u64::try_from(position.done).unwrap_or(0),
            }
        });
        let rows = rows.collect();
        let next = rest.next().map(|(key, _)| Bookmark {
            group: key.group.clone(),
            topic_id: key.topic,
            partition: key.partition,
            ..Bookmark::default()
        });
        ProgressPage { rows, next }
    }

    fn deadline(&self) -> Option<Monotonic> {
        let lock = self.timers.first().map(|(due, _)| *due);
        lock.into_iter().chain(self.writes.deadline()).min()
    }
}
