//! Validation of batches: their integrity, and the rules for batches from producers.

use corelog_base::{ProducerId, TimestampMs, crc32c};

use crate::codec::inspect_decompressed;
use crate::header::ATTRIBUTES_POSITION;
use crate::records::{decompress_section, raw_section};
use crate::{BatchHeader, Codec, Error, ErrorKind, NamedSchemas, Record, RecordIter};

/// The requirements of a topic on the batches of producers.
#[derive(Clone, Copy, Debug)]
pub struct ValidationPolicy {
    /// Whether to decompress batches to check each record. Uncompressed records are always checked.
    pub check_compressed_records: bool,
    /// Whether each record needs a key, as in a compacted topic. Compressed records are then
    /// checked too.
    pub keys_required: bool,
    /// The lowest timestamp that a record may have (inclusive). -1, for none, is always allowed. If
    /// the records are not checked, both bounds apply to the batch's base and maximum timestamp.
    pub timestamp_min: TimestampMs,
    /// The highest timestamp that a record may have (inclusive).
    pub timestamp_max: TimestampMs,
    /// The maximum size of a batch's records after decompression.
    pub decompressed_bytes_max: usize,
}

impl Default for ValidationPolicy {
    /// Skips compressed records, accepts any timestamp, and decompresses at most 100 MiB.
    fn default() -> Self {
        Self {
            check_compressed_records: false,
            keys_required: false,
            timestamp_min: TimestampMs(i64::MIN),
            timestamp_max: TimestampMs(i64::MAX),
            decompressed_bytes_max: 100 << 20,
        }
    }
}

/// Checks the integrity of a stored or received batch, and returns its header.
///
/// The input must be exactly one batch of format 2, with a matching CRC and consistent counts. The
/// records are not parsed, and compacted batches pass.
///
/// # Errors
/// `Truncated`, `Magic`, `Length` (also if bytes follow the batch), `Count` or `Checksum`.
pub fn verify_batch(batch: &[u8]) -> Result<BatchHeader, Error> {
    let header = BatchHeader::parse(batch)?;
    let batch_bytes = header.batch_bytes as usize;
    if batch.len() < batch_bytes {
        return Err(Error::new(ErrorKind::Truncated, "the batch is truncated"));
    }
    if batch.len() > batch_bytes {
        return Err(Error::new(ErrorKind::Length, "bytes follow the batch"));
    }

    let covered = batch.get(ATTRIBUTES_POSITION..).unwrap_or_default();
    if crc32c(covered) != header.crc {
        return Err(Error::new(ErrorKind::Checksum, "the batch's CRC does not match"));
    }

    Ok(header)
}

/// Checks a batch that a producer sent: first with [`verify_batch`], then by the rules of Kafka's
/// broker.
///
/// - It has at least one record, and its offsets have no gaps.
/// - Its codec is known, and it is neither a control batch nor marked as LogAppendTime.
/// - A producer id comes with an epoch and a sequence.
/// - Its timestamps and keys meet the policy.
///
/// If the records were parsed, the returned header has their actual maximum timestamp.
/// [`crate::stamp_max_timestamp`] writes that into the batch.
///
/// # Errors
/// The same as for [`verify_batch`], and `Codec`, `TooLarge`, `NullKey`, `Timestamp` or `Producer`.
pub fn validate_produced_batch(
    batch: &[u8],
    policy: &ValidationPolicy,
) -> Result<BatchHeader, Error> {
    validate_and_visit(batch, policy, |_, _| {})
}

/// Checks a batch as [`validate_produced_batch`] does, and collects the schemas of its records in
/// the same pass. Compressed records are always checked.
///
/// # Errors
/// The same as for [`validate_produced_batch`].
pub fn validate_and_collect_schemas(
    batch: &[u8],
    policy: &ValidationPolicy,
    schemas: &mut NamedSchemas,
) -> Result<BatchHeader, Error> {
    let policy = ValidationPolicy { check_compressed_records: true, ..*policy };
    validate_and_visit(batch, &policy, |index, record| schemas.add(index, record))
}

