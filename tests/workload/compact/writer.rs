//! The operations of the workload `compact`: keyed records, tombstones, transactions, trims and
//! compaction requests.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{
    Entry, EntryKind, GroupId, HardState, LeaderEpoch, LogIndex, ProducerEpoch, ProducerId, Random,
    Term, TimestampMs,
};
use corelog_log::{Kind, Log};
use corelog_record::{BatchBuilder, Codec, EndMarker, ProducerState, stamp};
use corelog_rt::{Runtime, Shared};

use super::checker::Checker;
use super::facts::Facts;
use crate::log::model::{GroupModel, Model};

/// The maximum number of entries per group. More would make the model slow.
const ENTRIES_MAX: usize = 500;
/// The epoch of all producers.
const EPOCH/*>PRODUCER_EPOCH*/: ProducerEpoch = ProducerEpoch(0);

/// Applies random operations to a compacted log and to its model.
#[derive(Clone)]
pub(super) struct Writer/*>KeyedWriter*/ {
    pub rt: Runtime,
    pub log: Log,
    pub model: Shared<Model>,
    /// The number of distinct record keys.
    pub keys/*>key_count*/: u64,
}

/// Returns whether a log may refuse a valid write with this kind of error.
fn may_refuse/*>is_valid_refusal*/(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Fenced | Kind::DiskFull | Kind::Overloaded | Kind::Closed | Kind::Io
    )
}

impl Writer {
    fn groups(&self) -> Vec<GroupId> {
        self.model
            .with(|model| model.groups.keys().copied().collect())
    }

    /// Calls `visit` on a group's model. Returns `None` if the group doesn't exist.
    fn with/*>with_group*/<O>(&self, id: GroupId, visit: impl FnOnce(&mut GroupModel) -> O) -> Option<O> {
        self.model
            .with(|model| model.groups.get_mut(&id).map(visit))
    }

    /// Applies the log's events to the model forever, and commits all persisted entries.
    pub(super) async fn pump/*>handle_events*/(self) {
        loop {
            let events = self.log.events().await;
            for event in &events {
                self.model.with(|model| model.event(event));
            }
            for id in self.groups() {
                let index = self.with(id, |group| {
                    group.committed = group.committed.max(group.committable());
                    group.committed
                });
                if let Some(index) = index.filter(|index| index.0 > 0) {
                    self.log.commit(id, index);
                }
            }
        }
    }

    /// Requests compaction at random intervals forever, as a broker does.
    pub(super) async fn compact/*>compact_repeatedly*/(self, mut random: Random) {
        loop {
            self.ask_for_compaction();
            let pause = Duration::from_micros(random.below(20_000));
            self.rt.sleep(pause).await;
        }
    }

    /// Requests the compaction of each group up to its last stable offset. Advances the log start
    /// if the log needs that first.
    pub(super) fn ask_for_compaction/*>request_compaction*/(&self) {
        for id in self.groups() {
            let stable = self.with(id, |group| Facts::of(group.committed_entries()).stable());
            let Some(stable) = stable else { continue };
            if let Some(start) = self.log.compact(id, self.rt.wall(), stable) {
                self.with(id, |group| group.set_start(start));
                self.log.set_start(id, start);
            }
        }
    }

    /// Runs bursts of random operations until the node goes down.
    pub(super) async fn work/*>run*/(self, mut random: Random) {
        loop {
            for _ in 0..1 + random.below(12) {
                self.step(&mut random).await;
            }
            let pause = Duration::from_micros(random.below(4000));
            self.rt.sleep(pause).await;
        }
    }

    /// Appends to, reads or trims a random group.
    async fn step/*>random_step*/(&self, random: &mut Random) {
        let groups = self.groups();
        let id = groups[random.below(groups.len() as u64) as usize];
        match random.below(1000) {
            0..=5 => self.trim(id, random),
            6..=150 => {
                let checker = Checker::new(self.log.clone(), id, self.model.clone());
                checker.look(random).await;
            }
            _ => self.append(id, random),
        }
    }

