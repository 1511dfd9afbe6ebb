//! Reads request frames from a socket: a prefix with the length, then that many bytes. When a
//! frame's body may be read is up to `request_reader.rs`.
//!
//! A small frame is copied from the read buffer into an allocation of its own size, so that a batch
//! that the log keeps pins no other memory. A larger frame is received in place.

use std::io;

use bytes::BytesMut;
use corelog_rt::Stream;

use super::deadlines::ConnectionDeadlines;
use super::options::{FRAME_HEAD_BYTES, READ_BUFFER_BYTES};
use super::pipeline::RequestPipeline;

/// Describes how a protocol divides its byte stream into frames.
#[derive(Clone, Copy)]
pub(crate) struct Framing {
    /// The number of leading bytes from which a frame's length can be determined.
    pub(crate) prefix_bytes: usize,
    /// Whether the service receives the prefix as part of the frame.
    pub(crate) prefix_mode: PrefixMode,
    /// Takes a prefix and the request size limit. Returns the length of the frame as the service
    /// receives it, or the reason why the prefix is invalid.
    pub(crate) frame_length: fn(&[u8], u32) -> Result<u32, String>,
    /// Extracts the labels for request metrics from a frame.
    pub(crate) labels: super::FrameLabels,
    /// Returns whether a request produces or fetches, from its first [`PEEK_BYTES`]. A connection
    /// may change its core before the first such request. `None` keeps connections on their core.
    pub(crate) is_produce_or_fetch: Option<fn(&[u8]) -> bool>,
}

/// The number of bytes after a length prefix that suffice for [`Framing::is_produce_or_fetch`].
/// Every request has them.
const PEEK_BYTES: usize = 2;

/// Whether a frame's length prefix is passed on to the service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PrefixMode {
    /// The prefix is the start of the frame, and the length includes it.
    Kept,
    /// The prefix is stripped, and the length excludes it.
    Dropped,
}

/// The longest length prefix that a protocol may have.
const PREFIX_BYTES_MAX: usize = 64;
const _: () = assert!(PREFIX_BYTES_MAX + FRAME_HEAD_BYTES < READ_BUFFER_BYTES);

/// The reason why no more frames can be read from a connection.
#[derive(Debug)]
pub(crate) enum FrameReadError {
    /// The client closed the connection between two frames.
    Closed,
    /// The client closed the connection in the middle of a frame.
    Truncated,
    /// The prefix is malformed or announces an unacceptable length, as the text describes.
    InvalidPrefix(String),
    /// The client started a TLS handshake where a request was expected.
    UnexpectedTls,
    /// Receiving from the socket failed.
    Io(io::Error),
}

/// Divides a stream into request frames.
pub(crate) struct FrameReader<S: Stream> {
    stream: S,
    /// Has the connection's deadlines, which learn how much of a frame has arrived.
    pipeline: RequestPipeline,
    /// The received bytes. Those from `position` on are unread.
    buffer: BytesMut,
    /// The index of the first unread byte in the buffer.
    position: usize,
    framing: Framing,
    /// The size of the largest acceptable request.
    request_bytes_max: u32,
}

impl<S: Stream> FrameReader<S> {
    /// Creates a reader that accepts requests of up to `bytes_max`.
    pub(crate) fn new(
        stream: S,
        pipeline: RequestPipeline,
        framing: Framing,
        bytes_max: u32,
    ) -> Self {
        assert!((1..=PREFIX_BYTES_MAX).contains(&framing.prefix_bytes));

        Self {
            stream,
            pipeline,
            buffer: BytesMut::with_capacity(READ_BUFFER_BYTES),
            position: 0,
            framing,
            request_bytes_max: bytes_max,
        }
    }

    /// Continues with the bytes that another core has received and not consumed. Call it before the
    /// first read.
    pub(super) fn restore_unread(&mut self, unread: &[u8]) {
        assert!(self.buffer.is_empty());
        self.buffer.extend_from_slice(unread);
    }

    /// Waits for the first bytes of the next request. If it produces or fetches, returns up to
    /// [`FRAME_HEAD_BYTES`] of it. Consumes nothing.
    pub(super) async fn peek_produce_or_fetch(&mut self) -> Result<Option<&[u8]>, FrameReadError> {
        debug_assert_eq!(self.framing.prefix_mode, PrefixMode::Dropped);
        let length = self.peek_length(self.framing).await? as usize;
        let start = self.framing.prefix_bytes;
        self.buffer_at_least(start + PEEK_BYTES).await?;
        if !self.framing.is_produce_or_fetch.is_some_and(|test| test(&self.unread()[start..])) {
            return Ok(None);
        }

        let end = start + length.min(FRAME_HEAD_BYTES);
        self.buffer_at_least(end).await?;
        Ok(Some(&self.unread()[start..end]))
    }

