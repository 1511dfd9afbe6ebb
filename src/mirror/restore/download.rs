//! Downloads and verifies the objects of a partition, ahead of their appends.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::Offset;
use corelog_record::iter_batches;
use corelog_tier::{
    Bucket, ByteRange, ObjectKind, ObjectRow, PartitionPrefix, Result, read_footer,
};
use tokio::sync::mpsc;

use super::source::SourceBucket;

/// All batches of a range of offsets. The ranges of successive chunks tile, unless some are lost.
pub(super) struct BatchChunk {
    pub(super) offsets: Range<Offset>,
    /// Whole batches. The first and the last one may reach beyond the offsets.
    pub(super) batches: Bytes,
}

/// The chunks of one object, with an error in place of those that could not be read.
pub(super) type ObjectChunks = Vec<Result<BatchChunk>>;

/// Downloads the objects of `rows` in turn, each as soon as `output` has room for it.
pub(super) async fn download_objects(
    bucket: &SourceBucket,
    prefix: PartitionPrefix,
    rows: impl Iterator<Item = &ObjectRow>,
    output: mpsc::Sender<ObjectChunks>,
) {
    for row in rows {
        let Ok(slot) = output.reserve().await else {
            return;
        };
        let chunks = download_object(bucket, prefix, row).await;
        slot.send(chunks.unwrap_or_else(|error| vec![Err(error)]));
    }
}

/// Downloads an object as far as its row is valid, and returns one chunk per block.
async fn download_object(
    bucket: &SourceBucket,
    prefix: PartitionPrefix,
    row: &ObjectRow,
) -> Result<ObjectChunks> {
    let footer = read_footer(bucket, prefix, row.name).await?;
    let blocks = footer.blocks_within(row);
    let mut chunks = Vec::new();
    let mut start = row.start;
    if let Some(last) = blocks.last() {
        let range = ByteRange::Positions(0..last.positions().end);
        let object = bucket.get(&footer.key(), range).await?.bytes;
        for block in blocks {
            let end = block.end.min(row.end);
            chunks.push(footer.verify_block(block, 0, &object).map(|place| {
                let mut batches = object.slice(place);
                batches.truncate(bytes_before(&batches, end));
                BatchChunk {
                    offsets: start..end,
                    batches,
                }
            }));
            start = end;
        }
    }
    // The log had fillers here.
    // A patch's last offsets, however, belong to the first batch of the next object.
    if start < row.end && row.name.kind == ObjectKind::Data {
        chunks.push(Ok(BatchChunk {
            offsets: start..row.end,
            batches: Bytes::new(),
        }));
    }
    Ok(chunks)
}

/// Returns the size of the batches that begin below `offset`.
pub(super) fn bytes_before(batches: &[u8], offset: Offset) -> usize {
    iter_batches(batches)
        .flatten()
        .take_while(|(header, _)| header.base_offset < offset)
        .map(|(_, batch)| batch.len())
        .sum()
}
