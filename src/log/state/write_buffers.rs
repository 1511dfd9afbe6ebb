//! The buffers for writes to segments. While the block cache may grow, a written buffer becomes one
//! of its blocks, so recent records are cached without a copy. Otherwise a pool reuses it.

use corelog_rt::AlignedBuf;

use super::log_state::LogState;
use crate::segment::block_cache::WrittenBuffer;
use crate::segment::meta::SegmentId;

impl LogState {
    /// Returns a buffer with a capacity of at least `bytes`. It is not cleared.
    pub(crate) fn take_write_buffer(&mut self, bytes: usize) -> AlignedBuf {
        match self.cache.block_buffer(bytes) {
            Some(buf) => buf,
            None => self.buffers.take(bytes),
        }
    }

    /// Takes back the buffer of a write that has succeeded.
    pub(crate) fn finish_write_buffer(&mut self, id: SegmentId, written: WrittenBuffer) {
        if written.buf.is_in_arena() {
            self.cache.blocks.put_written(id, written);
        } else {
            self.buffers.recycle(written.buf);
        }
    }
}
