//! Downloads and verifies all batches of a row.

use bytes::Bytes;

use crate::{Bucket, ByteRange, DataBlock, DataFooter, LostRange, ObjectRow, Result};

/// The blocks of one request, which have about 8 MiB.
const BLOCKS_PER_REQUEST: usize = 8;

impl DataFooter {
    /// Returns the blocks that have offsets of `row`, which names this object.
    pub fn blocks_within(&self, row: &ObjectRow) -> &[DataBlock] {
        let blocks = &self.blocks[..self.blocks.partition_point(|block| block.start < row.end)];
        &blocks[blocks.partition_point(|block| block.end <= row.start)..]
    }

    /// Passes the batches of each of [a row's blocks](Self::blocks_within) to `visit`, or else the
    /// block's loss.
    ///
    /// # Errors
    /// If the bucket is unavailable or misconfigured.
    pub async fn read_blocks(
        &self,
        bucket: &dyn Bucket,
        row: &ObjectRow,
        mut visit: impl FnMut(std::result::Result<Bytes, LostRange>),
    ) -> Result<()> {
        for blocks in self.blocks_within(row).chunks(BLOCKS_PER_REQUEST) {
            let position = blocks[0].position;
            let range = ByteRange::Positions(position..blocks[blocks.len() - 1].positions().end);
            let download = match bucket.get(&self.key(), range).await {
                Err(error) if !error.is_object_lost() => return Err(error),
                download => download,
            };

            for block in blocks {
                let batches = download.clone().and_then(|part| {
                    let place = self.verify_block(block, position, &part.bytes)?;
                    Ok(part.bytes.slice(place))
                });
                let offsets = block.start.max(row.start)..block.end.min(row.end);
                visit(batches.map_err(|error| LostRange { offsets, error }));
            }
        }

        Ok(())
    }
}
