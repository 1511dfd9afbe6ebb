//! The encodings of the frames that carry Raft messages. The crate `consensus` defines a message.
//!
//! | frame | body |
//! |---|---|
//! | [`Frame::Raft`] | one message |
//! | [`Frame::RaftBundle`] | up to 256 messages, each after its length as a little-endian `u32` |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use corelog_base::GatheredBytes;
use corelog_consensus::PeerMessage;

use super::traits::{NotificationCodec, wrong_codec};
use crate::remote::frame::{Frame, FrameError};
use crate::remote::header::{HEADER_BYTES, RawHeader};

/// The most messages in one bundle. As heartbeats they take about 32 KiB, which is half of the
/// buffer into which a peer receives.
pub(crate) const BUNDLED_MESSAGES_MAX: usize = 256;
/// The size of the length before each message of a bundle.
const LENGTH_BYTES: usize = size_of::<u32>();
/// The size of the buffer that consecutive frames share. It is small, because one frame in a slow
/// connection's queue keeps all of it.
const SHARED_BUFFER_BYTES: usize = 4 << 10;

/// Encodes the frames of Raft messages in a buffer, which it reuses once they are sent.
#[derive(Default)]
pub(crate) struct RaftFrameEncoder {
    buffer: BytesMut,
}

impl RaftFrameEncoder {
    /// Encodes a [`Frame::Raft`] with this header.
    pub(in crate::remote) fn encode_single(
        &mut self,
        header: RawHeader,
        message: &PeerMessage,
    ) -> GatheredBytes {
        let mut frame = GatheredBytes::default();
        self.begin_frame(header, message.copied_bytes());
        message.encode_to(&mut self.buffer, &mut frame);
        self.finish_frame(frame)
    }

    /// Encodes a [`Frame::RaftBundle`] with this header. The messages must have no entries.
    pub(in crate::remote) fn encode_bundle<'a>(
        &mut self,
        header: RawHeader,
        messages: impl Iterator<Item = &'a PeerMessage> + Clone,
    ) -> GatheredBytes {
        let mut frame = GatheredBytes::default();
        let sizes = messages.clone().map(|message| LENGTH_BYTES + message.copied_bytes());
        self.begin_frame(header, sizes.sum());

        for message in messages {
            assert!(!message.is_append_or_snapshot(), "only small messages are bundled");
            let length = u32::try_from(message.copied_bytes()).expect("the message is small");
            self.buffer.put_u32_le(length);
            message.encode_to(&mut self.buffer, &mut frame);
        }
        self.finish_frame(frame)
    }

    /// Makes space for a frame that copies `body_bytes`, and writes its header.
    fn begin_frame(&mut self, header: RawHeader, body_bytes: usize) {
        let bytes = HEADER_BYTES + body_bytes;
        let has_space = self.buffer.try_reclaim(SHARED_BUFFER_BYTES.max(bytes))
            || self.buffer.capacity() >= bytes;
        if !has_space {
            self.buffer = BytesMut::with_capacity(SHARED_BUFFER_BYTES.max(bytes));
        }
        self.buffer.put_slice(&header.to_bytes());
    }

    /// Moves the rest of the buffer to the frame. A buffer that was enlarged for it is not reused.
    fn finish_frame(&mut self, mut frame: GatheredBytes) -> GatheredBytes {
        frame.push_buffer(&mut self.buffer);
        if self.buffer.capacity() == 0 {
            self.buffer = BytesMut::new();
        }
        frame
    }
}

/// The codec of [`Frame::Raft`].
pub(in crate::remote) struct RaftCodec;

impl NotificationCodec for RaftCodec {
    fn encode_notification(header: RawHeader, frame: &Frame) -> GatheredBytes {
        let Frame::Raft(message) = frame else { wrong_codec() };
        RaftFrameEncoder::default().encode_single(header, message)
    }

    fn decode_notification(body: Bytes) -> Result<Frame, FrameError> {
        PeerMessage::decode(body).map(Frame::Raft).map_err(|_| FrameError)
    }
}

/// The codec of [`Frame::RaftBundle`].
pub(in crate::remote) struct RaftBundleCodec;

impl NotificationCodec for RaftBundleCodec {
    fn encode_notification(header: RawHeader, frame: &Frame) -> GatheredBytes {
        let Frame::RaftBundle(messages) = frame else { wrong_codec() };
        RaftFrameEncoder::default().encode_bundle(header, messages.iter())
    }

    fn decode_notification(mut body: Bytes) -> Result<Frame, FrameError> {
        let mut messages = Vec::new();
        while !body.is_empty() {
            let length = body.try_get_u32_le().map_err(|_| FrameError)?;
            let length = usize::try_from(length).map_err(|_| FrameError)?;
            if length > body.len() || messages.len() == BUNDLED_MESSAGES_MAX {
                return Err(FrameError);
            }

            let message = PeerMessage::decode(body.split_to(length)).map_err(|_| FrameError)?;
            if message.is_append_or_snapshot() {
                return Err(FrameError);
            }
            messages.push(message);
        }
        Ok(Frame::RaftBundle(messages))
    }
}
