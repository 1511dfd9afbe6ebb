//! Random lives of a share group in a partition: whatever its members, the log and the clock do,
//! each record is with one member at a time, and comes again until it is done with. What the
//! coordinator has stored tells another one the same, also as compaction leaves it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Monotonic, Offset, Random};

use super::testing::*;
use super::*;
use crate::{Error, Stored};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const CONNECTIONS: u64 = 2;

/// What is true of a record.
#[derive(Clone, Default, Debug)]
struct Record {
    is_done: bool,
    /// It was rejected or given up.
    is_dead: bool,
    count: i16,
    /// Member, connection, and until when.
    holder: Option<(&'static str, ConnectionId, Monotonic)>,
}

/// What a member has read and not asked for yet.
struct Read {
    member: &'static str,
    connection: ConnectionId,
    from: i64,
    batches: Vec<Batch>,
}

struct World {
    random: Random,
    bench: Bench,
    batches: Vec<Batch>,
    log_start: i64,
    log_end: i64,
    records: BTreeMap<i64, Record>,
    reads: Vec<Read>,
    /// The offsets whose dead letters were written.
    written: BTreeSet<i64>,
    /// The coordinator has been loaded. It believes members that say what they have from an earlier one.
    is_loaded: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut bench = Bench::new();
        bench.settings.shares.records_max = 12;
        bench.settings.shares.deliveries_max = 3;
        bench.settings.shares.has_dead_letter_topic = seed.is_multiple_of(3);
        Self {
            random: Random::new(seed),
            bench,
            batches: Vec::new(),
            log_start: 0,
            log_end: 0,
            records: BTreeMap::new(),
            reads: Vec::new(),
            written: BTreeSet::new(),
            is_loaded: false,
        }
    }

    fn below(&mut self, bound: i64) -> i64 {
        i64::try_from(self.random.below(bound.unsigned_abs())).unwrap()
    }

