//! Decides which records of a batch are retained, by the rules of Kafka's log cleaner
//! (`Cleaner.cleanInto`, KIP-534).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corelog_base::{Offset, ProducerId, TimestampMs};
use corelog_record::{
    BareRecord, BareRecords, BatchHeader, Codec, EndMarker, Kind as RecordKind, Thinning, section,
    without_records,
};

use super::key_hash::siphash;
use super::key_table::KeyTable;
use super::plan::Plan;
use super::time_slice::TimeSlice;
use crate::scheduler::DiskJob;
use crate::{AbortedRange, LastOf, Log};

/// The most that compaction decompresses of one batch. A larger batch is kept unchanged. A
/// compacted topic doesn't accept such batches.
const SECTION_BYTES_MAX/*>DECOMPRESSED_BYTES_MAX*/: usize = 64 << 20;
/// The longest key that is hashed on the core. Longer keys go to the blocking thread.
const KEY_BYTES_HERE/*>INLINE_KEY_BYTES_MAX*/: usize = 64 << 10;

/// Returns how many decompressed bytes `codec` may process on the core, which takes about one time
/// slice. Larger batches go to the blocking thread.
fn bytes_here/*>inline_codec_bytes_max*/(codec: Codec) -> usize {
    match codec {
        Codec::None => 256 << 10,
        Codec::Snappy | Codec::Lz4 => 32 << 10,
        Codec::Zstd => 16 << 10,
        Codec::Gzip => 4 << 10,
    }
}

/// The result of compacting one batch.
pub(super) enum Left/*>BatchRetention*/ {
    /// The batch is left out of the compacted segment.
    Nothing/*>Remove*/,
    /// The batch is copied unchanged.
    Whole/*>Keep*/,
    /// This batch is written instead. It has fewer records, or a delete horizon.
    Batch/*>Replace*/(Bytes),
}

/// The state by which a compaction pass decides which records to retain. It must see the batches in
/// log order.
pub(super) struct Sieve/*>RecordFilter*/ {
    /// The log start offset. Records below it are removed.
    pub start/*>log_start*/: Offset,
    pub table/*>key_table*/: KeyTable,
    /// The exclusive end of the offsets whose keys this pass or an earlier one has indexed. Records
    /// from this offset on are never removed because of their key.
    pub mapped/*>indexed_end*/: Offset,
    /// The time with which existing delete horizons are compared.
    now: TimestampMs,
    /// The delete horizon that this pass gives to tombstones and markers that have none.
    horizon/*>delete_horizon*/: TimestampMs,
    /// The producers that have written a transactional batch since their last marker.
    pub open/*>open_transactions*/: BTreeSet<ProducerId>,
    /// The offset ranges of each producer's aborted transactions in the current segment.
    aborted/*>aborted_transactions*/: BTreeMap<ProducerId, Vec<AbortedRange>>,
    pub removed_records: u64,
}

impl Sieve {
    pub(super) fn new(plan: &Plan, key_table: KeyTable) -> Self {
        let retention_ms = plan.config.delete_retention.as_millis();
        let retention_ms = i64::try_from(retention_ms).unwrap_or(i64::MAX);
        Self {
            start: plan.start,
            table: key_table,
            mapped: plan.clean,
            now: plan.now,
            horizon: TimestampMs(plan.stamp.0.saturating_add(retention_ms)),
            open: BTreeSet::new(),
            aborted: BTreeMap::new(),
            removed_records: 0,
        }
    }

    /// Sets the aborted transactions for the segment that is read next.
    pub(super) fn set_aborted/*>set_aborted_transactions*/(&mut self, ranges: Vec<AbortedRange>) {
        self.aborted.clear();
        for range in ranges {
            self.aborted.entry(range.producer).or_default().push(range);
        }
    }

    /// Whether a batch's records belong to a transaction that was aborted.
    pub(super) fn is_aborted(&self, header: &BatchHeader) -> bool {
        let is_transactional = header.attributes.is_transactional() && !header.attributes.is_control();
        let ranges = self.aborted.get(&header.producer_id);
        let contains_batch =
            |range: &AbortedRange| range.first <= header.base_offset && header.last_offset() < range.last;
        is_transactional && ranges.is_some_and(|ranges| ranges.iter().any(contains_batch))
    }

