//! The share groups' places of one partition of `__share_group_state`.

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

/// Groups in partitions; beyond it, new ones are refused.
const PARTITIONS_MAX: usize = 100_000;
/// After a try that has written no dead letter.
const RETRY: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub struct Shares {
    pub(super) partitions: BTreeMap<Key, Partition>,
    /// When records are free again.
    timers: BTreeSet<(Monotonic, Key)>,
    writes: Writes,
}

/// What the group obeys whose place this is.
fn settings(at: &At<'_>, key: &Key) -> ShareSettings {
    at.topics.settings_of(&key.group, at.settings).shares
}

impl Shares {
    fn request(&mut self, at: &At<'_>, request: Request, out: &mut Vec<Stored>) -> Result<Reply> {
        self.follow_leader(at, request.key());
        match request {
            Request::Begin { key, start } => {
                if !self.partitions.contains_key(&key) {
                    self.begin(at, key, start, out)?;
                }
                Ok(Reply::Done)
            }
            Request::Set { key, start } => {
                self.begin(at, key, start, out)?;
                Ok(Reply::Done)
            }
            Request::Next(Next { key, log_start }) => self.with(&key, |partition| {
                partition.trim(log_start);
                Ok(Reply::Next(partition.next(&settings(at, &key))))
            }),
            Request::Cut { key, read, end } => self.with(&key, |partition| {
                if partition.cut(read, end, &settings(at, &key)) {
                    out.push(partition.record(&key, at.wall));
                }
                Ok(Reply::Done)
            }),
            Request::Acquire(asked) => {
                let settings = &settings(at, &asked.key);
                let reply = self.with(&asked.key, |partition| {
                    Ok(Reply::Acquired(partition.acquire(&asked, settings, at.now)))
                });
                self.wake(&asked.key, at.now);
                reply
            }
            Request::Acknowledge(asked) => self.acknowledge(at, &asked, out),
            Request::Release {
                key,
                member,
                connection,
            } => {
                let reply = self.with(&key, |partition| {
                    if partition.release(&member, connection, &settings(at, &key)) {
                        out.push(partition.record(&key, at.wall));
                    }
                    Ok(Reply::Done)
                });
                self.wake(&key, at.now);
                reply
            }
            Request::Read(key) => {
                self.with(&key, |partition| Ok(Reply::Position(partition.position())))
            }
            Request::Delete(key) => {
                self.delete(&key, out);
                Ok(Reply::Done)
            }
        }
    }

    fn follow_leader(&mut self, at: &At<'_>, key: &Key) {
        let epoch = at
            .topics
            .leader_epoch(key.topic, PartitionIndex(key.partition));
        if let Some(partition) = self.partitions.get_mut(key)
            && partition.tenure.hear(epoch)
        {
            partition.tenure.begin(at.now, settings(at, key).lock);
            partition.unlock();
        }
    }

    fn acknowledge(
        &mut self,
        at: &At<'_>,
        asked: &Acknowledge,
        out: &mut Vec<Stored>,
    ) -> Result<Reply> {
        let Acknowledge {
            key,
            member,
            batches,
        } = asked;
        if !self.partitions.contains_key(key) {
            return Err(Error::InvalidRecordState);
        }
        let reply = self.with(key, |partition| {
            match partition.acknowledge(member, batches, &settings(at, key), at.now) {
                Ok(true) => out.push(partition.record(key, at.wall)),
                Ok(false) => {}
                Err(Error::InvalidRecordState) if partition.tenure.is_young(at.now) => {
                    return Ok(Reply::Unknown);
                }
                Err(error) => return Err(error),
            }
            Ok(Reply::Done)
        });
        self.wake(key, at.now);
        reply
    }

    fn with(
        &mut self,
        key: &Key,
        step: impl FnOnce(&mut Partition) -> Result<Reply>,
    ) -> Result<Reply> {
        match self.partitions.get_mut(key) {
            Some(partition) => step(partition),
            None => Ok(Reply::Unknown),
        }
    }

