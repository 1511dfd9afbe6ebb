//! Converts corelog's batches into writes that Kafka accepts.
//!
//! Kafka accepts one batch per partition and request, so neighbouring records are merged into new
//! batches. These keep the codec, and lose the flags for transactions, append time and delete
//! horizons.

use bytes::{Bytes, BytesMut};
use corelog_base::Offset;
use corelog_record::{BatchBuilder, Codec, Error, ProducerState, record_bytes_max, stamp_producer};

use super::history::Fetched;

/// The maximum number of abort markers in one write.
pub(super) const MARKERS_MAX/*>MARKERS_PER_REQUEST_MAX*/: u32 = 128;
/// The maximum uncompressed size of a batch for Kafka. A single record may be larger.
pub(super) const BATCH_BYTES_MAX: usize = 512 << 10;

/// One request to Kafka that covers consecutive offsets of corelog: a batch of records, or abort
/// markers in place of markers and aborted records.
#[derive(Clone, Debug)]
pub(super) struct Piece/*>KafkaWrite*/ {
    pub base/*>base_offset*/: Offset,
    pub count/*>offset_count*/: u32,
    /// The encoded records, or `None` for abort markers.
    batch: Option<BytesMut>,
}

impl Piece {
    /// Returns the offset after the last one of this write.
    pub(super) fn end(&self) -> Offset {
        self.base.plus(self.count.into())
    }

    /// Returns the batch stamped with this producer, and advances its sequence. Returns `None` for
    /// markers, which use no sequence.
    pub(super) fn stamped/*>stamp_batch*/(&self, producer: &mut ProducerState) -> Option<Bytes> {
        let mut batch = self.batch.clone()?;
        stamp_producer(&mut batch, *producer);
        // Kafka's sequences wrap from `i32::MAX` to 0.
        producer.base_sequence =
            producer.base_sequence.wrapping_add_unsigned(self.count) & i32::MAX;
        Some(batch.freeze())
    }
}

/// Converts fetched offsets into writes, and returns them with the offset of the next fetch.
/// Compacted offsets show as gaps before, between or after the writes.
pub(super) fn pieces/*>build_writes*/(fetched: &Fetched, bytes_max: usize) -> Result<(Vec<Piece>, Offset), Error> {
    let mut writes = Vec::new();
    let mut current: Option<Draft> = None;
    let next = fetched.walk(|header, offset, record| {
        let codec = record.map(|_| header.attributes.codec()).transpose()?;
        let headers: Vec<_> = record.iter().flat_map(|record| record.headers()).collect();
        let finished = current.take_if(|draft| {
            let is_full = record.map_or(draft.count == MARKERS_MAX, |record| {
                draft.builder.uncompressed_bytes()
                    + record_bytes_max(record.key, record.value, &headers)
                    > bytes_max
            });
            is_full || draft.codec != codec || draft.base.plus(draft.count.into()) != offset
        });
        writes.extend(finished.map(Draft::finish));
        let draft = current.get_or_insert_with(|| Draft {
            base: offset,
            count: 0,
            codec,
            builder: BatchBuilder::new(codec.unwrap_or(Codec::None)),
        });
        draft.count += 1;
        record.map_or(Ok(()), |record| {
            draft
                .builder
                .push(record.timestamp, record.key, record.value, &headers)
        })
    })?;
    writes.extend(current.map(Draft::finish));
    Ok((writes, next))
}

/// A write that is still collecting consecutive offsets.
struct Draft/*>KafkaWriteBuilder*/ {
    base/*>base_offset*/: Offset,
    count/*>offset_count*/: u32,
    /// The compression of the records, or `None` for markers.
    codec: Option<Codec>,
    builder: BatchBuilder,
}

impl Draft {
    fn finish(self) -> Piece {
        Piece {
            base: self.base,
            count: self.count,
            batch: self.codec.map(|_| self.builder.finish()),
        }
    }
}
