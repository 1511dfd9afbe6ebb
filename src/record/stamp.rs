//! In-place updates of the header of an encoded batch.

use corelog_base::{LeaderEpoch, Offset, TimestampMs, crc32c};

use crate::header::{ATTRIBUTES_AT, Attributes, BASE_SEQUENCE_POSITION, CRC_AT, EPOCH_AT, MAX_TIMESTAMP_AT, PRODUCER_AT, PRODUCER_EPOCH_POSITION};
use crate::{BatchHeader, ProducerState};

/// Overwrites a batch's base offset and leader epoch. The CRC does not cover them.
///
/// # Panics
/// If the batch is shorter than a header: only a validated batch may be stamped.
pub fn stamp(batch: &mut [u8], base_offset: Offset, epoch: LeaderEpoch) {
    put(batch, 0, base_offset.0.to_be_bytes());
    put(batch, EPOCH_AT, epoch.0.to_be_bytes());
}

/// Marks a batch as LogAppendTime, so that all its records have the timestamp `now`. Updates the
/// CRC.
///
/// # Panics
/// If the batch is shorter than a header.
pub fn stamp_append_time(batch: &mut [u8], now: TimestampMs) {
    let attributes = get(batch, ATTRIBUTES_AT) | Attributes::APPEND_TIME;
    put(batch, ATTRIBUTES_AT, attributes.to_be_bytes());
    put(batch, MAX_TIMESTAMP_AT, now.0.to_be_bytes());
    stamp_crc(batch);
}

/// Corrects a batch's maximum timestamp, and updates the CRC if it changed. Lookups by time,
/// retention and the producer's state use this field.
///
/// # Panics
/// If the batch is shorter than a header.
pub fn stamp_max_timestamp(batch: &mut [u8], latest: TimestampMs) {
    let field = latest.0.to_be_bytes();
    if batch.get(MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + field.len()) != Some(&field[..]) {
        put(batch, MAX_TIMESTAMP_AT, field);
        stamp_crc(batch);
    }
}

/// Overwrites a batch's producer id, epoch and base sequence, and updates the CRC. The batch must
/// not have been appended under its previous sequence.
///
/// # Panics
/// If the batch is shorter than a header.
pub fn stamp_producer(batch: &mut [u8], producer: ProducerState) {
    put(batch, PRODUCER_AT, producer.id.0.to_be_bytes());
    put(batch, PRODUCER_EPOCH_POSITION, producer.epoch.0.to_be_bytes());
    put(
        batch,
        BASE_SEQUENCE_POSITION,
        producer.base_sequence.to_be_bytes(),
    );
    stamp_crc(batch);
}

/// Recomputes the batch's CRC, and writes it into the header.
pub(crate) fn stamp_crc(batch: &mut [u8]) {
    assert!(batch.len() >= BatchHeader::BYTES, "the header is complete");
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    put(batch, CRC_AT, crc.to_be_bytes());
}

/// Reads the 16-bit field at this byte position of the batch header.
pub(crate) fn get/*>get_header_i16*/(batch: &[u8], position: usize) -> i16 {
    assert!(batch.len() >= BatchHeader::BYTES, "the header is complete");
    i16::from_be_bytes([batch[position], batch[position + 1]])
}

/// Overwrites the field at this byte position of the batch header.
pub(crate) fn put/*>put_header_field*/<const N: usize>(batch: &mut [u8], position: usize, field: [u8; N]) {
    assert!(batch.len() >= BatchHeader::BYTES, "the header is complete");
    batch[position..position + N].copy_from_slice(&field);
}