/// Checks a produced batch, and calls `visit` with the index of each record that it has checked.
fn validate_and_visit(
    batch: &[u8],
    policy: &ValidationPolicy,
    visit: impl FnMut(u32, &Record<'_>),
) -> Result<BatchHeader, Error> {
    let mut header = verify_batch(batch)?;
    check_header(&header)?;

    let codec = header.attributes.codec()?;
    if codec != Codec::None && !policy.check_compressed_records && !policy.keys_required {
        check_timestamp(header.base_timestamp, policy)?;
        check_timestamp(header.max_timestamp, policy)?;
        return Ok(header);
    }

    let raw = raw_section(&header, batch)?;
    let check = |section: &[u8]| check_records(&header, section, policy, visit);
    header.max_timestamp = match codec {
        Codec::None => check(raw)?,
        _ => inspect_decompressed(codec, raw, policy.decompressed_bytes_max, check)?,
    };
    Ok(header)
}

/// Checks each record in the uncompressed `section` of a batch, and returns their largest
/// timestamp.
fn check_records(
    header: &BatchHeader,
    section: &[u8],
    policy: &ValidationPolicy,
    mut visit: impl FnMut(u32, &Record<'_>),
) -> Result<TimestampMs, Error> {
    let mut latest = TimestampMs::NONE;
    for (index, record) in (0u32..).zip(RecordIter::new(header, section)) {
        let record = record?;
        check_record(&record, policy).map_err(|error| error.for_record(index))?;
        visit(index, &record);
        latest = latest.max(record.timestamp);
    }
    Ok(latest)
}

/// Returns an error for each record that [`validate_produced_batch`] would refuse, so that clients
/// can send the other records again.
///
/// It stops after `count_max` errors, or at a malformed record. It costs as much as the validation.
///
/// # Errors
/// If the batch as a whole can't be parsed or decompressed.
pub fn record_errors(
    batch: &[u8],
    policy: &ValidationPolicy,
    count_max: usize,
) -> Result<Vec<Error>, Error> {
    let header = BatchHeader::parse(batch)?;
    let section = decompress_section(&header, batch, policy.decompressed_bytes_max)?;

    let records = (0u32..).zip(RecordIter::new(&header, &section));
    let refused = records.filter_map(|(index, record)| match record {
        Ok(record) => check_record(&record, policy).err().map(|e| e.for_record(index)),
        Err(error) => Some(error),
    });
    Ok(refused.take(count_max).collect())
}

/// Checks the record count, the attributes and the producer fields in the header of a produced
/// batch.
fn check_header(header: &BatchHeader) -> Result<(), Error> {
    let count = i64::from(header.record_count);
    if count != i64::from(header.last_offset_delta) + 1 {
        let message = "the record count does not match the last offset delta";
        return Err(Error::new(ErrorKind::Count, message));
    }

    if header.attributes.is_control() {
        return Err(Error::new(ErrorKind::Producer, "a producer may not send control batches"));
    }
    if header.attributes.is_append_time() {
        return Err(Error::new(
            ErrorKind::Timestamp,
            "only the broker may set the timestamp type LogAppendTime",
        ));
    }

    let without_sequence = header.producer_epoch.0 < 0 || header.base_sequence < 0;
    if header.producer_id != ProducerId::NONE && (header.producer_id.0 < 0 || without_sequence) {
        let message = "a producer id needs an epoch and a sequence";
        return Err(Error::new(ErrorKind::Producer, message));
    }
    if header.attributes.is_transactional() && header.producer_id == ProducerId::NONE {
        let message = "a transactional batch needs a producer id";
        return Err(Error::new(ErrorKind::Producer, message));
    }

    Ok(())
}

/// Checks a record's key and timestamp against the policy.
fn check_record(record: &Record<'_>, policy: &ValidationPolicy) -> Result<(), Error> {
    if policy.keys_required && record.key.is_none() {
        return Err(Error::new(ErrorKind::NullKey, "a compacted topic needs a key in each record"));
    }
    check_timestamp(record.timestamp, policy)
}

/// Checks that a timestamp is -1, or within the policy's range.
fn check_timestamp(timestamp: TimestampMs, policy: &ValidationPolicy) -> Result<(), Error> {
    let permitted = policy.timestamp_min..=policy.timestamp_max;
    if timestamp == TimestampMs::NONE || permitted.contains(&timestamp) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Timestamp, "a timestamp is out of the permitted range"))
}
