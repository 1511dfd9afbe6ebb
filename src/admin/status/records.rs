//! Selects records from batches, and truncates each to what the status page can show.

use std::ops::Range;

use corelog_base::{Offset, PartitionIndex, TimestampMs};
use corelog_record::{BatchHeader, Record, RecordIter, iter_batches, records_section};
use serde_json::{Value, json};

use super::decoded_search::UnmetConditions;
use super::decoding::{SchemaDecoding, SchemaPayload};
use super::field_search::SearchTerm;
use super::record_field::field_json;
use super::transactions::TransactionalBatch;

/// The maximum number of records in one response.
pub(super) const PAGE_RECORDS_MAX: usize = 20;
/// The maximum number of records that one search keeps for decoding.
const CANDIDATES_MAX: usize = 1_000;
/// The length at which a key or a value is truncated in a list of records.
const FIELD_BYTES_MAX: usize = 4 << 10;
/// The length at which the key or the value of a record header is truncated.
const HEADER_BYTES_MAX: usize = 256;
/// The maximum number of headers shown per record.
const HEADERS_MAX: usize = 16;
/// The length at which a key or a value is truncated when one record is requested by its offset.
const SINGLE_RECORD_FIELD_BYTES_MAX: usize = 256 << 10;
/// The maximum decompressed size of one batch. A scan skips larger batches.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// The budget of decompressed bytes per scan. A scan ends after the batch that exhausts it.
const SCANNED_BYTES_MAX: usize = 8 << 20;

/// The conditions of a search for records. A record must meet all that are set.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct RecordSearchFilter {
    /// The exact key that the record must have.
    pub(crate) key: Option<SearchTerm>,
    /// A text that the key or the value must contain, ignoring case.
    pub(crate) text: Option<SearchTerm>,
    /// The offset of the only record to return.
    pub(crate) offset: Option<Offset>,
}

impl RecordSearchFilter {
    /// Returns which of the key and the text the record's stored bytes don't have.
    fn unmet_conditions(&self, record: &Record<'_>) -> UnmetConditions {
        let has_key = |term: &SearchTerm| record.key.is_some_and(|key| term.equals(key));
        let has_text = |term: &SearchTerm| {
            let mut fields = [record.key, record.value].into_iter().flatten();
            fields.any(|field| term.occurs_in(field))
        };

        UnmetConditions {
            key: !self.key.as_ref().is_none_or(has_key),
            text: !self.text.as_ref().is_none_or(has_text),
        }
    }

    /// Returns the length at which keys and values are truncated, which is larger for a single
    /// record.
    fn field_bytes_max(&self) -> usize {
        match self.offset {
            Some(_) => SINGLE_RECORD_FIELD_BYTES_MAX,
            None => FIELD_BYTES_MAX,
        }
    }
}

/// A record that a scan has selected.
pub(super) struct FoundRecord {
    pub(super) partition: PartitionIndex,
    pub(super) offset: Offset,
    pub(super) timestamp: TimestampMs,
    /// The record's batch, if it was written in a transaction.
    pub(super) transactional_batch: Option<TransactionalBatch>,
    /// The record's truncated fields.
    pub(super) json: Value,
    /// The key and the value, if they are still to be decoded by their schemas.
    pub(super) payloads: Vec<SchemaPayload>,
    /// The conditions that the decoded fields still have to meet.
    pub(super) unmet: UnmetConditions,
    /// The number of records that the scan had examined before this one.
    scanned_before: u64,
}

/// The progress and the results of a search through one partition's records.
pub(super) struct RecordScan {
    partition: PartitionIndex,
    filter: RecordSearchFilter,
    decoding: SchemaDecoding,
    /// The offset from which records are ignored.
    end: Offset,
    /// The first offset that has not been examined.
    pub(super) next_offset: Offset,
    /// The records that match, or may match once they are decoded, by ascending offset.
    pub(super) matches: Vec<FoundRecord>,
    /// A message for each batch that could not be read.
    pub(super) skipped: Vec<String>,
    /// The number of records that were compared with the filter.
    pub(super) scanned_records: u64,
    /// The decompressed bytes that count against [`SCANNED_BYTES_MAX`].
    scanned_bytes: usize,
}

impl RecordScan {
    pub(super) fn new(partition: PartitionIndex, from: Offset, filter: RecordSearchFilter) -> Self {
        Self {
            partition,
            filter,
            decoding: SchemaDecoding::Off,
            end: Offset(i64::MAX),
            next_offset: from,
            matches: Vec::new(),
            skipped: Vec::new(),
            scanned_records: 0,
            scanned_bytes: 0,
        }
    }

