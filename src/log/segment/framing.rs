//! The layout of entries in a segment: Kafka's batches unchanged, or metadata after a 32-byte
//! header.

use corelog_base::{GroupId, LogEntry, Offset, TimestampMs, crc32c, crc32c_append};
use corelog_record::{BatchHeader, verify_batch};

use crate::codec::{get, get_i64, get_u32, put, to_u32};

/// The way in which all entries of a segment are delimited. The discriminants are stored on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum SegmentFraming {
    /// Kafka's record batches, back to back.
    Kafka = 0,
    /// Opaque metadata entries, each after a header with its length and offsets.
    Metadata = 1,
}

/// The first bytes of the header of a metadata entry.
const METADATA_MAGIC: &[u8; 4] = b"CLGM";
/// The size of the header before each metadata entry in a segment.
pub(crate) const METADATA_HEADER_BYTES: usize = 32;
/// The size of a Kafka batch's header, which has its length, offsets and largest timestamp.
const BATCH_HEADER_BYTES: usize = 61;
/// The only supported format version of a Kafka batch.
const BATCH_MAGIC: u8 = 2;
/// The size of a batch's base offset and length fields, which its length does not include.
const BATCH_PREFIX_BYTES: usize = 12;

/// The byte positions of the fields that are read from the header of a Kafka batch.
mod batch_field {
    pub(super) const BASE_OFFSET: usize = 0;
    pub(super) const LENGTH: usize = 8;
    pub(super) const MAGIC: usize = 16;
    pub(super) const LAST_OFFSET_DELTA: usize = 23;
    pub(super) const MAX_TIMESTAMP: usize = 35;
    pub(super) const RECORD_COUNT: usize = 57;
}

/// The byte positions of the fields in the header of a metadata entry.
mod metadata_field {
    pub(super) const MAGIC: usize = 0;
    pub(super) const DATA_BYTES: usize = 4;
    pub(super) const BASE_OFFSET: usize = 8;
    pub(super) const NEXT_OFFSET: usize = 16;
    pub(super) const CRC: usize = 24;
}

/// The size, offsets and timestamp of one entry in a segment, parsed from its header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FramedEntry {
    /// The entry's size in the segment, including its header.
    pub bytes: u64,
    pub base_offset: Offset,
    pub next_offset: Offset,
    /// The largest timestamp of the records. `TimestampMs::NONE` for metadata, or if compaction has
    /// left no record.
    pub max_timestamp: TimestampMs,
    /// The number of framing bytes before the entry's data.
    pub data_start: usize,
}

impl SegmentFraming {
    /// Returns the framing of a group's segments.
    pub(crate) fn for_group(group: GroupId) -> Self {
        if group == GroupId::METADATA { Self::Metadata } else { Self::Kafka }
    }

    /// Decodes the framing byte of a map. Returns `None` for an unknown value.
    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Kafka),
            1 => Some(Self::Metadata),
            _ => None,
        }
    }

    /// Returns how many bytes [`Self::parse`] needs.
    pub(crate) fn header_bytes(self) -> usize {
        match self {
            Self::Kafka => BATCH_HEADER_BYTES,
            Self::Metadata => METADATA_HEADER_BYTES,
        }
    }

    /// Returns an entry's size in the segment. It is 0 for an entry that takes no offset.
    pub(crate) fn framed_bytes(self, entry: &LogEntry) -> u64 {
        if is_bare(entry) {
            return 0;
        }
        let data_bytes = entry.data.len() as u64;
        match self {
            Self::Kafka => data_bytes,
            Self::Metadata => data_bytes + METADATA_HEADER_BYTES as u64,
        }
    }

    /// Returns the header to write before an entry's data, or `None` if the entry needs none.
    pub(crate) fn prefix(self, entry: &LogEntry) -> Option<[u8; METADATA_HEADER_BYTES]> {
        if self == Self::Kafka || is_bare(entry) {
            return None;
        }

        let mut bytes = [0u8; METADATA_HEADER_BYTES];
        put(&mut bytes, metadata_field::MAGIC, *METADATA_MAGIC);
        put(&mut bytes, metadata_field::DATA_BYTES, to_u32(entry.data.len()).to_le_bytes());
        put(&mut bytes, metadata_field::BASE_OFFSET, entry.base_offset.0.to_le_bytes());
        put(&mut bytes, metadata_field::NEXT_OFFSET, entry.next_offset.0.to_le_bytes());

        let crc = crc32c_append(crc32c(&bytes[..metadata_field::CRC]), &entry.data);
        put(&mut bytes, metadata_field::CRC, crc.to_le_bytes());
        Some(bytes)
    }

    /// Parses the header at the start of `bytes`. Returns `None` if no entry begins there.
    pub(crate) fn parse(self, bytes: &[u8]) -> Option<FramedEntry> {
        match self {
            Self::Kafka => parse_batch(bytes),
            Self::Metadata => parse_metadata(bytes),
        }
    }

    /// Returns the largest timestamp in a batch's header, or `TimestampMs::NONE` for any other
    /// entry.
    pub(crate) fn max_timestamp(self, entry: &LogEntry) -> TimestampMs {
        if self == SegmentFraming::Metadata || is_bare(entry) {
            return TimestampMs::NONE;
        }
        parse_batch(&entry.data).map_or(TimestampMs::NONE, |framed| framed.max_timestamp)
    }
}

