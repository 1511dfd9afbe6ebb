//! Turns corelog's batches into writes that Kafka takes.
//!
//! Kafka takes one batch per partition and request, so neighbouring records are joined into new batches. These keep the
//! codec, and lose the flags for transactions, append time and delete horizons.

use bytes::{Bytes, BytesMut};
use corelog_base::Offset;
use corelog_record::{BatchBuilder, Codec, Error, ProducerState, record_bytes_max, stamp_producer};

use super::history::Fetched;

pub(super) const MARKERS_MAX: u32 = 128;
/// Before compression. A single record may be larger.
pub(super) const BATCH_BYTES_MAX: usize = 512 << 10;

/// One request, for consecutive offsets of corelog.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub base: Offset,
    pub count: u32,
    /// None for abort markers.
    batch: Option<BytesMut>,
}

impl Piece {
    pub(super) fn end(&self) -> Offset {
        self.base.plus(self.count.into())
    }

    /// The batch under this producer, whose sequence moves on. None for markers, which take no sequence.
    pub(super) fn stamped(&self, producer: &mut ProducerState) -> Option<Bytes> {
        let mut batch = self.batch.clone()?;
        stamp_producer(&mut batch, *producer);
        producer.base_sequence =
            producer.base_sequence.wrapping_add_unsigned(self.count) & i32::MAX;
        Some(batch.freeze())
    }
}

/// The pieces, and the offset of the next fetch. Compaction shows as a gap before, between or after them.
pub(super) fn pieces(fetched: &Fetched, bytes_max: usize) -> Result<(Vec<Piece>, Offset), Error> {
    let mut done = Vec::new();
    let mut open: Option<Draft> = None;
    let next = fetched.walk(|header, offset, record| {
        let codec = record.map(|_| header.attributes.codec()).transpose()?;
        let headers: Vec<_> = record.iter().flat_map(|record| record.headers()).collect();
        let ended = open.take_if(|draft| {
            let is_full = record.map_or(draft.count == MARKERS_MAX, |record| {
                draft.builder.uncompressed_bytes()
                    + record_bytes_max(record.key, record.value, &headers)
                    > bytes_max
            });
            is_full || draft.codec != codec || draft.base.plus(draft.count.into()) != offset
        });
        done.extend(ended.map(Draft::finish));
        let draft = open.get_or_insert_with(|| Draft {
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
    done.extend(open.map(Draft::finish));
    Ok((done, next))
}

struct Draft {
    base: Offset,
    count: u32,
    /// None for markers.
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