    /// Creates a scan for all records at `offsets`.
    pub(super) fn within(partition: PartitionIndex, offsets: Range<Offset>) -> Self {
        Self {
            end: offsets.end,
            ..Self::new(partition, offsets.start, RecordSearchFilter::default())
        }
    }

    /// Selects whether the scan keeps the payloads of keys and values that name a schema.
    pub(super) fn with_decoding(self, decoding: SchemaDecoding) -> Self {
        Self { decoding, ..self }
    }

    pub(super) fn filter(&self) -> &RecordSearchFilter {
        &self.filter
    }

    /// Makes `record` the first one that has not been examined.
    pub(super) fn rewind_to(&mut self, record: &FoundRecord) {
        self.next_offset = record.offset;
        self.scanned_records = record.scanned_before;
    }

    /// Returns whether the scan must stop: it has a full page, has spent its byte budget, or has
    /// passed the requested offsets.
    pub(super) fn is_full(&self) -> bool {
        self.matches.len() >= self.matches_max()
            || self.scanned_bytes >= SCANNED_BYTES_MAX
            || self.next_offset >= self.end
            || self.filter.offset.is_some_and(|offset| self.next_offset > offset)
    }

    /// Searches complete batches until the scan is full. The first batch must contain the scan's
    /// next offset.
    pub(super) fn scan_batches(&mut self, bytes: &[u8]) {
        for (header, batch) in iter_batches(bytes).map_while(Result::ok) {
            if self.is_full() {
                return;
            }

            if let Err(error) = self.scan_batch(&header, batch) {
                let first = header.base_offset;
                let last = header.last_offset();
                self.skipped.push(format!("offsets {first} to {last} are not shown: {error}"));
                // The batch may have been decompressed up to the limit before it failed.
                self.scanned_bytes += DECOMPRESSED_BYTES_MAX;
            }

            // A full page may end inside the batch, and the next request must resume there.
            if self.matches.len() < self.matches_max() {
                self.next_offset = self.next_offset.max(header.next_offset());
            }
        }
    }

    /// Decompresses one batch, and collects its matching records until the page is full. Skips
    /// control batches.
    fn scan_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), corelog_record::Error> {
        self.scanned_bytes += BatchHeader::BYTES;
        if header.attributes.is_control() {
            return Ok(());
        }

        let records = records_section(batch, DECOMPRESSED_BYTES_MAX)?;
        self.scanned_bytes += records.len();
        let transactional_batch =
            header.attributes.is_transactional().then(|| TransactionalBatch {
                partition: self.partition.0,
                last_offset: header.last_offset().0,
                producer: header.producer_id.0,
            });

        for record in RecordIter::new(header, &records) {
            let record = record?;
            if !(self.next_offset..self.end).contains(&record.offset) {
                continue;
            }

            self.examine(&record, transactional_batch);
            if self.matches.len() == self.matches_max() {
                break;
            }
        }

        Ok(())
    }

    /// Keeps the record if it matches, or if decoding may make it match.
    fn examine(&mut self, record: &Record<'_>, transactional_batch: Option<TransactionalBatch>) {
        let scanned_before = self.scanned_records;
        self.scanned_records += 1;
        if self.filter.offset.is_some_and(|offset| offset != record.offset) {
            return;
        }

        let unmet = self.filter.unmet_conditions(record);
        let payloads = self.decoding.select_payloads(record);
        if (unmet.key && !payloads.iter().any(SchemaPayload::is_key))
            || (unmet.text && payloads.is_empty())
        {
            return;
        }

        self.matches.push(FoundRecord {
            partition: self.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            transactional_batch,
            json: record_json(record, self.filter.field_bytes_max()),
            payloads,
            unmet,
            scanned_before,
        });
        self.next_offset = record.offset.plus(1);
    }

    /// Returns how many records the scan keeps. Few of the candidates for decoding will match.
    fn matches_max(&self) -> usize {
        let has_term = self.filter.key.is_some() || self.filter.text.is_some();
        if has_term && self.decoding == SchemaDecoding::On {
            CANDIDATES_MAX
        } else {
            PAGE_RECORDS_MAX
        }
    }
}

/// Returns a record as JSON, with its key and value truncated to `field_bytes_max`.
fn record_json(record: &Record<'_>, field_bytes_max: usize) -> Value {
    let headers = record.headers().take(HEADERS_MAX).map(|header| {
        let key = Some(header.key);
        let value = header.value;
        json!({ "key": field_json(key, HEADER_BYTES_MAX), "value": field_json(value, HEADER_BYTES_MAX) })
    });

    json!({
        // A string, because JavaScript's numbers lose the last digits of large offsets.
        "offset": record.offset.to_string(),
        "timestamp_ms": record.timestamp.0,
        "key": field_json(record.key, field_bytes_max),
        "value": field_json(record.value, field_bytes_max),
        "headers": headers.collect::<Vec<_>>(),
        "header_count": record.headers().count(),
    })
}