    /// Decides whether a control batch is retained. A transaction marker stays until a pass finds
    /// no batch of its transaction, and then until its delete horizon.
    fn left_of_marker/*>filter_marker*/(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        last_write: Option<LastOf>,
    ) -> Left {
        if header.record_count == 0 {
            return Left::Nothing;
        }
        let Ok(Some(_)) = EndMarker::parse(header, batch) else {
            return Left::Whole;
        };
        let is_transaction_empty = !self.open.remove(&header.producer_id);
        // A marker that is its producer's only write in this epoch is the only trace of that epoch.
        let is_last = last_write.is_some_and(|write| write.offset.is_none() && write.epoch == header.producer_epoch);
        if header.next_offset() <= self.start {
            return if is_last { Left::Whole } else { Left::Nothing };
        }
        if !is_transaction_empty || header.next_offset() > self.mapped {
            return Left::Whole;
        }
        match header.delete_horizon() {
            Some(horizon) if horizon <= self.now && !is_last => Left::Nothing,
            Some(_) => Left::Whole,
            None => {
                // This is the first pass to find the transaction empty, so it sets the horizon.
                let Ok(section) = section(batch, SECTION_BYTES_MAX) else {
                    return Left::Whole;
                };
                let mut thinning = Thinning::new(header);
                for record in BareRecords::new(header, &section) {
                    match record {
                        Ok(record) => thinning.keep(&record),
                        Err(_) => return Left::Whole,
                    }
                }
                match thinning.finish(batch, &section, Some(self.horizon)) {
                    Ok(with_horizon) => Left::Batch(with_horizon.freeze()),
                    Err(_) => Left::Whole,
                }
            }
        }
    }

    /// Whether a record survives compaction. `key_hash` is `None` for a record without a key.
    fn stays/*>should_retain*/(&self, header: &BatchHeader, record: &BareRecord<'_>, key_hash: Option<[u64; 2]>) -> bool {
        if record.offset < self.start {
            return false;
        }
        if record.offset >= self.mapped {
            return true;
        }
        // A record without a key was written before the topic became compacted.
        let Some(key_hash) = key_hash else {
            return false;
        };
        if self
            .table
            .last(key_hash)
            .is_some_and(|last_offset| last_offset > record.offset)
        {
            return false;
        }
        let is_expired = header.delete_horizon().is_some_and(|horizon| horizon <= self.now);
        record.has_value || !is_expired
    }

    /// Whether the batch retains tombstones, is fully indexed, and has no delete horizon yet.
    fn needs_horizon/*>needs_delete_horizon*/(&self, header: &BatchHeader, thinning: &Thinning) -> bool {
        thinning.has_tombstone()
            && header.delete_horizon().is_none()
            && header.next_offset() <= self.mapped
    }
}

/// Indexes the keys of batches and filters their records, for one compaction pass. It yields the
/// core after each time slice.
pub(super) struct Worker/*>BatchCleaner*/ {
    pub log: Log,
    pub pace/*>time_slice*/: TimeSlice,
    /// The scheduler's job that paces the reads and writes of the pass.
    pub job: DiskJob,
    pub sieve/*>filter*/: Sieve,
    plan: Plan,
}

/// The error for a batch whose records can't be decoded or processed. The topic may have accepted
/// it before it was compacted, or under other limits. Such a batch is kept unchanged.
struct Unreadable/*>UnreadableBatch*/;

impl From<corelog_record::Error> for Unreadable {
    fn from(_: corelog_record::Error) -> Self {
        Self
    }
}

impl From<std::io::Error> for Unreadable {
    fn from(_: std::io::Error) -> Self {
        Self
    }
}

impl Worker {
    pub(super) fn new(log: &Log, plan: &Plan, filter: Sieve, job: DiskJob) -> Self {
        Self {
            log: log.clone(),
            pace: TimeSlice::new(log),
            job,
            sieve: filter,
            plan: plan.clone(),
        }
    }

    /// Adds the keys of a batch that are not indexed yet to the key table. Returns false if the
    /// table is full. The filter's `indexed_end` is then the first record that did not fit.
    pub(super) async fn note/*>index_batch*/(&mut self, header: &BatchHeader, batch: &Bytes) -> bool {
        let is_data = !header.attributes.is_control() && !self.sieve.is_aborted(header);
        if is_data && header.record_count > 0 && header.next_offset() > self.sieve.mapped {
            match self.note_records(header, batch).await {
                Ok(true) | Err(Unreadable) => {}
                Ok(false) => return false,
            }
        }
        self.sieve.mapped = self.sieve.mapped.max(header.next_offset());
        true
    }

