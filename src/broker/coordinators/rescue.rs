//! Rescues the intact records of a coordinator's partition whose only replica is corrupt.
//!
//! The coordinator is the only writer of its partition, and needs only the latest record of each
//! key. A rescue saves these records to a file, replaces the log with an empty one, and appends
//! them before the coordinator loads. Corrupt records are read from replicas that are being added,
//! if those have them. Otherwise a corrupt range loses only the batches that fail their checksums.
//!
//! The file exists from before the old log is removed until the new log has all its records. A node
//! that finds the file at startup creates the new log again.
//!
//! A coordinator that had loaded before the corruption was found has more than the log, so its
//! whole state is saved instead. Until the rescue ends, the partition accepts no markers, because
//! they must not precede the offsets that they decide about.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use corelog_base::{Offset, ProducerId, Term, TimestampMs};
use corelog_coordinator::{CoordinatorRecord, ProducerIdAndEpoch};
use corelog_record::{BatchHeader, read_records};

use super::records::{RECORDS_BYTES_MAX, build_batches, parse_marker, producer_of};

/// The first bytes of a rescue file.
const MAGIC: [u8; 8] = *b"CLRESCUE";
/// The format version of a rescue file.
const VERSION: u32 = 1;
/// The size of a rescue file's header: the magic bytes, then the three fields below.
const HEADER_BYTES: usize = 24;
/// The position of the format version in a rescue file.
const VERSION_FIELD: Range<usize> = 8..12;
/// The position of the CRC-32C in a rescue file. It covers all bytes after it.
const CRC_FIELD: Range<usize> = 12..16;
/// The position of the old log's term in a rescue file.
const TERM_FIELD: Range<usize> = 16..HEADER_BYTES;

/// Collects the intact records of a corrupt coordinator partition: the latest of each key, and
/// those of open transactions.
#[derive(Default)]
pub(crate) struct RescuedRecords {
    /// The sequence number and value of each key's latest record.
    latest_by_key: BTreeMap<Bytes, (u64, Option<Bytes>)>,
    /// The records of transactions that have no marker yet, with their sequence numbers.
    open_transactions: BTreeMap<ProducerId, (ProducerIdAndEpoch, Vec<(u64, CoordinatorRecord)>)>,
    /// The number of records added so far, which provides their sequence numbers.
    record_count: u64,
    /// The offset ranges that have lost batches.
    pub(crate) lost_ranges: Vec<Range<Offset>>,
}

impl RescuedRecords {
    /// Adds the next batch of the log. A marker applies or discards the records of its transaction.
    ///
    /// # Errors
    /// If the batch's records can't be decoded.
    pub(crate) fn add_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), corelog_record::Error> {
        if header.attributes.is_control() {
            if let Some(marker) = parse_marker(header, batch)
                && let Some((_, records)) = self.open_transactions.remove(&marker.producer.id)
                && marker.committed
            {
                for (sequence, record) in records {
                    self.keep_if_latest(sequence, record);
                }
            }
            return Ok(());
        }

        let transactional = header.attributes.is_transactional();
        for record in read_records(batch, RECORDS_BYTES_MAX)?.iter() {
            let record = record?;
            let Some(key) = record.key else {
                continue;
            };

            let stored = CoordinatorRecord {
                key: Bytes::copy_from_slice(key),
                value: record.value.map(Bytes::copy_from_slice),
            };
            self.record_count += 1;
            if !transactional {
                self.keep_if_latest(self.record_count, stored);
                continue;
            }

            let producer = producer_of(header);
            let pending = self.open_transactions.entry(producer.id);
            let (_, records) = pending.or_insert_with(|| (producer, Vec::new()));
            records.push((self.record_count, stored));
        }

        Ok(())
    }

    /// Stores a record unless its key has a later one. A transactional record ranks by when it was
    /// written, not by when its transaction commits.
    fn keep_if_latest(&mut self, sequence: u64, record: CoordinatorRecord) {
        let existing = self.latest_by_key.get(&record.key);
        if existing.is_none_or(|(newest, _)| *newest < sequence) {
            self.latest_by_key.insert(record.key, (sequence, record.value));
        }
    }

    /// Returns the records as batches, in the order that compaction would leave.
    ///
    /// Records of open transactions keep their order too. So a record that was written after them
    /// remains the newer one when they commit.
    pub(crate) fn into_batches(self, now: TimestampMs) -> Vec<BytesMut> {
        let mut ordered: Vec<(u64, Option<ProducerIdAndEpoch>, CoordinatorRecord)> = self
            .latest_by_key
            .into_iter()
            .map(|(key, (sequence, value))| (sequence, None, CoordinatorRecord { key, value }))
            .collect();
        for (producer, records) in self.open_transactions.into_values() {
            for (sequence, record) in records {
                ordered.push((sequence, Some(producer), record));
            }
        }
        ordered.sort_unstable_by_key(|(sequence, ..)| *sequence);

        // A batch has only one producer, so group consecutive records by their producer.
        let mut runs: Vec<(Option<ProducerIdAndEpoch>, Vec<CoordinatorRecord>)> = Vec::new();
        for (_, producer, record) in ordered {
            match runs.last_mut() {
                Some((run_producer, records)) if *run_producer == producer => records.push(record),
                _ => runs.push((producer, vec![record])),
            }
        }

        runs.iter().flat_map(|(producer, records)| build_batches(records, *producer, now)).collect()
    }
}

