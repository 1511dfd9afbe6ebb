//! Receive buffers that are used again once the application has dropped their records.
//!
//! Allocators give large blocks back to the kernel. Each page of a new block then costs a fault, which is more than its
//! records cost.

use std::collections::VecDeque;

use bytes::BytesMut;

/// Allocators keep smaller blocks themselves.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// Of all spare buffers of one connection.
const SPARE_BYTES_MAX: usize = 32 << 20;

/// The oldest first, each with the size of its block.
#[derive(Default)]
pub(crate) struct SpareBuffers(VecDeque<(BytesMut, usize)>);

impl SpareBuffers {
    /// Makes room for `more` bytes in `buffer`.
    pub(crate) fn reserve(&mut self, buffer: &mut BytesMut, more: usize) {
        if buffer.capacity() - buffer.len() >= more {
            return;
        }
        // A frame that is read in many steps grows as a vector does.
        if more < LARGE_BYTES_MIN || buffer.len() > more {
            return buffer.reserve(more);
        }
        let needed = buffer.len() + more;
        let mut all = self.0.iter_mut();
        let free = all.position(|(spare, bytes)| *bytes >= needed && spare.try_reclaim(*bytes));
        let (mut block, bytes) = free.and_then(|at| self.0.remove(at)).unwrap_or_else(|| {
            let bytes = needed.next_multiple_of(LARGE_BYTES_MIN);
            (BytesMut::with_capacity(bytes), bytes)
        });
        self.0.push_back((block.split_off(bytes), bytes));
        while self.0.iter().map(|(_, bytes)| bytes).sum::<usize>() > SPARE_BYTES_MAX {
            self.0.pop_front();
        }
        block.extend_from_slice(buffer);
        *buffer = block;
    }

    /// After a frame of this size. A connection with small frames gives its spare buffers up, one by one.
    pub(crate) fn shrink(&mut self, frame_bytes: usize) {
        if frame_bytes < LARGE_BYTES_MIN {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_used_again_only_after_its_frame_was_dropped() {
        let mut spares = SpareBuffers::default();
        let mut buffer = BytesMut::new();
        let mut frame = |byte: u8| {
            buffer.extend_from_slice(&[byte]);
            spares.reserve(&mut buffer, 100_000);
            buffer.resize(100_001, byte);
            (buffer.split().freeze(), spares.0.len())
        };
        let (first, _) = frame(1);
        let (second, _) = frame(2);
        let place = first.as_ptr();
        drop(first);
        let (third, blocks) = frame(3);
        assert_eq!((third.as_ptr(), blocks), (place, 2));
        assert!(second == vec![2; 100_001] && third == vec![3; 100_001]);
        (0..2).for_each(|_| spares.shrink(48));
        assert!(spares.0.is_empty());
    }
}
