//! Compares what a log reads with what it was told.

use bytes::Bytes;
use corelog_base::{Entry, EntryKind, GroupId, LogIndex, Offset, Random, TimestampMs};
use corelog_log::{Entries, Error, Kind, Log, Read};
use corelog_record::{batches, records};
use corelog_rt::{Runtime, Shared};
use corelog_sim::Simulated;

use super::model::Model;

/// Whether reads may fail by the disk's fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Disk {
    Sound,
    Faulty,
    /// Bits of segments have flipped.
    Rotten,
}

pub(super) fn settings(rt: &Runtime) -> Disk {
    let faulty = rt
        .host()
        .disk(|disk| disk.faults.read_errors_ppm > 0 || disk.faults.breaks.is_some());
    if faulty { Disk::Faulty } else { Disk::Sound }
}

/// The first record of a batch at or after an offset and a time.
fn first_left(entry: &Entry, start: Offset, time: TimestampMs) -> Option<(Offset, TimestampMs)> {
    let records = records(&entry.data, 1 << 20).expect("a sound batch");
    let records = records.iter().map(|record| record.expect("a sound record"));
    let mut times = records.map(|record| (record.offset, record.timestamp));
    times.find(|(offset, at)| *offset >= start && *at >= time)
}

/// What a read may give.
#[derive(Clone, Copy)]
struct Limit {
    bytes_max: u32,
    /// The first batch comes even if it is larger.
    first_whole: bool,
}

impl Limit {
    /// As much as is allowed, and nothing only if the next batch is too large.
    fn check(self, entries: &[Entry], from: Offset, found: &[Bytes]) {
        let mut batches = entries.iter().filter(|e| e.kind == EntryKind::Batch);
        let first = batches.find(|e| e.next_offset > from);
        let first = first.map_or(0, |entry| entry.data.len());
        let bytes = found.concat().len();
        let bytes_max = self.bytes_max as usize;
        let least = if self.first_whole { first } else { 0 };
        assert!(
            bytes <= bytes_max.max(least),
            "{bytes} of {bytes_max} at {from}"
        );
        let may_be_none = !self.first_whole && first > bytes_max;
        assert!(bytes > 0 || may_be_none, "nothing of {bytes_max} at {from}");
    }
}

pub(super) struct Reader {
    log: Log,
    id: GroupId,
    model: Shared<Model>,
}

impl Reader {
    pub(super) fn new(log: Log, id: GroupId, model: Shared<Model>) -> Self {
        Self { log, id, model }
    }

    /// The committed entries of the model from the start on, and the first offset.
    fn expected(&self) -> Option<(Vec<Entry>, Offset)> {
        self.model.with(|model| {
            let group = model.groups.get(&self.id)?;
            let start = group.start();
            let first = start.index.0 as usize - 1;
            let committed = group.committed.0 as usize;
            let entries = group.now.get(first..committed.max(first))?;
            Some((entries.to_vec(), start.offset))
        })
    }

    fn turn(&self) -> Option<u32> {
        self.model
            .with(|model| model.groups.get(&self.id).and_then(|group| group.turn()))
    }

    /// Removed or trimmed while the read was underway.
    fn excuse(&self, error: &Error, from: Offset, disk: Disk) {
        let gone = self.model.with(|model| {
            let group = model.groups.get(&self.id);
            group.is_none_or(|group| group.start().offset > from)
        });
        let fault = disk == Disk::Faulty && error.kind == Kind::Io;
        assert!(gone || fault, "{:?}: read at {from}: {error}", self.id);
    }

    /// A read from anywhere, and some that go on behind it.
    pub(super) async fn look(&self, random: &mut Random, disk: Disk) {
        let Some((entries, start)) = self.expected() else {
            return;
        };
        let Some(last) = entries.last() else { return };
        let end = last.next_offset;
        if end <= start {
            return;
        }
        let mut from = start.plus(random.below((end.0 - start.0) as u64) as i64);
        if random.chance(200) {
            self.look_by_time(&entries, start, random, disk).await;
            return;
        }
        let turn = self.turn();
        for _ in 0..=random.below(6) {
            let most = [100, 5_000, 100_000][random.below(3) as usize];
            let limit = Limit {
                bytes_max: 1 + random.below(most) as u32,
                first_whole: random.chance(500),
            };
            let found = self.read(from, end, limit).await;
            if turn.is_none() || self.turn() != turn {
                return;
            }
            match found {
                Ok(found) => {
                    let next = self.compare(&entries, from, &found);
                    limit.check(&entries, from, &found);
                    if next == from {
                        return;
                    }
                    from = next;
                }
                Err(error) => return self.excuse(&error, from, disk),
            }
            if from >= end {
                return;
            }
        }
    }

