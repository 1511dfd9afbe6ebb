//! The encoding of the committed producer state, which is stored beside the segments. "The
//! checkpoint" in `docs/internals/formats.md` has the layout.
//!
//! - Version 4 is version 3 followed by the tagged sections of control entries.
//! - Version 3 is written if there are no such sections.
//! - Version 2 lacks the forgotten ids, the torn offset, the counts of evicted records, and the
//!   time of each producer's last append. Whatever it omits is assumed to be forgotten, and
//!   producers age from the restart on.
//! - Version 1 predates transactions. It also lacks each producer's three transaction fields, and
//!   everything after the producers.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use corelog_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::forgotten::{ForgottenProducerIds, RANGES_MAX};
use crate::producer::{ProducerEntry, RECENT_BATCHES_MAX, RecentBatch, SEQUENCE_DISTANCE_MAX};
use crate::producers::CommittedProducer;
use crate::{
    AbortedIndex, AbortedSpillFile, AbortedTransaction, ControlSections, MirrorFacts,
    ProducerStates,
};

/// The checkpoint version that is written if there are no control sections.
const VERSION: u8 = 3;
/// The checkpoint version that ends with control sections. Only partitions that have had a control
/// entry use it.
const VERSION_WITH_SECTIONS: u8 = 4;
/// The first checkpoint version that stores transactions.
const TRANSACTIONS_VERSION_MIN: u8 = 2;

/// The bytes of a producer checkpoint or of a control entry are malformed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestoreError;

impl ProducerStates {
    /// Encodes the committed state as a checkpoint, which [`ProducerStates::restore`] decodes.
    pub fn checkpoint(&self) -> Bytes {
        let sections = self.control_sections().encode();
        let mut out = BytesMut::new();
        out.put_u8(if sections.is_empty() { VERSION } else { VERSION_WITH_SECTIONS });

        out.put_u8(self.forgotten.ranges().len() as u8);
        for ids in self.forgotten.ranges() {
            out.put_i64_le(ids.start);
            out.put_i64_le(ids.end);
        }
        out.put_i64_le(self.torn_offset.0);

        out.put_u32_le(self.committed.len() as u32);
        for (id, producer) in &self.committed {
            out.put_i64_le(id.0);
            put_producer(&mut out, producer);
        }

        out.put_u32_le(self.aborted().len() as u32);
        for aborted in self.aborted().iter() {
            out.put_i64_le(aborted.producer.0);
            out.put_i64_le(aborted.first_offset.0);
            out.put_i64_le(aborted.marker_offset.0);
        }

        out.put_u32_le(self.aborted().spill_files().len() as u32);
        for file in self.aborted().spill_files() {
            out.put_i64_le(file.first_offset.0);
            out.put_i64_le(file.last_marker.0);
        }

        out.put_slice(&sections);
        out.freeze()
    }

    /// Returns the state of mirroring and tiering, without the sections that were never set.
    fn control_sections(&self) -> ControlSections {
        let mut sections = ControlSections {
            hidden_below: self.hidden_below,
            tier: self.tier.as_deref().cloned(),
            ..ControlSections::default()
        };
        if self.role.generation > 0 {
            sections.role = Some(self.role);
        }
        if self.facts != MirrorFacts::default() {
            sections.facts = Some(self.facts);
        }

        sections
    }

    /// Decodes a checkpoint of the current or an earlier version. Where it lacks the time of a
    /// producer's last append, `now` is used.
    ///
    /// # Errors
    /// If the checkpoint is malformed, or its version is unknown.
    pub fn restore(bytes: &[u8], now: TimestampMs) -> Result<Self, RestoreError> {
        let mut input = CheckpointReader(bytes);
        let stored_version = input.u8()?;
        // Up to its sections, version 4 has the layout of version 3.
        let version = stored_version.min(VERSION);
        if !(1..=VERSION_WITH_SECTIONS).contains(&stored_version) {
            return Err(RestoreError);
        }

        let (forgotten, torn_offset) = match version {
            VERSION => (read_forgotten_ids(&mut input)?, Offset(input.i64()?)),
            _ => (ForgottenProducerIds::all_ids(), Offset(0)),
        };

        let mut committed = BTreeMap::new();
        for _ in 0..input.u32()? {
            let id = ProducerId(input.i64()?);
            committed.insert(id, read_producer(&mut input, version, now)?);
        }

        let mut aborted = AbortedIndex::default();
        if version >= TRANSACTIONS_VERSION_MIN {
            for _ in 0..input.u32()? {
                let transaction = AbortedTransaction {
                    producer: ProducerId(input.i64()?),
                    first_offset: Offset(input.i64()?),
                    marker_offset: Offset(input.i64()?),
                };
                // The index requires ascending marker offsets.
                if let Some(previous) = aborted.iter().next_back()
                    && previous.marker_offset >= transaction.marker_offset
                {
                    return Err(RestoreError);
                }
                aborted.push(transaction);
            }
        }

        if version == VERSION {
            for _ in 0..input.u32()? {
                aborted.restore_spill_file(AbortedSpillFile {
                    first_offset: Offset(input.i64()?),
                    last_marker: Offset(input.i64()?),
                });
            }
        }

        let sections = match stored_version {
            VERSION_WITH_SECTIONS => ControlSections::parse(input.0)?,
            _ if input.0.is_empty() => ControlSections::default(),
            _ => return Err(RestoreError),
        };

        let mut producers = Self::from_committed(committed, aborted, forgotten);
        producers.torn_offset = torn_offset;
        producers.role = sections.role.unwrap_or_default();
        producers.facts = sections.facts.unwrap_or_default();
        producers.hidden_below = sections.hidden_below;
        producers.tier = sections.tier.map(Box::new);
        Ok(producers)
    }
}