#[cfg(test)]
mod tests {
    use corelog_record::{BatchBuilder, Codec};

    use super::*;

    /// Builds a compressed batch whose keys cycle through `k0`, `k1` and `k2`.
    fn batch(count: usize, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::Lz4);
        for number in 0..count {
            let key = format!("k{}", number % 3);
            let pushed = builder.push(TimestampMs(1), Some(key.as_bytes()), Some(value), &[]);
            pushed.unwrap();
        }
        builder.finish().to_vec()
    }

    #[test]
    fn a_scan_goes_on_after_the_last_record_that_it_shows() {
        let check = |from, key: Option<&str>, first: &str, count: usize, next: i64| {
            let filter = RecordSearchFilter {
                key: key.map(SearchTerm::new),
                ..RecordSearchFilter::default()
            };
            let mut scan = RecordScan::new(PartitionIndex(0), Offset(from), filter);
            scan.scan_batches(&batch(50, b"v"));
            assert_eq!(scan.matches[0].json["offset"], first);
            assert_eq!((scan.matches.len(), scan.next_offset), (count, Offset(next)));
        };

        check(5, None, "5", PAGE_RECORDS_MAX, 25);
        check(45, None, "45", 5, 50);
        check(5, Some("k0"), "6", 15, 50);
    }

    #[test]
    fn a_batch_that_expands_too_far_is_skipped_and_ends_the_scan() {
        let mut scan = RecordScan::new(PartitionIndex(0), Offset(0), RecordSearchFilter::default());
        scan.scan_batches(&batch(17, &vec![0; 1 << 20]));
        assert!(scan.is_full() && scan.matches.is_empty());
        assert_eq!(scan.next_offset, Offset(17));
        assert!(scan.skipped[0].starts_with("offsets 0 to 16 are not shown"));
    }

    #[test]
    fn a_scan_of_a_range_ignores_the_rest_of_its_batch() {
        let mut scan = RecordScan::within(PartitionIndex(0), Offset(3)..Offset(5));
        scan.scan_batches(&batch(50, b"v"));
        assert!(scan.is_full());
        assert!(scan.matches.iter().map(|record| record.offset.0).eq(3..5));
    }

    fn search(text: &str, batches: &[u8]) -> RecordScan {
        let filter = RecordSearchFilter {
            text: Some(SearchTerm::new(text)),
            ..RecordSearchFilter::default()
        };
        let mut scan = RecordScan::new(PartitionIndex(0), Offset(0), filter);
        scan.scan_batches(batches);
        scan
    }

    #[test]
    fn a_text_is_found_in_any_case_and_beyond_what_is_shown() {
        let value = [&[0xff; FIELD_BYTES_MAX][..], "Zürich".as_bytes()].concat();
        for (text, count) in [("zÜr", 6), ("K1", 2), ("bern", 0)] {
            let scan = search(text, &batch(6, &value));
            assert_eq!((scan.matches.len(), scan.scanned_records), (count, 6));
        }
    }

    #[test]
    fn a_text_is_found_behind_the_escapes_of_json() {
        let escaped = batch(1, br#"{"city": "Z\u00fcrich"}"#);
        assert_eq!(search("ZÜRICH", &escaped).matches.len(), 1);
    }

    #[test]
    fn a_search_that_finds_nothing_ends_at_its_bound() {
        let large = batch(1, &vec![b'x'; SCANNED_BYTES_MAX]);
        let scan = search("y", &[large, batch(2, b"y")].concat());
        assert!(scan.is_full() && scan.matches.is_empty());
        assert_eq!(scan.next_offset, Offset(1));
    }

    #[test]
    fn a_single_record_is_longer_and_no_other_takes_its_place() {
        let scan_from = |start| {
            let filter =
                RecordSearchFilter { offset: Some(Offset(1)), ..RecordSearchFilter::default() };
            let mut scan = RecordScan::new(PartitionIndex(0), Offset(start), filter);
            scan.scan_batches(&batch(3, &vec![b'x'; SINGLE_RECORD_FIELD_BYTES_MAX + 1]));
            assert!(scan.is_full());
            scan.matches
        };

        let records = scan_from(1);
        let text = records[0].json["value"]["text"].as_str().unwrap();
        assert_eq!((records.len(), text.len()), (1, SINGLE_RECORD_FIELD_BYTES_MAX));
        assert!(scan_from(2).is_empty());
    }
}
