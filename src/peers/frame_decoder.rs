//! Splits the bytes that a peer sends into frames.
//!
//! Small frames are slices of the chunk in which they arrived. A frame that is larger than a chunk
//! gets its own buffer, and its remaining bytes are received directly into that.

use bytes::{Buf, Bytes, BytesMut};

use crate::frame::{COUNTER_MARKER, FRAME_HEADER_BYTES, HEARTBEAT_MARKER, frame_header};

/// The most memory allocated for bytes of a frame that have not arrived, because the peer's length
/// field is not trusted. Once more than this has arrived, the buffer doubles.
const PREALLOCATE_BYTES_MAX: usize = 1 << 20;
/// The size of the buffer into which small frames are received.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// The size of the first receive after a large frame. It is small, because the next frame is
/// probably large too, and these bytes must then be copied.
const PEEK_BYTES: usize = 1 << 10;
/// A chunk with less free space is not used further. Many small receives would cost more than the
/// space is worth.
const CHUNK_FREE_BYTES_MIN: usize = CHUNK_BYTES / 8;
const _: () = assert!(
    FRAME_HEADER_BYTES < PEEK_BYTES
        && PEEK_BYTES < CHUNK_BYTES
        && CHUNK_BYTES < PREALLOCATE_BYTES_MAX
);

/// A defect in a received frame, after which the connection is closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InvalidFrame {
    /// The length exceeds the maximum.
    Length,
    /// The CRC32C doesn't match.
    Checksum,
}

/// A decoded frame header, which determines what follows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FrameStart {
    /// A heartbeat, which has no payload.
    Heartbeat,
    /// A heartbeat whose payload is the sender's age counter.
    AgeCounter,
    /// A data frame with a payload of this many bytes.
    Frame(u32),
}

/// The receive buffer of one connection, from which frames are split off.
pub(crate) struct FrameDecoder {
    /// The bytes that were received and not consumed yet.
    buffer: BytesMut,
    frame_bytes_max: u32,
    /// The expected checksum of the current frame.
    checksum: [u8; 4],
    /// Whether the last thing received was a frame that had its own buffer.
    follows_large: bool,
}

impl FrameDecoder {
    pub(crate) fn new(frame_bytes_max: u32) -> Self {
        Self { buffer: BytesMut::new(), frame_bytes_max, checksum: [0; 4], follows_large: false }
    }

    /// Consumes the next frame header. `None` until all of it has arrived.
    pub(crate) fn next_header(&mut self) -> Result<Option<FrameStart>, InvalidFrame> {
        let Some(header) = self.buffer.first_chunk::<FRAME_HEADER_BYTES>() else {
            return Ok(None);
        };

        let [a, b, c, d, checksum @ ..] = *header;
        let length = u32::from_le_bytes([a, b, c, d]);
        self.checksum = checksum;
        self.buffer.advance(FRAME_HEADER_BYTES);

        match length {
            HEARTBEAT_MARKER => Ok(Some(FrameStart::Heartbeat)),
            COUNTER_MARKER => Ok(Some(FrameStart::AgeCounter)),
            _ if length > self.frame_bytes_max => Err(InvalidFrame::Length),
            _ => Ok(Some(FrameStart::Frame(length))),
        }
    }

    /// Consumes the payload of the current frame, and verifies its checksum. `None` until all of it
    /// has arrived.
    pub(crate) fn next_payload(&mut self, length: u32) -> Result<Option<Bytes>, InvalidFrame> {
        if self.buffer.len() < length as usize {
            return Ok(None);
        }

        let frame = self.buffer.split_to(length as usize).freeze();
        if frame.len() > CHUNK_BYTES && self.buffer.is_empty() {
            // Release the large frame's buffer, so that an idle connection doesn't keep it as its
            // chunk.
            self.buffer = BytesMut::new();
            self.follows_large = true;
        }

        if frame_header(&frame).ends_with(&self.checksum) {
            Ok(Some(frame))
        } else {
            Err(InvalidFrame::Checksum)
        }
    }

    /// Takes out the buffer for the next receive. `wanted` is the size of the incomplete header or
    /// payload. Return the buffer with [`FrameDecoder::return_buffer`].
    pub(crate) fn take_buffer(&mut self, wanted: usize) -> BytesMut {
        let mut bytes = std::mem::take(&mut self.buffer);
        let buffered = bytes.len();
        debug_assert!(buffered < wanted);

        if std::mem::take(&mut self.follows_large) {
            return copy_with_capacity(&bytes, PEEK_BYTES);
        }

        if wanted > CHUNK_BYTES {
            let is_dedicated = bytes.capacity() > CHUNK_BYTES;
            if is_dedicated && bytes.capacity() > buffered {
                return bytes;
            }
            // No larger than the frame, so that nothing of the next one lands in its memory.
            return copy_with_capacity(
                &bytes,
                wanted.min(buffered + buffered.max(PREALLOCATE_BYTES_MAX)),
            );
        }

        let fits = bytes.capacity() >= wanted.max(buffered + CHUNK_FREE_BYTES_MIN);
        // The same chunk is reused as soon as no frame refers to it. If that moves no bytes, its
        // start is preferred, because the CPU may still have it in its cache.
        let is_rewound = buffered == 0 && bytes.try_reclaim(CHUNK_BYTES);
        if is_rewound || fits || bytes.try_reclaim(CHUNK_BYTES - buffered) {
            return bytes;
        }
        copy_with_capacity(&bytes, CHUNK_BYTES)
    }

    /// Puts the buffer back after a receive.
    pub(crate) fn return_buffer(&mut self, bytes: BytesMut) {
        self.buffer = bytes;
    }
}

/// Copies `bytes` into a new buffer of this capacity.
fn copy_with_capacity(bytes: &BytesMut, capacity: usize) -> BytesMut {
    let mut copy = BytesMut::with_capacity(capacity);
    copy.extend_from_slice(bytes);
    copy
}

#[cfg(test)]
#[path = "frame_decoder_test.rs"]
mod tests;
