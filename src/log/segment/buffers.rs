//! A pool of buffers for writes to segments.

use corelog_rt::AlignedBuf;

/// The most buffers that the pool keeps: one for each bulk write that may be in flight.
const POOLED_BUFFERS_MAX: usize = 64;
/// The capacity of the largest buffer that the pool keeps.
const POOLED_BUFFER_BYTES_MAX: usize = 16 << 20;
/// The limit on the total capacity of the buffers in the pool.
const POOL_BYTES_MAX: usize = 64 << 20;

/// A pool of aligned buffers for writes to segments.
#[derive(Default)]
pub(crate) struct BufferPool {
    /// The unused buffers, with the most recently returned one last.
    spare: Vec<AlignedBuf>,
}

impl BufferPool {
    /// Returns a buffer with a capacity of at least `bytes`, from the pool if possible. It is not
    /// cleared.
    pub(crate) fn take(&mut self, bytes: usize) -> AlignedBuf {
        let bytes = bytes.max(1);
        // The most recently returned buffer is the likeliest to be in the CPU's cache.
        match self.spare.iter().rposition(|b| b.capacity() >= bytes) {
            Some(index) => self.spare.remove(index),
            None => AlignedBuf::uninitialised(bytes.next_power_of_two()),
        }
    }

    /// Returns a buffer to the pool, and drops the oldest ones if the pool exceeds its limits.
    pub(crate) fn recycle(&mut self, buf: AlignedBuf) {
        if buf.capacity() > POOLED_BUFFER_BYTES_MAX {
            return;
        }

        self.spare.push(buf);
        let mut bytes: usize = self.spare.iter().map(AlignedBuf::capacity).sum();
        while self.spare.len() > POOLED_BUFFERS_MAX || bytes > POOL_BYTES_MAX {
            bytes -= self.spare.remove(0).capacity();
        }
    }
}