/// The content of the file that holds rescued records while their log is replaced.
pub(crate) struct RescueFile {
    /// The term that the old log had reached. It must be preserved, because partitions refuse
    /// markers from an older coordinator epoch.
    pub(crate) term: Term,
    /// The rescued batches, back to back.
    pub(crate) batches: Vec<u8>,
}

impl RescueFile {
    /// Returns the bytes of the rescue file: a header with a checksum, then the batches.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut checksummed = self.term.0.to_le_bytes().to_vec();
        checksummed.extend_from_slice(&self.batches);

        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&corelog_base::crc32c(&checksummed).to_le_bytes());
        bytes.append(&mut checksummed);
        bytes
    }

    /// Parses a rescue file. Returns `None` if it is truncated, corrupt or of an unknown version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<RescueFile> {
        let (header, batches) = bytes.split_at_checked(HEADER_BYTES)?;
        let version = u32::from_le_bytes(header.get(VERSION_FIELD)?.try_into().ok()?);
        let crc = u32::from_le_bytes(header.get(CRC_FIELD)?.try_into().ok()?);
        let term = u64::from_le_bytes(header.get(TERM_FIELD)?.try_into().ok()?);

        let is_intact =
            header.starts_with(&MAGIC) && crc == corelog_base::crc32c(bytes.get(CRC_FIELD.end..)?);
        if !is_intact || version != VERSION {
            return None;
        }

        Some(RescueFile { term: Term(term), batches: batches.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::ProducerEpoch;
    use corelog_record::EndMarker;

    const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

    const PRODUCER: ProducerIdAndEpoch =
        ProducerIdAndEpoch { id: ProducerId(5), epoch: ProducerEpoch(0) };

    /// A loading coordinator treats the record that it reads last as the newest.
    #[test]
    fn records_of_open_transactions_keep_their_order() {
        let mut rescued = RescuedRecords::default();
        add(&mut rescued, "in the transaction", Some(PRODUCER));
        add(&mut rescued, "outside of it", None);

        let batches = rescued.into_batches(NOW);
        let headers = batches.iter().map(|batch| BatchHeader::parse(batch));
        let are_pending = headers.map(|header| header.unwrap().attributes.is_transactional());
        assert_eq!(are_pending.collect::<Vec<_>>(), [true, false]);
    }

    fn add(
        rescued: &mut RescuedRecords,
        value: &'static str,
        producer: Option<ProducerIdAndEpoch>,
    ) {
        let record = CoordinatorRecord {
            key: Bytes::from_static(b"key"),
            value: Some(Bytes::from_static(value.as_bytes())),
        };

        let batch = build_batches(&[record], producer, NOW).remove(0);
        let header = BatchHeader::parse(&batch).unwrap();
        rescued.add_batch(&header, &batch).unwrap();
    }

    #[test]
    fn what_was_written_after_a_transactions_record_outlives_it() {
        let producer = PRODUCER;
        let mut rescued = RescuedRecords::default();
        add(&mut rescued, "in the transaction", Some(producer));
        add(&mut rescued, "outside of it", None);

        let marker = EndMarker { committed: true, coordinator_epoch: 1 };
        let marker = marker.to_batch(producer.id, producer.epoch, NOW);
        rescued.add_batch(&BatchHeader::parse(&marker).unwrap(), &marker).unwrap();

        let (_, value) = &rescued.latest_by_key[&b"key"[..]];
        assert_eq!(value.as_deref(), Some(&b"outside of it"[..]));
    }
}
