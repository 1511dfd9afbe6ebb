//! A pool of buffers for writes to segments.

use corelog_rt::AlignedBuf;

/// Buffers for segment data that are kept, and how large they are kept.
const SPARE_MAX: usize = 4;

const SPARE_BYTES: usize = 16 << 20;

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
        if buf.capacity() <= SPARE_BYTES {
            self.spare.push(buf);
            if self.spare.len() > SPARE_MAX {
                self.spare.remove(0);
            }
        }
    }
}