    /// Returns the framing of the requests that follow the login.
    pub(super) fn framing(&self) -> Framing {
        self.framing
    }

    /// Reads the frame whose length [`Self::read_length`] has returned into a new allocation.
    pub(super) async fn read_body(&mut self, bytes: u32) -> Result<BytesMut, FrameReadError> {
        let bytes = bytes as usize;
        let mut frame = BytesMut::with_capacity(bytes);
        let buffered = self.unread().len().min(bytes);
        frame.extend_from_slice(&self.unread()[..buffered]);
        self.position += buffered;

        if buffered < bytes {
            self.pipeline.with_deadlines(ConnectionDeadlines::expect_rest_of_frame);
            frame = self.receive_rest(frame, bytes).await?;
        }
        self.pipeline.with_deadlines(ConnectionDeadlines::finish_frame);

        Ok(frame)
    }

    /// Returns the bytes that were received but not consumed yet.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.position..]
    }

    /// Reads the next frame's prefix, and returns the validated length.
    pub(super) async fn read_length(&mut self, framing: Framing) -> Result<u32, FrameReadError> {
        let length = self.peek_length(framing).await?;
        if framing.prefix_mode == PrefixMode::Dropped {
            self.position += framing.prefix_bytes;
        }
        Ok(length)
    }

    /// Waits for the next frame's prefix, and returns the validated length without consuming the
    /// prefix.
    async fn peek_length(&mut self, framing: Framing) -> Result<u32, FrameReadError> {
        loop {
            if let Some(prefix) = self.unread().get(..framing.prefix_bytes) {
                let length = (framing.frame_length)(prefix, self.request_bytes_max);
                return length.map_err(|reason| {
                    if corelog_tls::starts_handshake(prefix) {
                        FrameReadError::UnexpectedTls
                    } else {
                        FrameReadError::InvalidPrefix(reason)
                    }
                });
            }
            self.fill_buffer().await?;
        }
    }

    /// Receives until the read buffer has `bytes` of a frame that has begun. They must fit.
    pub(super) async fn buffer_at_least(&mut self, bytes: usize) -> Result<(), FrameReadError> {
        while self.unread().len() < bytes {
            self.pipeline.with_deadlines(ConnectionDeadlines::expect_rest_of_frame);
            self.fill_buffer().await?;
        }
        Ok(())
    }

    /// Receives once into the read buffer. First moves the unread bytes to the front, so that all
    /// the rest is free.
    async fn fill_buffer(&mut self) -> Result<(), FrameReadError> {
        let unread_bytes = self.unread().len();
        self.buffer.copy_within(self.position.., 0);
        self.buffer.truncate(unread_bytes);
        self.position = 0;

        // A part of a frame has arrived, so its deadline starts even if its length is unknown.
        if unread_bytes > 0 {
            self.pipeline.with_deadlines(ConnectionDeadlines::expect_rest_of_frame);
        }

        let buffer = std::mem::take(&mut self.buffer);
        let (received, buffer) = self.stream.recv(buffer).await;
        self.buffer = buffer;

        match received {
            Ok(0) if unread_bytes == 0 => Err(FrameReadError::Closed),
            Ok(0) => Err(FrameReadError::Truncated),
            Ok(count) => {
                self.pipeline.with_deadlines(|deadlines| deadlines.count_received(count));
                Ok(())
            }
            Err(error) => Err(FrameReadError::Io(error)),
        }
    }

    /// Receives directly into `frame` until it holds `bytes`. Surplus bytes move to the read
    /// buffer, which must be empty.
    async fn receive_rest(
        &mut self,
        mut frame: BytesMut,
        bytes: usize,
    ) -> Result<BytesMut, FrameReadError> {
        debug_assert!(self.unread().is_empty());

        while frame.len() < bytes {
            let (received, filled) = self.stream.recv(frame).await;
            frame = filled;
            match received {
                Ok(0) => return Err(FrameReadError::Truncated),
                Ok(count) => {
                    self.pipeline.with_deadlines(|deadlines| deadlines.count_received(count))
                }
                Err(error) => return Err(FrameReadError::Io(error)),
            }
        }

        self.buffer.clear();
        self.buffer.extend_from_slice(&frame[bytes..]);
        self.position = 0;
        frame.truncate(bytes);
        Ok(frame)
    }
}