/// Decodes the ranges of producer ids that the partition may have forgotten.
fn read_forgotten_ids(
    input: &mut CheckpointReader<'_>,
) -> Result<ForgottenProducerIds, RestoreError> {
    let mut forgotten = ForgottenProducerIds::default();
    let count = input.u8()?;
    if usize::from(count) > RANGES_MAX {
        return Err(RestoreError);
    }

    for _ in 0..count {
        forgotten.add(input.i64()?..input.i64()?);
    }
    Ok(forgotten)
}

/// Encodes the state of one producer, without its id.
fn put_producer(out: &mut BytesMut, committed: &CommittedProducer) {
    let producer = &committed.state;
    out.put_i16_le(producer.epoch.0);
    out.put_i64_le(committed.last_timestamp.0);
    out.put_i64_le(committed.last_append_time.0);
    out.put_i32_le(producer.coordinator_epoch);
    out.put_i64_le(producer.transaction_start.map_or(-1, |offset| offset.0));
    out.put_i64_le(producer.last_marker.map_or(-1, |offset| offset.0));
    out.put_u32_le(producer.evicted_records);

    out.put_u8(producer.recent_batches.len() as u8);
    for batch in &producer.recent_batches {
        out.put_i32_le(batch.base_sequence);
        out.put_i32_le(batch.last_sequence);
        out.put_i64_le(batch.base_offset.0);
        out.put_i64_le(batch.last_offset.0);
    }
}

/// Decodes the state of one producer, after its id. Fields that `version` lacks get defaults.
fn read_producer(
    input: &mut CheckpointReader<'_>,
    version: u8,
    now: TimestampMs,
) -> Result<CommittedProducer, RestoreError> {
    let mut producer = ProducerEntry::new(ProducerEpoch(input.i16()?));
    let last_timestamp = TimestampMs(input.i64()?);
    let last_append_time = match version {
        VERSION => TimestampMs(input.i64()?),
        _ => now,
    };

    if version >= TRANSACTIONS_VERSION_MIN {
        producer.coordinator_epoch = input.i32()?;
        producer.transaction_start = input.optional_offset()?;
        producer.last_marker = input.optional_offset()?;
    }
    if version == VERSION {
        producer.evicted_records = input.u32()?.min(SEQUENCE_DISTANCE_MAX);
    }

    let batch_count = usize::from(input.u8()?);
    if batch_count > RECENT_BATCHES_MAX {
        return Err(RestoreError);
    }

    // Older versions don't count evicted records. Any number may precede a full window.
    if version != VERSION && batch_count == RECENT_BATCHES_MAX {
        producer.evicted_records = SEQUENCE_DISTANCE_MAX;
    }

    for _ in 0..batch_count {
        producer.recent_batches.push_back(RecentBatch {
            base_sequence: input.i32()?,
            last_sequence: input.i32()?,
            base_offset: Offset(input.i64()?),
            last_offset: Offset(input.i64()?),
        });
    }

    Ok(CommittedProducer { state: producer, last_timestamp, last_append_time })
}

/// Reads little-endian integers from a checkpoint or a control entry. Every read is bounds-checked.
pub(crate) struct CheckpointReader<'a>(pub(crate) &'a [u8]);

impl CheckpointReader<'_> {
    /// Consumes the next `N` bytes.
    fn take<const N: usize>(&mut self) -> Result<[u8; N], RestoreError> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(RestoreError)?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, RestoreError> {
        Ok(self.take::<1>()?[0])
    }

    fn i16(&mut self) -> Result<i16, RestoreError> {
        Ok(i16::from_le_bytes(self.take()?))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, RestoreError> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    fn i32(&mut self) -> Result<i32, RestoreError> {
        Ok(i32::from_le_bytes(self.take()?))
    }

    pub(crate) fn i64(&mut self) -> Result<i64, RestoreError> {
        Ok(i64::from_le_bytes(self.take()?))
    }

    /// Reads an offset. A negative value means `None`.
    pub(crate) fn optional_offset(&mut self) -> Result<Option<Offset>, RestoreError> {
        let offset = self.i64()?;
        if offset < 0 {
            return Ok(None);
        }

        Ok(Some(Offset(offset)))
    }

    /// Reads a timestamp. A negative value means `None`.
    pub(crate) fn optional_timestamp(&mut self) -> Result<Option<TimestampMs>, RestoreError> {
        let millis = self.i64()?;
        if millis < 0 {
            return Ok(None);
        }

        Ok(Some(TimestampMs(millis)))
    }
}
