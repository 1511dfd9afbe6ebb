//! The header of a frame between brokers. Numbers are little-endian.
//!
//! | bytes | request | response | notification |
//! |---|---|---|---|
//! | 1 | version: 1 | the same | the same |
//! | 1 | kind: see `calls.rs` | the same | the same |
//! | 6 | the sender's core (2 bytes), then zeros | the sender's steady clock, or 0 | 0 |
//! | 8 | the sender's slot | the request's slot | 0 |
//!
//! The body fills the rest of the frame.

use bytes::{Buf, BufMut, Bytes};
use corelog_base::{CoreId, GatheredBytes, TimestampMs};

use super::frame::{Frame, FrameError, PeerRequest, PeerResponse};

/// The size of the header of every frame between brokers.
pub(super) const HEADER_BYTES: usize = 16;
/// The protocol version in the first byte of every frame.
const VERSION: u8 = 1;
/// The size of the header field whose meaning depends on the frame's kind.
const EXTENSION_BYTES: usize = 6;
/// The latest time that fits into the header, in milliseconds since 1970.
const CLOCK_MS_MAX: i64 = (1 << (8 * EXTENSION_BYTES)) - 1;

/// The header of a request to another broker.
#[derive(Clone, Copy)]
pub(super) struct RequestHeader {
    kind: u8,
    /// The sender's core that waits for the response.
    pub(super) reply_core: CoreId,
    /// The request's id among the pending requests of `reply_core`.
    slot: u64,
}

/// The header of a response to another broker.
#[derive(Clone, Copy)]
pub(super) struct ResponseHeader {
    kind: u8,
    /// The sender's steady clock. Only a response about the controller quorum carries it.
    pub(super) steady_clock: Option<TimestampMs>,
    /// The slot of the request that this frame responds to.
    slot: u64,
}

/// The header of any frame, as it is on the wire.
#[derive(Clone, Copy)]
pub(super) struct RawHeader {
    kind: u8,
    /// Bytes that only [`RequestHeader`] and [`ResponseHeader`] interpret.
    extension: [u8; EXTENSION_BYTES],
    slot: u64,
}

impl RequestHeader {
    pub(super) fn new(kind: u8, reply_core: CoreId, slot: u64) -> Self {
        Self { kind, reply_core, slot }
    }

    /// Encodes a frame of this header and the parts of `body`.
    pub(super) fn encode_with(self, body: impl IntoIterator<Item = Bytes>) -> GatheredBytes {
        let [low, high] = self.reply_core.0.to_le_bytes();
        let header =
            RawHeader { kind: self.kind, extension: [low, high, 0, 0, 0, 0], slot: self.slot };
        header.encode_with(body)
    }

    /// Combines this header with the request that was decoded from the body.
    pub(super) fn into_frame(self, request: PeerRequest) -> Frame {
        Frame::Request { reply_core: self.reply_core, slot: self.slot, request }
    }
}

impl From<RawHeader> for RequestHeader {
    fn from(header: RawHeader) -> Self {
        let reply_core = CoreId(header.extension.as_slice().get_u16_le());
        Self::new(header.kind, reply_core, header.slot)
    }
}

impl ResponseHeader {
    /// Returns a header without a clock.
    pub(super) fn new(kind: u8, slot: u64) -> Self {
        Self { kind, steady_clock: None, slot }
    }

    /// Encodes a frame of this header and the parts of `body`.
    pub(super) fn encode_with(self, body: impl IntoIterator<Item = Bytes>) -> GatheredBytes {
        // Zero means that there is no clock, so the earliest time is 1.
        let clock_ms = self.steady_clock.map_or(0, |clock| clock.0.clamp(1, CLOCK_MS_MAX));
        let [extension @ .., _, _] = clock_ms.to_le_bytes();

        let header = RawHeader { kind: self.kind, extension, slot: self.slot };
        header.encode_with(body)
    }

    /// Combines this header with the response that was decoded from the body.
    pub(super) fn into_frame(self, response: PeerResponse) -> Frame {
        Frame::Response { slot: self.slot, response }
    }
}

impl From<RawHeader> for ResponseHeader {
    fn from(header: RawHeader) -> Self {
        let steady_clock = match header.extension.as_slice().get_uint_le(EXTENSION_BYTES) {
            0 => None,
            clock_ms => Some(TimestampMs(clock_ms.cast_signed())),
        };

        Self { kind: header.kind, steady_clock, slot: header.slot }
    }
}

impl RawHeader {
    /// Returns the header of a frame that gets no response.
    pub(super) fn notification(kind: u8) -> Self {
        Self { kind, extension: [0; EXTENSION_BYTES], slot: 0 }
    }

    /// Removes the header from the front of `frame`, which leaves the body.
    ///
    /// # Errors
    /// If the frame is too short, or has an unknown version.
    pub(super) fn take_from(frame: &mut Bytes) -> Result<Self, FrameError> {
        let Some(&[VERSION, kind, ref rest @ ..]) = frame.first_chunk::<HEADER_BYTES>() else {
            return Err(FrameError);
        };
        let (&extension, mut rest) = rest.split_first_chunk().ok_or(FrameError)?;
        let slot = rest.get_u64_le();

        frame.advance(HEADER_BYTES);
        Ok(Self { kind, extension, slot })
    }

    /// Returns the frame's type, which selects its codec in the table of calls.
    pub(super) fn kind(self) -> u8 {
        self.kind
    }

    /// Encodes the header alone, without a body.
    pub(super) fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut rest = bytes.as_mut_slice();
        rest.put_u8(VERSION);
        rest.put_u8(self.kind);
        rest.put_slice(&self.extension);
        rest.put_u64_le(self.slot);
        bytes
    }

    /// Encodes a frame of this header and the parts of `body`.
    pub(super) fn encode_with(self, body: impl IntoIterator<Item = Bytes>) -> GatheredBytes {
        let mut frame = GatheredBytes::default();
        frame.push(Bytes::copy_from_slice(&self.to_bytes()));
        for part in body {
            frame.push(part);
        }
        frame
    }
}
