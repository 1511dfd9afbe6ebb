//! The queue of the frames that wait to be sent on one connection.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use corelog_base::GatheredBytes;

use crate::frame::{FRAME_HEADER_BYTES, frame_header_from_crc};

/// The most bytes in one send, unless a single frame is longer.
const SEND_BYTES_MAX: u64 = 1 << 20;
/// The memory charged per queued frame in addition to its payload. It also bounds the number of
/// empty frames.
pub(crate) const FRAME_OVERHEAD_BYTES: u64 = 128;
/// Frames up to this size are copied into one buffer, because the kernel sends one slice faster
/// than several.
const COPIED_FRAME_BYTES_MAX: u32 = 1024;
/// The size of the buffer for headers and copied frames.
const SCRATCH_BYTES: usize = 16 << 10;
const _: () = assert!(FRAME_HEADER_BYTES + (COPIED_FRAME_BYTES_MAX as usize) < SCRATCH_BYTES);

/// The payload of a frame that waits to be sent.
struct QueuedFrame {
    parts: GatheredBytes,
    /// The total length of `parts`.
    bytes: u32,
}

/// A bounded queue of outgoing frames, which batches them into vectored sends.
pub(crate) struct SendQueue {
    frames: VecDeque<QueuedFrame>,
    /// The memory charged for the queued frames and for the batch being sent.
    used_bytes: u64,
    /// The memory charged for the batch being sent.
    sending_bytes: u64,
    /// The number of frames in the batch being sent.
    sending_frames: u64,
    bytes_max: u64,
    was_used: bool,
    /// The buffer for headers and copied frames. It is reused once they are sent.
    scratch: BytesMut,
}

impl SendQueue {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            frames: VecDeque::new(),
            used_bytes: 0,
            sending_bytes: 0,
            sending_frames: 0,
            bytes_max,
            was_used: false,
            scratch: BytesMut::new(),
        }
    }

    /// Queues a frame of `bytes` bytes, or returns false if the queue is full. An empty queue
    /// accepts a frame of any size.
    #[must_use]
    pub(crate) fn push(&mut self, parts: GatheredBytes, bytes: u32) -> bool {
        let cost = u64::from(bytes) + FRAME_OVERHEAD_BYTES;
        if self.used_bytes > 0 && self.used_bytes + cost > self.bytes_max {
            return false;
        }
        self.used_bytes += cost;
        self.was_used = true;
        self.frames.push_back(QueuedFrame { parts, bytes });
        true
    }

    pub(crate) fn set_bytes_max(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
    }

    /// Returns whether any frame has ever been queued.
    pub(crate) fn was_used(&self) -> bool {
        self.was_used
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Encodes the next frames for one vectored send. Call [`SendQueue::finish_batch`] afterwards.
    pub(crate) fn take_batch(&mut self) -> Vec<Bytes> {
        debug_assert_eq!(self.sending_frames, 0);
        let mut parts = Vec::new();
        while let Some(frame) = self.frames.front() {
            let cost = u64::from(frame.bytes) + FRAME_OVERHEAD_BYTES;
            if self.sending_frames > 0 && self.sending_bytes + cost > SEND_BYTES_MAX {
                break;
            }

            self.sending_bytes += cost;
            self.sending_frames += 1;
            if let Some(frame) = self.frames.pop_front() {
                self.encode_frame(frame, &mut parts);
            }
        }

        self.flush_scratch(&mut parts);
        parts
    }

    /// Appends a frame with its header to the batch. A small payload is copied, and a large one is
    /// shared.
    fn encode_frame(&mut self, frame: QueuedFrame, parts: &mut Vec<Bytes>) {
        let header = frame_header_from_crc(frame.bytes, frame.parts.crc());
        let is_copied = frame.bytes <= COPIED_FRAME_BYTES_MAX;
        let copied = if is_copied { frame.bytes as usize } else { 0 };

        if self.scratch.capacity() - self.scratch.len() < FRAME_HEADER_BYTES + copied {
            self.flush_scratch(parts);
            self.scratch.reserve(SCRATCH_BYTES);
        }
        self.scratch.put_slice(&header);
        if is_copied {
            frame.parts.iter().for_each(|part| self.scratch.put_slice(part));
        } else {
            // The header is in the scratch buffer, and must precede the payload's parts.
            self.flush_scratch(parts);
            parts.extend(frame.parts.into_parts());
        }
    }

    /// Moves the contents of the scratch buffer to `parts`, as one part.
    fn flush_scratch(&mut self, parts: &mut Vec<Bytes>) {
        if !self.scratch.is_empty() {
            parts.push(self.scratch.split().freeze());
        }
    }

    /// Releases the capacity of the last batch, and returns its number of frames.
    pub(crate) fn finish_batch(&mut self) -> u64 {
        self.used_bytes -= std::mem::take(&mut self.sending_bytes);
        std::mem::take(&mut self.sending_frames)
    }

    /// Returns the number of queued frames, including the batch being sent.
    pub(crate) fn frame_count(&self) -> u64 {
        self.sending_frames + self.frames.len() as u64
    }
}

#[cfg(test)]
#[path = "send_queue_test.rs"]
mod tests;
