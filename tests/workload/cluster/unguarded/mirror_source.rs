//! A model of the partition that is mirrored. It may start late, and it aborts, compacts and truncates.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use corelog_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use corelog_record::{
    BareRecords, BatchBuilder, BatchHeader, Codec, EndMarker, ProducerState, Thinning, stamp,
    without_records,
};

use super::ledger::Record;
use super::marks::{self, RecordId};
use super::mirror_history::{Branch, Histories, Origin, Period};
use super::scene::Scene;
use super::topics::Topic;

/// Each always ends its transactions the same way, so a truncated marker changes no outcome.
const COMMITS: ProducerId = ProducerId(0);
const ABORTS: ProducerId = ProducerId(1);

struct Stored {
    header: BatchHeader,
    batch: Bytes,
    is_superseded: bool,
}

impl Stored {
    /// As Kafka's cleaner, this may leave the header, or some of the records. False if it leaves nothing.
    fn compact(&mut self, scene: &Scene) -> bool {
        if !self.is_superseded {
            return true;
        }
        let section = &self.batch[BatchHeader::BYTES..];
        let left = match (
            scene.below(4),
            BareRecords::new(&self.header, section).nth(1),
        ) {
            (0, _) => without_records(&self.batch),
            (1, Some(second)) => {
                let mut thinning = Thinning::new(&self.header);
                thinning.keep(&second.expect("a sound record"));
                thinning.finish(&self.batch, section, None)
            }
            _ => return false,
        };
        self.batch = left.expect("a sound batch").freeze();
        self.header = BatchHeader::parse(&self.batch).expect("it was just built");
        true
    }
}

pub(super) struct Source {
    topic: Topic,
    period: Period,
    pub start: Offset,
    pub end: Offset,
    log: Vec<Stored>,
    /// So many batches are compacted. No truncation reaches these.
    clean_count: usize,
    /// Of new records.
    pub branch: Branch,
    /// Of each batch that was ever written.
    pub crcs: BTreeSet<u32>,
}

/// The first batch of a producer.
pub(super) fn first_of(id: ProducerId) -> ProducerState {
    ProducerState {
        id,
        epoch: ProducerEpoch(0),
        base_sequence: 0,
    }
}

impl Source {
    /// After a failback, the source ends where the destination does.
    pub(super) fn new(scene: &Scene, topic: Topic, period: Period) -> Self {
        let is_late = period.1 == Offset(0) && scene.chance(300);
        let start = if is_late {
            Offset(10_000_000_000)
        } else {
            period.1
        };
        Self {
            topic,
            period,
            start,
            end: start,
            log: Vec::new(),
            clean_count: 0,
            branch: Branch::Common,
            crcs: BTreeSet::new(),
        }
    }

    /// Up to so many batches, from the one that has this offset or follows it.
    pub(super) fn fetch(&self, from: Offset, count: usize) -> Bytes {
        let behind = self
            .log
            .iter()
            .filter(|one| one.header.next_offset() > from);
        Vec::from_iter(behind.take(count).map(|one| &one.batch[..]))
            .concat()
            .into()
    }

    pub(super) fn step(&mut self, scene: &Scene, histories: &mut Histories) {
        match (scene.below(50), self.branch) {
            (0, Branch::Common) => self.truncate(scene, histories),
            (1..=5, Branch::Common) => {
                (0..6).for_each(|_| self.write(scene, histories));
                self.log.retain_mut(|one| one.compact(scene));
                if scene.chance(50) {
                    self.end = self.end.plus(scene.below(1 << 33) as i64);
                }
                self.write(scene, histories);
                self.clean_count = self.log.len();
            }
            _ => self.write(scene, histories),
        }
    }

    /// The log is longer than before at once, so its end tells nothing.
    fn truncate(&mut self, scene: &Scene, histories: &mut Histories) {
        let dirty = self.log.len() - self.clean_count;
        if dirty == 0 {
            return;
        }
        let kept = self.clean_count + scene.below(dirty as u64) as usize;
        let former_end = self.end;
        self.end = self.log[kept].header.base_offset;
        self.log.truncate(kept);
        scene.tell(format!(
            "the source truncates from {former_end} to {}",
            self.end
        ));
        for origin in histories.origins.values_mut() {
            if origin.period == self.period && origin.offset >= self.end {
                origin.branch = Branch::Truncated;
            }
        }
        self.branch = Branch::Rewritten;
        while self.end <= former_end {
            self.write(scene, histories);
        }
    }

    fn write(&mut self, scene: &Scene, histories: &mut Histories) {
        // No two batches are equal, and each idempotent one has a producer of its own.
        let serial = self.crcs.len() as i32;
        let own = ProducerId(i64::from(self.period.0) * 1_000_000 + i64::from(serial));
        let producer = scene.one_of([COMMITS, ABORTS, own, own, own]);
        if scene.chance(if producer == own { 50 } else { 400 }) {
            let marker = EndMarker {
                committed: producer == COMMITS,
                coordinator_epoch: serial,
            };
            let mut batch = marker.batch(producer, ProducerEpoch(0), scene.rt.wall());
            if producer == own {
                batch = without_records(&batch).expect("a whole batch");
            }
            return self.append(batch, false);
        }
        let mut builder = BatchBuilder::new(Codec::None);
        builder.producer(first_of(producer));
        if producer != own {
            builder.transactional().producer(ProducerState {
                base_sequence: serial,
                ..first_of(producer)
            });
        }
        // A failover may abort any transaction, and then compaction removes its records.
        let is_superseded = producer != own || scene.chance(400);
        for offset in self.end.0..=self.end.0 + scene.below(2) as i64 {
            let record = Record {
                is_superseded,
                ..Record::new(self.topic, scene.rt.now())
            };
            // An aborted record has no mark.
            let id = (producer != ABORTS).then(|| scene.ledger.with(|ledger| ledger.send(record)));
            let origin = Origin {
                period: self.period,
                offset: Offset(offset),
                branch: self.branch,
                may_be_compacted: is_superseded,
            };
            histories.origins.extend(id.map(|id| (id, origin)));
            let key = id.filter(|_| !is_superseded).unwrap_or(RecordId::MAX);
            let value = id.map_or_else(Vec::new, |id| marks::value(id, scene.below(200) as usize));
            let pushed = builder.push(scene.rt.wall(), Some(&key.to_le_bytes()), Some(&value), &[]);
            pushed.expect("a small record fits");
        }
        self.append(builder.finish(), is_superseded);
    }

    fn append(&mut self, mut batch: BytesMut, is_superseded: bool) {
        stamp(&mut batch, self.end, LeaderEpoch(40));
        let header = BatchHeader::parse(&batch).expect("it was just built");
        self.end = header.next_offset();
        self.crcs.insert(header.crc);
        self.log.push(Stored {
            header,
            batch: batch.freeze(),
            is_superseded,
        });
    }
}