    /// Decompresses a data batch and indexes its keys. Returns false if the key table is full.
    async fn note_records/*>index_records*/(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<bool, Unreadable> {
        use super::key_table::Noted;
        let section = self.section(header, batch).await?;
        for record in BareRecords::new(header, &section) {
            let record = record?;
            if record.offset < self.sieve.mapped {
                continue;
            }
            if let Some(hash) = self.hash(record.key).await?
                && self.sieve.table.note(hash, record.offset) == Noted::Full
            {
                self.sieve.mapped = record.offset;
                return Ok(false);
            }
            if self.pace.is_over() {
                self.pace.rest().await;
            }
        }
        Ok(true)
    }

    /// Decides what is retained of a batch. Must be called once per batch, in log order.
    pub(super) async fn left_of/*>filter_batch*/(&mut self, header: &BatchHeader, batch: &Bytes) -> Left {
        // A mirror's log may end with a batch that is empty or has expired at its source. Without
        // that batch, no consumer would reach the end. The next pass removes it.
        let holds_end = header.next_offset() == self.plan.end
            && self.plan.end > self.sieve.start
            && (header.record_count == 0 || header.delete_horizon().is_some());
        match self.left_by_content(header, batch).await {
            Left::Nothing if holds_end => Left::Whole,
            retention => retention,
        }
    }

    /// Decides what is retained of a batch from its records, its transaction and its producer.
    async fn left_by_content/*>filter_by_content*/(&mut self, header: &BatchHeader, batch: &Bytes) -> Left {
        let group = self.plan.group;
        let producer = header.producer_id;
        let last_write = match producer {
            ProducerId::NONE => None,
            _ => self.log.checkpoints.with(|checkpoints| checkpoints.last_of(group, producer)),
        };
        if header.attributes.is_control() {
            return self.sieve.left_of_marker(header, batch, last_write);
        }
        let is_below_start = header.next_offset() <= self.sieve.start;
        if header.attributes.is_transactional() && !is_below_start {
            self.sieve.open.insert(producer);
        }
        let retention = if is_below_start || self.sieve.is_aborted(header) || header.record_count == 0 {
            Ok(Left::Nothing)
        } else {
            self.left_of_records(header, batch).await
        };
        let retention = retention.unwrap_or(Left::Whole);
        if matches!(retention, Left::Nothing) {
            let records = u64::try_from(header.record_count).unwrap_or(0);
            self.sieve.removed_records += records;
            // The header of a producer's last batch is kept, because it has the epoch and the
            // sequence.
            let is_last = last_write.is_some_and(|write| write.offset == Some(header.last_offset()));
            return match without_records(batch) {
                Ok(_) if is_last && header.record_count == 0 => Left::Whole,
                Ok(empty) if is_last => Left::Batch(empty.freeze()),
                _ => Left::Nothing,
            };
        }
        retention
    }

    /// Filters the records of a data batch one by one, and rebuilds the batch if it changes.
    async fn left_of_records/*>filter_records*/(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<Left, Unreadable> {
        let section = self.section(header, batch).await?;
        let mut thinning = Thinning::new(header);
        let mut record_count = 0;
        for record in BareRecords::new(header, &section) {
            let record = record?;
            record_count += 1;
            let hash = if record.offset < self.sieve.mapped {
                self.hash(record.key).await?
            } else {
                None
            };
            if self.sieve.stays(header, &record, hash) {
                thinning.keep(&record);
            }
            if self.pace.is_over() {
                self.pace.rest().await;
            }
        }
        if thinning.kept() == 0 {
            return Ok(Left::Nothing);
        }
        let needs_horizon = self.sieve.needs_horizon(header, &thinning);
        let horizon = needs_horizon.then_some(self.sieve.horizon);
        if thinning.is_whole() && horizon.is_none() {
            return Ok(Left::Whole);
        }
        self.sieve.removed_records += u64::try_from(record_count - thinning.kept()).unwrap_or(0);
        let codec = header.attributes.codec()?;
        let thinned = if section.len() <= bytes_here(codec) {
            thinning.finish(batch, &section, horizon)
        } else {
            let batch = batch.clone();
            let work = move || thinning.finish(&batch, &section, horizon);
            self.pace.away(self.log.rt.compute(work)).await?
        };
        if self.pace.is_late() {
            self.pace.rest().await;
        }
        Ok(Left::Batch(thinned?.freeze()))
    }

    /// Returns the decompressed records section of a batch.
    async fn section/*>decompress_records*/(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<Bytes, Unreadable> {
        let codec = header.attributes.codec()?;
        if codec == Codec::None {
            return Ok(batch.slice(BatchHeader::BYTES..));
        }
        // The decompressed size is not known in advance, so try on the core with a small limit
        // first.
        match section(batch, bytes_here(codec)) {
            Ok(Cow::Owned(section)) => {
                if self.pace.is_late() {
                    self.pace.rest().await;
                }
                return Ok(Bytes::from(section));
            }
            Ok(Cow::Borrowed(section)) => return Ok(batch.slice_ref(section)),
            Err(error) if error.kind == RecordKind::TooLarge => {}
            Err(_) => return Err(Unreadable),
        }
        let compressed = batch.clone();
        let work = move || section(&compressed, SECTION_BYTES_MAX).map(Cow::into_owned);
        let section = self.pace.away(self.log.rt.compute(work)).await??;
        Ok(Bytes::from(section))
    }

    /// Returns the hash of a record's key, or `None` if the record has no key.
    async fn hash/*>hash_record_key*/(&mut self, key: Option<&[u8]>) -> Result<Option<[u64; 2]>, Unreadable> {
        let Some(key) = key else {
            return Ok(None);
        };
        let hash_key = self.sieve.table.hash_key;
        if key.len() <= KEY_BYTES_HERE {
            return Ok(Some(siphash(hash_key, key)));
        }
        let key = key.to_vec();
        let work = move || siphash(hash_key, &key);
        Ok(Some(self.pace.away(self.log.rt.compute(work)).await?))
    }
}
