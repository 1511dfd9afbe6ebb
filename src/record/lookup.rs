//! Timestamp lookups within one batch.

use corelog_base::{Offset, TimestampMs};

use crate::records::decompress_section;
use crate::{BatchHeader, Error, ErrorKind, RecordIter};

/// Returns the offset and timestamp of the first record whose timestamp is at least `timestamp`, or
/// `None` if all are earlier. `batch` is one complete batch.
///
/// # Errors
/// If the batch is malformed, or decompresses to more than the limit.
pub fn first_record_at_or_after(
    batch: &[u8],
    timestamp: TimestampMs,
    decompressed_bytes_max: usize,
) -> Result<Option<(Offset, TimestampMs)>, Error> {
    let header = BatchHeader::parse(batch)?;
    if header.max_timestamp < timestamp {
        return Ok(None);
    }

    let section = decompress_section(&header, batch, decompressed_bytes_max)?;
    for record in RecordIter::new(&header, &section) {
        let record = record?;
        if record.timestamp >= timestamp {
            return Ok(Some((record.offset, record.timestamp)));
        }
    }

    Ok(None)
}

/// Returns the offset and timestamp of the first record that has the batch's highest timestamp.
///
/// # Errors
/// If the batch is malformed, or decompresses to more than the limit. `Count` if it has no records.
pub fn max_timestamp_record(
    batch: &[u8],
    decompressed_bytes_max: usize,
) -> Result<(Offset, TimestampMs), Error> {
    let header = BatchHeader::parse(batch)?;
    let section = decompress_section(&header, batch, decompressed_bytes_max)?;

    let mut highest: Option<(Offset, TimestampMs)> = None;
    for record in RecordIter::new(&header, &section) {
        let record = record?;
        if highest.is_none_or(|(_, timestamp)| record.timestamp > timestamp) {
            highest = Some((record.offset, record.timestamp));
        }
    }

    highest.ok_or(Error::new(ErrorKind::Count, "the batch has no records"))
}