    fn member(&mut self) -> &'static str {
        MEMBERS[usize::try_from(self.below(3)).unwrap()]
    }

    fn connection(&mut self) -> ConnectionId {
        ConnectionId(self.random.below(CONNECTIONS))
    }

    /// A try to write dead letters ends, with some of them written.
    fn write(&mut self, count: usize) {
        let letters = self.bench.write(count).into_iter();
        self.written.extend(letters.map(|letter| letter.offset.0));
    }

    fn step(&mut self) {
        if !self.bench.writes.is_empty() && self.random.chance(300) {
            let count = usize::try_from(self.below(4)).unwrap();
            self.write(count);
        }
        match self.below(100) {
            0..15 => self.produce(),
            15..45 => self.read(),
            45..60 => self.acquire(),
            60..80 => self.acknowledge(),
            80..84 => self.pass(),
            84..88 => self.release(),
            88..90 => {
                let most = self.log_end - self.log_start + 1;
                self.log_start += self.below(most.min(8));
                let start = self.log_start;
                self.batches.retain(|batch| batch.last.0 >= start);
            }
            90..97 => self.compact(),
            97 => self.set(),
            _ => self.reload(),
        }
    }

    fn produce(&mut self) {
        let control = self.random.chance(200);
        let count = if control { 1 } else { 1 + self.below(6) };
        let first = self.log_end;
        let last = self.log_end + count - 1;
        self.log_end += count;
        self.batches.push(Batch {
            control,
            ..batch(first, last)
        });
        if !control {
            let fresh = (first..=last).map(|offset| (offset, Record::default()));
            self.records.extend(fresh);
        }
    }

    /// A batch is gone for good; the last one stays.
    fn compact(&mut self) {
        if self.batches.len() > 1 {
            let at = self.below(self.batches.len() as i64 - 1);
            self.batches.remove(usize::try_from(at).unwrap());
        }
    }

    fn read(&mut self) {
        let member = self.member();
        let connection = self.connection();
        let most = 1 + self.below(5);
        let read = self.read_as(member, connection, most);
        self.reads.extend(read);
    }

    fn read_as(
        &mut self,
        member: &'static str,
        connection: ConnectionId,
        most: i64,
    ) -> Option<Read> {
        let mut next = self.bench.next()?;
        if next < self.log_start {
            let asked = Request::Next(Next {
                key: key(),
                log_start: Offset(self.log_start),
            });
            let Ok(Reply::Next(told)) = self.bench.ask(asked) else {
                panic!("the group has begun");
            };
            next = told?.0;
        }
        assert!((self.log_start..=self.log_end).contains(&next), "{next}");
        let found = self.batches.iter().filter(|batch| batch.last.0 >= next);
        Some(Read {
            member,
            connection,
            from: next,
            batches: found
                .take(usize::try_from(most).unwrap())
                .copied()
                .collect(),
        })
    }

    /// Asks for what was read, now or a while ago.
    fn acquire(&mut self) {
        if self.reads.is_empty() {
            return;
        }
        let at = self.below(self.reads.len() as i64);
        let read = self.reads.swap_remove(usize::try_from(at).unwrap());
        let mode = if self.random.chance(500) {
            Mode::Records
        } else {
            Mode::Batches
        };
        let most = 1 + u32::try_from(self.below(9)).unwrap();
        let given = self.acquire_of(read, most, mode);
        assert!(mode == Mode::Batches || given <= most, "{given} of {most}");
    }

    fn acquire_of(&mut self, read: Read, most: u32, mode: Mode) -> u32 {
        self.bench.connection = read.connection;
        let until = self.bench.now + self.bench.settings.shares.lock;
        let given = self
            .bench
            .acquire_of(read.member, read.from, read.batches, most, mode);
        let mut all = 0;
        for (first, last, count) in given {
            for offset in first..=last {
                let record = self.records.get_mut(&offset).expect("no marker is given");
                assert!(!record.is_done, "{offset} is done with");
                assert_eq!(record.holder, None, "{offset} is held");
                record.count = (record.count + 1).min(3);
                assert_eq!(record.count, count, "{offset}");
                record.holder = Some((read.member, read.connection, until));
                all += 1;
            }
        }
        all
    }

    fn acknowledge(&mut self) {
        let member = self.member();
        let held = self.records.iter();
        let mine = held.filter(|(_, r)| r.holder.is_some_and(|(of, ..)| of == member));
        let held: Vec<i64> = mine.map(|(offset, _)| *offset).collect();
        if held.is_empty() {
            return;
        }
        // Mostly what it holds, sometimes more.
        let first = held[usize::try_from(self.below(held.len() as i64)).unwrap()];
        let mut last = first;
        while held.contains(&(last + 1)) && self.random.chance(800)
            || !self.is_loaded && self.random.chance(50)
        {
            last += 1;
        }
        let types: Vec<i8> = if self.random.chance(500) {
            vec![self.verdict()]
        } else {
            (first..=last).map(|_| self.verdict()).collect()
        };
        let start = self.bench.shares.partitions[&key()].first_open();
        let counts = (first..=last).filter(|offset| *offset >= start);
        let is_right = counts.clone().all(|offset| held.contains(&offset));
        let told = self.bench.acknowledge(member, first, last, &types);
        if !is_right {
            assert_eq!(told, Err(Error::InvalidRecordState));
            return;
        }
        assert_eq!(told, Ok(Reply::Done));
        let until = self.bench.now + self.bench.settings.shares.lock;
        for offset in counts {
            let at = usize::try_from(offset - first).unwrap();
            let record = self.records.get_mut(&offset).unwrap();
            match types.get(at).unwrap_or(&types[0]) {
                2 => record.free(),
                4 => record.holder.as_mut().unwrap().2 = until,
                verdict => {
                    record.is_done = true;
                    record.is_dead = *verdict == 3;
                    record.holder = None;
                }
            }
        }
    }

    fn verdict(&mut self) -> i8 {
        i8::try_from(self.below(5)).unwrap()
    }

    fn pass(&mut self) {
        let by = self.random.below(25);
        self.pass_by(Duration::from_secs(by));
    }

    fn pass_by(&mut self, by: Duration) {
        self.bench.pass(by);
        for record in self.records.values_mut() {
            if record
                .holder
                .is_some_and(|(.., until)| until <= self.bench.now)
            {
                record.free();
            }
        }
    }

    fn release(&mut self) {
        let member = self.member();
        let connection = self.connection();
        let only = self.random.chance(500).then_some(connection);
        self.bench.release(member, only);
        for record in self.records.values_mut() {
            if record
                .holder
                .is_some_and(|(of, by, _)| of == member && only.is_none_or(|only| by == only))
            {
                record.free();
            }
        }
    }

    /// Somebody alters where the group starts.
    fn set(&mut self) {
        let start = self.log_start + self.below(self.log_end - self.log_start + 1);
        let set = Request::Set {
            key: key(),
            start: Offset(start),
        };
        assert_eq!(self.bench.ask(set), Ok(Reply::Done));
        for (offset, record) in &mut self.records {
            *record = Record {
                is_done: *offset < start,
                ..Record::default()
            };
        }
    }

    /// Another coordinator goes on from the records. Nobody holds anything there.
    fn reload(&mut self) {
        self.check();
        if self.random.chance(500) {
            self.bench.log = compacted(&self.bench.log);
        }
        self.bench.reload();
        self.is_loaded = true;
        let here = self.there();
        let partition = &self.bench.shares.partitions[&key()];
        for (offset, record) in &mut self.records {
            let told = partition.deliveries(*offset);
            if here.contains(offset) {
                assert_eq!(told.is_none(), record.is_done, "{offset}: {record:?}");
                assert!(told.unwrap_or(0) <= record.count, "{offset}: {record:?}");
            }
            *record = Record {
                is_done: told.is_none(),
                is_dead: record.is_dead && told.is_none(),
                count: told.unwrap_or(0),
                holder: None,
            };
        }
    }

    /// The records that the log still has.
    fn there(&self) -> BTreeSet<i64> {
        let data = self.batches.iter().filter(|batch| !batch.control);
        let all = data.flat_map(|batch| batch.first.0..=batch.last.0);
        all.filter(|offset| *offset >= self.log_start).collect()
    }

    /// Nothing is passed over, and nothing comes again that is done with.
    fn check(&self) {
        let partition = &self.bench.shares.partitions[&key()];
        for offset in self.there() {
            let record = &self.records[&offset];
            let left = (!record.is_done).then_some(record.count);
            assert_eq!(partition.deliveries(offset), left, "{offset}: {record:?}");
        }
    }

    /// Nobody holds anything any more: what is stored is all that is known.
    fn compare(&mut self) {
        self.pass_by(self.bench.settings.shares.lock);
        self.check();
        let mut whole = self.bench.replay(&self.bench.log);
        let retold = self.bench.replay(&self.bench.retold(&mut whole));
        let rest = self.bench.replay(&compacted(&self.bench.log));
        let here = &self.bench.shares.partitions[&key()];
        for offset in self.there() {
            for other in [&whole, &rest, &retold] {
                let other = &other.partitions[&key()];
                assert_eq!(
                    other.deliveries(offset),
                    here.deliveries(offset),
                    "{offset}"
                );
            }
        }
    }

    /// Each record that was rejected or given up has its dead letter in the end, if the group has a topic for them.
    fn check_dead_letters(&mut self) {
        self.pass_by(Duration::from_secs(1));
        while !self.bench.writes.is_empty() {
            self.write(usize::MAX);
        }
        let has_topic = self.bench.settings.shares.has_dead_letter_topic;
        for offset in self.there() {
            let is_missing = self.records[&offset].is_dead && !self.written.contains(&offset);
            assert!(!has_topic || !is_missing, "{offset}");
        }
        assert_eq!(self.written.is_empty(), !has_topic);
    }

    /// One member is left, and accepts all that it gets.
    fn drain(&mut self) {
        for _ in 0..=self.log_end {
            let read = self.read_as("a", ConnectionId(0), 100);
            let read = read.expect("nobody holds anything");
            if read.batches.is_empty() {
                break;
            }
            self.acquire_of(read, 100, Mode::Batches);
            for (offset, record) in &mut self.records {
                if record.holder.take().is_some() {
                    record.is_done = true;
                    let told = self.bench.acknowledge("a", *offset, *offset, &[1]);
                    assert_eq!(told, Ok(Reply::Done));
                }
            }
        }
        let there = self.there();
        let left = there.iter().filter(|offset| !self.records[offset].is_done);
        assert_eq!(left.collect::<Vec<_>>(), [] as [&i64; 0]);
    }
}

impl Record {
    fn free(&mut self) {
        self.holder = None;
        self.is_done = self.count >= 3;
        self.is_dead = self.is_done;
    }
}

/// The last record of each key.
fn compacted(log: &[Stored]) -> Vec<Stored> {
    let last: BTreeMap<&[u8], usize> = log
        .iter()
        .enumerate()
        .map(|(at, stored)| (&stored.key[..], at))
        .collect();
    let kept: BTreeSet<usize> = last.into_values().collect();
    kept.into_iter().map(|at| log[at].clone()).collect()
}

fn check(seed: u64) {
    let mut world = World::new(seed);
    for step in 0..1_000 {
        world.step();
        if step % 16 == 0 {
            world.check();
        }
    }
    world.compare();
    world.check_dead_letters();
    world.drain();
    world.produce();
    world.drain();
    assert_eq!(world.bench.position(), (world.log_end, 0));
}

#[test]
fn every_record_is_delivered_until_it_is_done_with() {
    for seed in 0..100 {
        // A failure shows the seed: `check(SEED)` replays it.
        let checked = std::panic::catch_unwind(|| check(seed));
        assert!(checked.is_ok(), "seed {seed}");
    }
}
