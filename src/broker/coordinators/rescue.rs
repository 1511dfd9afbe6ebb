//! A partition of an internal topic whose only replica is corrupt: what is sound goes into a new log.
//!
//! Nobody writes there but the partition's coordinator, which needs the last record of each key and
//! nothing else. These records are put into a file of their own; then the log is removed and begun
//! again, and the records are appended to it before the coordinator loads. The file is there from
//! before the old log goes until the new one has all of it: a start that finds one begins the new log
//! once more. Corrupt records are read from replicas that are being added, if they have them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use corelog_base::{Offset, ProducerId, Term, TimestampMs};
use corelog_coordinator::{Producer, Stored};
use corelog_record::{BatchHeader, records};

use super::records::{RECORDS_BYTES_MAX, batches, marker, producer_of};

const MAGIC: [u8; 8] = *b"CLRESCUE";
const VERSION: u32 = 1;
/// Magic, version, checksum of all that follows, term.
const HEADER_BYTES: usize = 24;

/// What is sound of a partition, as far as it still counts.
#[derive(Default)]
pub(crate) struct Sound {
    /// By key: where it stood among all records, and its value.
    last: BTreeMap<Bytes, (u64, Option<Bytes>)>,
    /// Of transactions without a marker so far, with the places of their records.
    pending: BTreeMap<ProducerId, (Producer, Vec<(u64, Stored)>)>,
    count: u64,
    pub(crate) lost: Vec<Range<Offset>>,
}

impl Sound {
    pub(crate) fn add(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), corelog_record::Error> {
        if header.attributes.is_control() {
            if let Some(marker) = marker(header, batch)
                && let Some((_, records)) = self.pending.remove(&marker.producer.id)
                && marker.committed
            {
                for (place, record) in records {
                    self.keep(place, record);
                }
            }
            return Ok(());
        }
        let transactional = header.attributes.is_transactional();
        for record in records(batch, RECORDS_BYTES_MAX)?.iter() {
            let record = record?;
            let Some(key) = record.key else {
                continue;
            };
            let stored = Stored {
                key: Bytes::copy_from_slice(key),
                value: record.value.map(Bytes::copy_from_slice),
            };
            self.count += 1;
            if !transactional {
                self.keep(self.count, stored);
                continue;
            }
            let producer = producer_of(header);
            let pending = self.pending.entry(producer.id);
            let (_, records) = pending.or_insert_with(|| (producer, Vec::new()));
            records.push((self.count, stored));
        }
        Ok(())
    }

    /// What was written after a transaction's record, and outside of it, is newer than that, whenever
    /// the transaction ends.
    fn keep(&mut self, place: u64, record: Stored) {
        let known = self.last.get(&record.key);
        if known.is_none_or(|(newest, _)| *newest < place) {
            self.last.insert(record.key, (place, record.value));
        }
    }

    /// In the order in which compaction would leave them. What is still pending keeps its place, too: when its
    /// transaction commits, what was written after it stays the newer one.
    pub(crate) fn batches(self, now: TimestampMs) -> Vec<BytesMut> {
        let last = self.last.into_iter();
        let mut all: Vec<(u64, Option<Producer>, Stored)> = last
            .map(|(key, (place, value))| (place, None, Stored { key, value }))
            .collect();
        for (producer, records) in self.pending.into_values() {
            let records = records.into_iter();
            all.extend(records.map(|(place, record)| (place, Some(producer), record)));
        }
        all.sort_unstable_by_key(|(place, ..)| *place);
        let mut runs: Vec<(Option<Producer>, Vec<Stored>)> = Vec::new();
        for (_, producer, record) in all {
            match runs.last_mut() {
                Some((last, records)) if *last == producer => records.push(record),
                _ => runs.push((producer, vec![record])),
            }
        }
        let runs = runs.iter();
        runs.flat_map(|(producer, records)| batches(records, *producer, now))
            .collect()
    }
}

/// What the file holds.
pub(crate) struct Saved {
    /// Of the old log's leaders: partitions take no marker of an older coordinator.
    pub(crate) term: Term,
    pub(crate) batches: Vec<u8>,
}

impl Saved {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut rest = self.term.0.to_le_bytes().to_vec();
        rest.extend_from_slice(&self.batches);
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&corelog_base::crc32c(&rest).to_le_bytes());
        bytes.append(&mut rest);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Saved> {
        let (head, batches) = bytes.split_at_checked(HEADER_BYTES)?;
        let version = u32::from_le_bytes(head.get(8..12)?.try_into().ok()?);
        let crc = u32::from_le_bytes(head.get(12..16)?.try_into().ok()?);
        let term = u64::from_le_bytes(head.get(16..24)?.try_into().ok()?);
        let sound = head.starts_with(&MAGIC) && crc == corelog_base::crc32c(bytes.get(16..)?);
        (sound && version == VERSION).then(|| Saved {
            term: Term(term),
            batches: batches.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::ProducerEpoch;
    use corelog_record::EndMarker;

    const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

    const PRODUCER: Producer = Producer {
        id: ProducerId(5),
        epoch: ProducerEpoch(0),
    };

    /// A coordinator that loads takes what it reads last for the newest.
    #[test]
    fn what_is_pending_keeps_its_place() {
        let mut sound = Sound::default();
        add(&mut sound, "in the transaction", Some(PRODUCER));
        add(&mut sound, "outside of it", None);
        let batches = sound.batches(NOW);
        let headers = batches.iter().map(|batch| BatchHeader::parse(batch));
        let are_pending = headers.map(|header| header.unwrap().attributes.is_transactional());
        assert_eq!(are_pending.collect::<Vec<_>>(), [true, false]);
    }

    fn add(sound: &mut Sound, value: &'static str, producer: Option<Producer>) {
        let record = Stored {
            key: Bytes::from_static(b"key"),
            value: Some(Bytes::from_static(value.as_bytes())),
        };
        let batch = batches(&[record], producer, NOW).remove(0);
        let header = BatchHeader::parse(&batch).unwrap();
        sound.add(&header, &batch).unwrap();
    }

    #[test]
    fn what_was_written_after_a_transactions_record_outlives_it() {
        let producer = PRODUCER;
        let mut sound = Sound::default();
        add(&mut sound, "in the transaction", Some(producer));
        add(&mut sound, "outside of it", None);
        let marker = EndMarker {
            committed: true,
            coordinator_epoch: 1,
        };
        let marker = marker.batch(producer.id, producer.epoch, NOW);
        sound
            .add(&BatchHeader::parse(&marker).unwrap(), &marker)
            .unwrap();
        let (_, value) = &sound.last[&b"key"[..]];
        assert_eq!(value.as_deref(), Some(&b"outside of it"[..]));
    }
}
