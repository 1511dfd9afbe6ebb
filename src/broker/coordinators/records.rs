//! A coordinator's records on their way to its partition, and what is read back from there.

use bytes::BytesMut;
use corelog_base::TimestampMs;
use corelog_coordinator::{Marker, Producer, Stored};
use corelog_record::{BatchBuilder, BatchHeader, Codec, EndMarker, ProducerState};

/// A coordinator's records go into batches of about this size.
const BATCH_BYTES: usize = 512 << 10;
/// How large a batch's records may be once they are decompressed.
pub(super) const RECORDS_BYTES_MAX: usize = 4 << 20;

pub(super) fn producer_of(header: &BatchHeader) -> Producer {
    Producer {
        id: header.producer_id,
        epoch: header.producer_epoch,
    }
}

/// What a control batch says of its transaction.
pub(super) fn marker(header: &BatchHeader, batch: &[u8]) -> Option<Marker> {
    let EndMarker { committed, .. } = EndMarker::parse(header, batch).ok()??;
    Some(Marker {
        producer: producer_of(header),
        committed,
    })
}

/// Builds batches of about [`BATCH_BYTES`].
pub(super) fn batches(
    records: &[Stored],
    producer: Option<Producer>,
    now: TimestampMs,
) -> Vec<BytesMut> {
    let mut done = Vec::new();
    let mut open: Option<BatchBuilder> = None;
    for record in records {
        let builder = open.get_or_insert_with(|| builder(producer));
        let key = &record.key[..];
        let value = record.value.as_deref();
        let pushed = builder.push(now, Some(key), value, &[]);
        pushed.expect("a coordinator's records are bounded by the requests that they come from");
        if builder.uncompressed_bytes() >= BATCH_BYTES
            && let Some(full) = open.take()
        {
            done.push(full.finish());
        }
    }
    done.extend(open.map(BatchBuilder::finish));
    done
}

fn builder(producer: Option<Producer>) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Codec::None);
    if let Some(producer) = producer {
        // Without sequences, as Kafka writes them: the coordinator is the only writer here.
        builder.transactional().producer(ProducerState {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: -1,
        });
    }
    builder
}