/// Returns whether an entry takes no offset. Such a *bare* entry is stored in the map instead of
/// the segment.
pub(crate) fn is_bare(entry: &LogEntry) -> bool {
    entry.base_offset == entry.next_offset
}

/// Parses the header of a Kafka batch, without verifying its checksum.
fn parse_batch(bytes: &[u8]) -> Option<FramedEntry> {
    let base_offset = i64::from_be_bytes(get(bytes, batch_field::BASE_OFFSET)?);
    let length = i32::from_be_bytes(get(bytes, batch_field::LENGTH)?);
    let last_delta = i32::from_be_bytes(get(bytes, batch_field::LAST_OFFSET_DELTA)?);
    let records = i32::from_be_bytes(get(bytes, batch_field::RECORD_COUNT)?);
    let max_timestamp = match records {
        0 => TimestampMs::NONE.0,
        _ => i64::from_be_bytes(get(bytes, batch_field::MAX_TIMESTAMP)?),
    };

    let length = u64::try_from(length).ok()?;
    if last_delta < 0
        || base_offset < 0
        || length < (BATCH_HEADER_BYTES - BATCH_PREFIX_BYTES) as u64
    {
        return None;
    }

    let next = base_offset.checked_add(i64::from(last_delta))?.checked_add(1)?;
    Some(FramedEntry {
        bytes: length + BATCH_PREFIX_BYTES as u64,
        base_offset: Offset(base_offset),
        next_offset: Offset(next),
        max_timestamp: TimestampMs(max_timestamp),
        data_start: 0,
    })
}

/// Parses the header of a metadata entry, without verifying its checksum.
fn parse_metadata(bytes: &[u8]) -> Option<FramedEntry> {
    if get::<4>(bytes, metadata_field::MAGIC)? != *METADATA_MAGIC {
        return None;
    }
    Some(FramedEntry {
        bytes: u64::from(get_u32(bytes, metadata_field::DATA_BYTES)?)
            + METADATA_HEADER_BYTES as u64,
        base_offset: Offset(get_i64(bytes, metadata_field::BASE_OFFSET)?),
        next_offset: Offset(get_i64(bytes, metadata_field::NEXT_OFFSET)?),
        max_timestamp: TimestampMs::NONE,
        data_start: METADATA_HEADER_BYTES,
    })
}

/// Returns the header and the bytes of the batch at the start of `bytes`, if it is complete and
/// passes its checksum.
pub(crate) fn parse_valid_batch(bytes: &[u8]) -> Option<(BatchHeader, &[u8])> {
    let header = BatchHeader::parse(bytes).ok()?;
    let batch = bytes.get(..header.batch_bytes as usize)?;
    verify_batch(batch).ok()?;
    Some((header, batch))
}

/// Skips at least one byte, and returns the bytes from the next valid batch on. They are empty if
/// there is none.
pub(crate) fn skip_to_valid_batch(bytes: &[u8]) -> &[u8] {
    for position in 1..bytes.len() {
        // Test the magic byte first, which is far cheaper than the checksum.
        if bytes.get(position + batch_field::MAGIC) != Some(&BATCH_MAGIC) {
            continue;
        }

        let rest = bytes.get(position..).unwrap_or_default();
        if parse_valid_batch(rest).is_some() {
            return rest;
        }
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use corelog_base::{EntryKind, LogIndex, Term};

    #[test]
    fn a_metadata_header_round_trips() {
        let entry = LogEntry {
            index: LogIndex(4),
            term: Term(1),
            kind: EntryKind::Metadata,
            base_offset: Offset(8),
            next_offset: Offset(9),
            data: Bytes::from_static(b"records"),
        };

        let mut bytes = SegmentFraming::Metadata.prefix(&entry).unwrap().to_vec();
        bytes.extend_from_slice(&entry.data);
        let framed = SegmentFraming::Metadata.parse(&bytes).unwrap();

        assert_eq!(framed.bytes, SegmentFraming::Metadata.framed_bytes(&entry));
        assert_eq!((framed.base_offset, framed.next_offset), (Offset(8), Offset(9)));
        assert_eq!(&bytes[framed.data_start..], b"records");
        assert_eq!(SegmentFraming::Metadata.parse(&bytes[..10]), None);
    }

    #[test]
    fn garbage_is_no_batch() {
        assert_eq!(SegmentFraming::Kafka.parse(&[0; 61]), None, "a length of zero");
        assert_eq!(SegmentFraming::Kafka.parse(&[0xff; 61]), None, "negative");
        assert_eq!(SegmentFraming::Kafka.parse(&[0; 20]), None, "short");
    }
}