    /// Moves the log start to a random offset in the first quarter of the committed records, as
    /// DeleteRecords does.
    fn trim(&self, id: GroupId, random: &mut Random) {
        let target = self.with(id, |group| {
            let entries = group.committed_entries();
            let start = group.start().offset;
            let end = entries.last()?.next_offset;
            let offset_count = u64::try_from(end.0 - start.0)
                .ok()
                .filter(|offset_count| *offset_count > 0)?;
            Some(start.plus(random.below(offset_count) as i64 / 4))
        });
        let Some(target) = target.flatten() else {
            return;
        };
        if let Some(start) = self.log.start_at(id, target, LogIndex(u64::MAX)) {
            self.with(id, |group| group.set_start(start));
            self.log.set_start(id, start);
        }
    }

    /// Appends one random entry, sometimes in a new term. Does nothing once the group has
    /// [`ENTRIES_MAX`] entries.
    fn append/*>append_random_entry*/(&self, id: GroupId, random: &mut Random) {
        let next = self.with(id, |group| {
            let expected = Facts::of(&group.now);
            (group.now.len() < ENTRIES_MAX)
                .then(|| (group.last_index().next(), group.term(), expected))
        });
        let Some((index, term, expected)) = next.flatten() else {
            return;
        };
        let term = Term(term.0.max(1) + u64::from(random.chance(20)));
                let (kind, mut data, count) = self.data(&expected, random);
        if kind == EntryKind::Batch {
            let mut bytes = bytes::BytesMut::from(&data[..]);
            stamp(&mut bytes, expected.end, LeaderEpoch::of(term));
            data = bytes.freeze();
        }
        let entry = Entry {
            index,
            term,
            kind,
            base_offset: expected.end,
            next_offset: expected.end.plus(count),
            data,
        };
        self.put(id, entry);
    }

    /// Appends `entry` to the log, and to the model if the log accepts it. An entry of a new term
    /// comes with a new hard state.
    fn put/*>append_entry*/(&self, id: GroupId, entry: Entry) {
        if let Err(error) = self.log.admit(id, entry.data.len() as u64) {
            assert!(may_refuse(error.kind), "admit: {error}");
            return;
        }
        let hard_state = self.with(id, |group| {
            let old = group.hard_state();
            (entry.term > old.term).then_some(HardState {
                term: entry.term,
                vote: 1,
                commit: group.committed,
            })
        });
        let hard_state = hard_state.flatten();
        match self.log.append(id, vec![entry.clone()], hard_state) {
            Ok(()) => drop(self.with(id, |group| group.append(&[entry], hard_state))),
            Err(error) => assert!(may_refuse(error.kind), "append: {error}"),
        }
    }

    /// Draws a leader's opening, a transaction marker or a batch of records. Returns the entry's
    /// kind, its data and its number of offsets.
    fn data/*>random_payload*/(&self, expected: &Facts, random: &mut Random) -> (EntryKind, Bytes, i64) {
        if random.chance(30) {
            return (EntryKind::Opening, Bytes::new(), 0);
        }
        // 0 stands for no producer id, 1 is idempotent, and the others write transactions.
        let producer = ProducerId(random.below(5) as i64);
        let is_open = expected.open.contains_key(&producer);
        if is_open && random.chance(400) {
            let marker = EndMarker {
                committed: random.chance(500),
                coordinator_epoch: 0,
            };
            let batch = marker.batch(producer, EPOCH, self.rt.wall());
            return (EntryKind::Batch, batch.freeze(), 1);
        }
        let codec = if random.chance(500) {
            Codec::None
        } else {
            Codec::ALL[random.below(5) as usize]
        };
        let mut builder = BatchBuilder::new(codec);
        if producer.0 > 0 {
            builder.producer(ProducerState {
                id: producer,
                epoch: EPOCH,
                base_sequence: 0,
            });
        }
        if producer.0 > 1 {
            builder.transactional();
        }
        let records_max = if random.chance(100) { 30 } else { 4 };
        let count = 1 + random.below(records_max);
        for _ in 0..count {
            self.record(&mut builder, random);
        }
        (EntryKind::Batch, builder.finish().freeze(), count as i64)
    }

    /// Adds a record with a random key to the batch. One in five is a tombstone.
    fn record/*>push_random_record*/(&self, builder: &mut BatchBuilder, random: &mut Random) {
        let key = random.below(self.keys).to_le_bytes();
        let mut value = vec![0; 8 + random.below(600) as usize];
        random.fill(&mut value);
        let value = (!random.chance(200)).then_some(&value[..]);
        let time = self.rt.wall().0 - random.below(50) as i64;
        builder
            .push(TimestampMs(time), Some(&key), value, &[])
            .expect("a small record fits");
    }
}
