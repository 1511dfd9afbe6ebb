//! A pool of buffers for writes to segments.

use corelog_rt::AlignedBuf;

/// Buffers that are kept: one for each run that may be under way.
const SPARE_MAX: usize = 64;
/// Of one of them, and of all together.
const SPARE_BYTES_MAX: usize = 16 << 20;
const SPARES_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct Buffers {
    spare: Vec<AlignedBuf>,
}

impl Buffers {
    pub(crate) fn take(&mut self, bytes: usize) -> AlignedBuf {
        let bytes = bytes.max(1);
        // The last one given back is the likeliest to be in the cache.
        match self.spare.iter().rposition(|b| b.capacity() >= bytes) {
            Some(at) => self.spare.remove(at),
            None => AlignedBuf::uncleared(bytes.next_power_of_two()),
        }
    }

    pub(crate) fn give(&mut self, buf: AlignedBuf) {
        if buf.capacity() > SPARE_BYTES_MAX {
            return;
        }
        self.spare.push(buf);
        let mut bytes: usize = self.spare.iter().map(AlignedBuf::capacity).sum();
        while self.spare.len() > SPARE_MAX || bytes > SPARES_BYTES_MAX {
            bytes -= self.spare.remove(0).capacity();
        }
    }
}
