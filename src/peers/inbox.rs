//! Frames out of the bytes that a peer sends.
//!
//! Small frames are slices of the chunk in which they came. A frame that is larger than a chunk gets
//! memory of its own, and what is missing of it is received there.

use bytes::{Buf, Bytes, BytesMut};

use crate::frame::{BEAT, COUNTER, HEADER_BYTES, header};

/// Memory is taken for at most so many bytes of a frame that have not come, or for as many as have
/// come if that is more: its length is only what the peer says.
const AHEAD_BYTES: usize = 1 << 20;
/// Into which small frames are received.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// What is received behind a large frame. The next one is probably large too, and what has come of it is copied.
const PEEK_BYTES: usize = 1 << 10;
const _: () =
    assert!(HEADER_BYTES < PEEK_BYTES && PEEK_BYTES < CHUNK_BYTES && CHUNK_BYTES < AHEAD_BYTES);

/// What a peer never sends: the connection is of no use any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bad {
    Length,
    Checksum,
}

/// What comes next; its header is taken out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    Beat,
    /// A frame with the sender's counter begins.
    Counter,
    /// A frame begins, with so many bytes.
    Frame(u32),
}

pub(crate) struct Inbox {
    /// What has arrived and was not taken.
    bytes: BytesMut,
    frame_bytes_max: u32,
    /// Of the frame that has begun.
    checksum: [u8; 4],
    /// Nothing was received since a frame that had memory of its own.
    follows_large: bool,
}

impl Inbox {
    pub(crate) fn new(frame_bytes_max: u32) -> Self {
        Self {
            bytes: BytesMut::new(),
            frame_bytes_max,
            checksum: [0; 4],
            follows_large: false,
        }
    }

    /// None until there is a whole header.
    pub(crate) fn next(&mut self) -> Result<Option<Next>, Bad> {
        let Some(header) = self.bytes.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let [a, b, c, d, checksum @ ..] = *header;
        let length = u32::from_le_bytes([a, b, c, d]);
        self.checksum = checksum;
        self.bytes.advance(HEADER_BYTES);
        match length {
            BEAT => Ok(Some(Next::Beat)),
            COUNTER => Ok(Some(Next::Counter)),
            _ if length > self.frame_bytes_max => Err(Bad::Length),
            _ => Ok(Some(Next::Frame(length))),
        }
    }

    /// The frame that has begun; none until all of it has come.
    pub(crate) fn frame(&mut self, length: u32) -> Result<Option<Bytes>, Bad> {
        if self.bytes.len() < length as usize {
            return Ok(None);
        }
        let frame = self.bytes.split_to(length as usize).freeze();
        if frame.len() > CHUNK_BYTES && self.bytes.is_empty() {
            // Its memory was its own: an idle connection must not keep all of it for a chunk.
            self.bytes = BytesMut::new();
            self.follows_large = true;
        }
        if header(&frame).ends_with(&self.checksum) {
            Ok(Some(frame))
        } else {
            Err(Bad::Checksum)
        }
    }

    /// The memory to receive into until `wanted` bytes are there, which are more than there are now:
    /// a whole header, or a whole frame. It comes back by [`Inbox::put`].
    pub(crate) fn take(&mut self, wanted: usize) -> BytesMut {
        let mut bytes = std::mem::take(&mut self.bytes);
        let here = bytes.len();
        debug_assert!(here < wanted);
        if std::mem::take(&mut self.follows_large) {
            return moved(&bytes, PEEK_BYTES);
        }
        if wanted > CHUNK_BYTES {
            let is_own = bytes.capacity() > CHUNK_BYTES;
            if is_own && bytes.capacity() > here {
                return bytes;
            }
            // No larger than the frame, so that nothing of the next one lands in its memory.
            return moved(&bytes, wanted.min(here + here.max(AHEAD_BYTES)));
        }
        // Many small receives into the end of a chunk would cost more than what is left of it.
        let fits = bytes.capacity() >= wanted.max(here + CHUNK_BYTES / 8);
        // The same chunk serves again as soon as nobody holds a frame of it.
        if fits || bytes.try_reclaim(CHUNK_BYTES - here) {
            return bytes;
        }
        moved(&bytes, CHUNK_BYTES)
    }

    pub(crate) fn put(&mut self, bytes: BytesMut) {
        self.bytes = bytes;
    }
}

fn moved(bytes: &BytesMut, capacity: usize) -> BytesMut {
    let mut moved = BytesMut::with_capacity(capacity);
    moved.extend_from_slice(bytes);
    moved
}

#[cfg(test)]
#[path = "inbox_test.rs"]
mod tests;