    fn begin(
        &mut self,
        at: &At<'_>,
        key: Key,
        start: corelog_base::Offset,
        out: &mut Vec<Stored>,
    ) -> Result<()> {
        if key.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if self.partitions.len() >= PARTITIONS_MAX && !self.partitions.contains_key(&key) {
            return Err(Error::Unavailable);
        }
        let mut partition = Partition::new(start);
        out.push(partition.record(&key, at.wall));
        self.partitions.insert(key, partition);
        Ok(())
    }

    fn delete(&mut self, key: &Key, out: &mut Vec<Stored>) {
        if self.partitions.remove(key).is_some() {
            out.push(Stored {
                key: snapshot_key(key),
                value: None,
            });
        }
    }

    /// Every lock has a timer that is not later. One that is too early does no harm, so each partition
    /// has one at a time. Dead letters are queued.
    fn wake(&mut self, key: &Key, now: Monotonic) {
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

    fn start_writes(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        while let Some(key) = self.writes.start(at.now) {
            let partition = self.partitions.get_mut(&key);
            match partition.and_then(|p| p.archiving.send(&key, &settings(at, &key))) {
                Some(letters) => out.push(Effect::DeadLetters(letters)),
                // The group was deleted or reset meanwhile.
                None => self.writes.end(&key),
            }
        }
    }

    fn end_write(&mut self, at: &At<'_>, key: &Key, count: usize, out: &mut Vec<Stored>) {
        self.writes.end(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        partition.archiving.written(count);
        match count {
            0 => self.writes.queue(key, at.now + RETRY),
            _ => out.push(partition.record(key, at.wall)),
        }
        self.wake(key, at.now);
    }

    fn tick(&mut self, at: &At<'_>, out: &mut Vec<Stored>) {
        while let Some((due, key)) = self.timers.first().cloned()
            && due <= at.now
        {
            self.timers.pop_first();
            self.follow_leader(at, &key);
            // The group may have begun anew since, with a timer of its own.
            if let Some(partition) = self.partitions.get_mut(&key)
                && partition.timer == Some(due)
            {
                partition.timer = None;
                let settings = &settings(at, &key);
                if at.is_late(due) {
                    partition.renew(at.now, settings);
                } else if partition.expire(at.now, settings) {
                    out.push(partition.record(&key, at.wall));
                }
                self.wake(&key, at.now);
            }
        }
    }
}

impl Coordinator for Shares {
    fn replay(
        &mut self,
        _at: &At<'_>,
        record: &Replayed<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let ShareStateKey::Snapshot(key) = ShareStateKey::decode(record.key)? else {
            // Updates between snapshots are not written here.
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

    fn loaded(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        for (key, partition) in &mut self.partitions {
            partition.tenure.begin(at.now, settings(at, key).lock);
            if !partition.archiving.is_empty() {
                self.writes.queue(key, at.now);
            }
        }
        self.start_writes(at, out);
    }

    fn step(&mut self, at: &At<'_>, event: Event, out: &mut Vec<Effect>) {
        let mut records = Vec::new();
        let mut reply = None;
        match event {
            Event::Request {
                token,
                request: AnyRequest::Share(request),
            } => {
                let told = self.request(at, request, &mut records);
                let told = told.map(AnyReply::Share);
                reply = Some(Effect::Reply { token, reply: told });
            }
            Event::Request { token, .. } => {
                let told = Err(Error::InvalidRequest);
                reply = Some(Effect::Reply { token, reply: told });
            }
            Event::Tick => self.tick(at, &mut records),
            Event::DeadLettersWritten { key, count } => {
                self.end_write(at, &key, count, &mut records)
            }
            Event::TopicsDeleted(topics) => {
                let all = self.partitions.keys();
                let gone = all.filter(|key| topics.contains(&key.topic)).cloned();
                for key in gone.collect::<Vec<_>>() {
                    self.delete(&key, &mut records);
                }
            }
            _ => {}
        }
        if !records.is_empty() {
            out.push(Effect::Append {
                records,
                producer: None,
            });
        }
        out.extend(reply);
        self.start_writes(at, out);
    }

    fn retell(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        let all = self.partitions.iter_mut();
        out.push(Effect::Append {
            records: all.map(|(key, known)| known.record(key, at.wall)).collect(),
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