    async fn read(&self, from: Offset, upto: Offset, limit: Limit) -> Result<Vec<Bytes>, Error> {
        let Limit {
            bytes_max,
            first_whole,
        } = limit;
        let read = self.log.read(self.id, from, upto, bytes_max, first_whole);
        match read? {
            Read::Ready(parts) => Ok(parts),
            Read::Disk(plan) => plan.run(&self.log).await,
        }
    }

    /// What was read is what was written, from the batch that contains `from` on. Where it ends.
    fn compare(&self, entries: &[Entry], from: Offset, found: &[Bytes]) -> Offset {
        let id = self.id;
        let bytes = found.concat();
        let is_wanted = |e: &&Entry| e.kind == EntryKind::Batch && e.next_offset > from;
        let mut wanted = entries.iter().filter(is_wanted);
        let mut count = 0;
        let mut end = from;
        for batch in batches(&bytes) {
            let (header, batch) = batch.expect("whole batches");
            let entry = wanted.next().expect("no more than was written");
            assert_eq!(
                header.base_offset, entry.base_offset,
                "{id:?} read at {from}"
            );
            assert!(batch == &entry.data[..], "{id:?}: other bytes at {from}");
            count += batch.len();
            end = entry.next_offset;
        }
        assert_eq!(count, bytes.len(), "{id:?}: half a batch at {from}");
        end
    }

    async fn look_by_time(
        &self,
        entries: &[Entry],
        start: Offset,
        random: &mut Random,
        disk: Disk,
    ) {
        let Some(last) = entries.last() else { return };
        let pick = &entries[random.below(entries.len() as u64) as usize];
        let some = batches(&pick.data).flatten().next();
        let time = some.map_or(TimestampMs(0), |(h, _)| h.max_timestamp);
        let expected = entries
            .iter()
            .filter(|e| e.kind == EntryKind::Batch && e.next_offset > start)
            .find_map(|e| first_left(e, start, time));
        let turn = self.turn();
        let found = self.log.offset_at_time(self.id, time, last.next_offset);
        let found = found.await;
        if turn.is_none() || self.turn() != turn {
            return;
        }
        match found {
            Ok(found) => {
                let moved = self.model.with(|model| {
                    let group = model.groups.get(&self.id);
                    group.is_none_or(|group| group.start().offset != start)
                });
                assert!(
                    found == expected || moved,
                    "{:?}: {found:?} at {time:?}, expected {expected:?}",
                    self.id
                );
            }
            Err(error) => self.excuse(&error, start, disk),
        }
    }

    /// Bytes that are not what was written are named, never given.
    fn note_damage(&self, error: &Error, disk: Disk) -> Offset {
        let id = self.id;
        let named = disk == Disk::Rotten && error.kind == Kind::Corrupt;
        assert!(named, "{id:?} is read at rest: {error}");
        self.model.with(|model| model.damaged += 1);
        let range = error.range.as_ref().expect("damage has a range");
        range.end
    }

    /// Everything, in both ways; at rest.
    pub(super) async fn check_all(&self, disk: Disk) {
        let id = self.id;
        let model = self.model.with(|model| {
            let group = model.groups.get(&id)?;
            Some((group.now.clone(), group.start(), group.end()))
        });
        let Some((now, start, end)) = model else {
            return;
        };
        let mut next = start.index;
        let last = LogIndex(now.len() as u64);
        assert_eq!(self.log.last(id).map(|p| p.index), Some(last), "{id:?}");
        while next <= last {
            let found = self.log.entries(id, next, last.next(), 20_000);
            let found = match found.expect("entries are there") {
                Entries::Ready(entries) => entries,
                Entries::Disk(plan) => match plan.run(&self.log).await {
                    Ok(entries) => entries,
                    Err(error) => {
                        self.note_damage(&error, disk);
                        break;
                    }
                },
            };
            assert!(!found.is_empty(), "{id:?}: nothing at {next:?}");
            for entry in found {
                let expected = &now[next.0 as usize - 1];
                assert!(entry == *expected, "{id:?}: {entry:?} is not {expected:?}");
                assert_eq!(self.log.term_at(id, next), Some(entry.term), "{id:?}");
                next = next.next();
            }
        }
        let before = LogIndex(start.index.0 - 1);
        if last >= before {
            assert_eq!(
                self.log.term_at(id, before),
                Some(start.term_before),
                "{id:?}"
            );
        }
        self.check_records(&now, start.offset, end, disk).await;
    }

    async fn check_records(&self, now: &[Entry], start: Offset, end: Offset, disk: Disk) {
        let mut from = start;
        while from < end {
            let limit = Limit {
                bytes_max: 50_000,
                first_whole: true,
            };
            let found = match self.read(from, end, limit).await {
                Ok(found) => found,
                Err(error) => {
                    let sound = self.note_damage(&error, disk);
                    from = sound.max(from.plus(1));
                    continue;
                }
            };
            self.compare(now, from, &found);
            let bytes = found.concat();
            let last = batches(&bytes)
                .flatten()
                .last()
                .map(|(h, _)| h.next_offset());
            from = last.expect("there was one");
        }
    }
}
