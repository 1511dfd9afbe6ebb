//! Records that share their batch's buffer by reference count, so that callers can keep them.

use std::borrow::Cow;

use bytes::Bytes;
use corelog_base::{Offset, TimestampMs};

use crate::{BatchHeader, Error, RecordIter, records_section};

/// A record whose key, value and headers are reference-counted slices of its batch, or of the
/// decompressed records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnedRecord {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// Returns the uncompressed records of one complete batch as a shared buffer. The CRC is not
/// checked.
///
/// # Errors
/// The same as for [`records_section`].
pub fn owned_records_section(batch: &Bytes, decompressed_bytes_max: usize) -> Result<Bytes, Error> {
    Ok(match records_section(batch, decompressed_bytes_max)? {
        Cow::Borrowed(part) => batch.slice_ref(part),
        Cow::Owned(bytes) => Bytes::from(bytes),
    })
}

/// Iterates over a batch's records from the offset `from` on. `section` is the result of
/// [`owned_records_section`].
///
/// # Errors
/// Yields an error for the first malformed record, and then ends.
pub fn owned_records(
    header: &BatchHeader,
    section: &Bytes,
    from: Offset,
) -> impl Iterator<Item = Result<OwnedRecord, Error>> {
    RecordIter::new(header, section).filter_map(move |record| {
        let record = match record {
            Ok(record) if record.offset < from => return None,
            Ok(record) => record,
            Err(error) => return Some(Err(error)),
        };

        let headers = record.headers().map(|record_header| {
            let value = record_header.value.map(|value| section.slice_ref(value));
            (section.slice_ref(record_header.key), value)
        });
        Some(Ok(OwnedRecord {
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(|key| section.slice_ref(key)),
            value: record.value.map(|value| section.slice_ref(value)),
            headers: headers.collect(),
        }))
    })
}
