//! Reads request frames from a socket: a prefix with the length, then that many bytes.
//!
//! Memory for the whole frame is reserved before its body is read. If the frame fits, that is the
//! connection's private memory. Otherwise it comes from the pool, once no earlier request of the
//! connection waits to start and the quota allows the request.
//!
//! A small frame is copied from the read buffer into an allocation of its own size, so that a batch
//! that the log keeps pins no other memory. A larger frame is received in place.

use std::io;

use bytes::BytesMut;
use corelog_rt::{Credit, Credits, Stream};

use super::options::{
    FRAME_HEAD_BYTES, LOGIN_FRAME_BYTES_MAX, PRIVATE_FRAME_BYTES, READ_BUFFER_BYTES,
};
use super::pipeline::RequestPipeline;
use super::quota_wait::QuotaWait;
use super::service::RequestFrame;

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

/// Limits one connection's frames to the pool's size divided by this, or to one larger frame.
/// Otherwise one producer with a slow partition could hold the whole pool, and no other connection
/// could send a large request.
const POOL_SHARE_DIVISOR: u64 = 4;

/// The longest length prefix that a protocol may have.
const PREFIX_BYTES_MAX: usize = 64;
const _: () = assert!(PREFIX_BYTES_MAX + PEEK_BYTES < READ_BUFFER_BYTES);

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

/// Reads request frames from a stream, and reserves memory for each before it reads the body.
pub(crate) struct FrameReader<S: Stream> {
    stream: S,
    pipeline: RequestPipeline,
    /// The received bytes. Those from `position` on are unread.
    buffer: BytesMut,
    /// The index of the first unread byte in the buffer.
    position: usize,
    /// The connection's private memory budget for small frames.
    private_memory: Credits,
    /// The shared memory budget for frames that don't fit the private one.
    pool: Credits,
    /// The most frame bytes that the connection's running requests may hold: its part of the core's
    /// pool.
    running_bytes_max: u64,
    framing: Framing,
    /// The size of the largest acceptable request.
    request_bytes_max: u32,
}

impl<S: Stream> FrameReader<S> {
    /// Creates a reader that accepts requests of up to `bytes_max`.
    ///
    /// # Panics
    /// If the pool can't hold one frame of `bytes_max`.
    pub(crate) fn new(
        stream: S,
        pipeline: RequestPipeline,
        pool: Credits,
        framing: Framing,
        bytes_max: u32,
    ) -> Self {
        assert!(pool.total() >= u64::from(bytes_max));
        assert!((1..=PREFIX_BYTES_MAX).contains(&framing.prefix_bytes));

        Self {
            stream,
            pipeline,
            buffer: BytesMut::with_capacity(READ_BUFFER_BYTES),
            position: 0,
            private_memory: Credits::new(PRIVATE_FRAME_BYTES),
            running_bytes_max: pool.total() / POOL_SHARE_DIVISOR,
            pool,
            framing,
            request_bytes_max: bytes_max,
        }
    }

    /// Makes all further frames take their memory from this share of the pool.
    pub(super) fn set_pool(&mut self, share: Credits) {
        self.pool = share;
    }

    /// Continues with the bytes that another core has received and not consumed. Call it before the
    /// first read.
    pub(super) fn restore_unread(&mut self, unread: &[u8]) {
        assert!(self.buffer.is_empty());
        self.buffer.extend_from_slice(unread);
    }

    /// Waits for the first bytes of the next request, and returns whether it produces or fetches.
    /// Consumes nothing.
    pub(super) async fn is_produce_or_fetch_next(&mut self) -> Result<bool, FrameReadError> {
        let bytes = self.peek_length(self.framing).await?;
        let start = self.framing.prefix_bytes;
        while self.unread().len() < start + PEEK_BYTES {
            self.pipeline.start_frame_deadline(bytes.into());
            self.fill_buffer().await?;
        }

        let head = &self.unread()[start..];
        Ok(self
            .framing
            .is_produce_or_fetch
            .is_some_and(|test| test(head)))
    }

    /// Reads the next request frame. A frame that doesn't fit the connection's private memory first
    /// waits for earlier requests to start, for its quota, and for pool memory.
    pub(super) async fn read_frame(
        &mut self,
        quota_wait: QuotaWait<'_>,
    ) -> Result<RequestFrame, FrameReadError> {
        let bytes = self.read_length(self.framing).await?;
        if let Some(credit) = self.private_memory.try_take(u64::from(bytes)) {
            return self.read_body(bytes, credit).await;
        }

        // Suspend the frame's deadline, because the following waits are not the client's fault.
        self.pipeline.set_frame_suspended(true);
        self.pipeline.wait_for_empty_queue().await;

        let mut was_throttled = false;
        if quota_wait.service.has_quotas() {
            // Read only enough to find the request's quotas, so that a throttled request holds no
            // pool memory. The deadline runs while those bytes are awaited.
            let head_bytes = FRAME_HEAD_BYTES.min(bytes as usize);
            self.pipeline.set_frame_suspended(false);
            while self.unread().len() < head_bytes {
                self.pipeline.start_frame_deadline(bytes.into());
                self.fill_buffer().await?;
            }
            self.pipeline.set_frame_suspended(true);

            let head = &self.unread()[..head_bytes];
            was_throttled = !quota_wait.remaining(head).is_zero();
            if was_throttled {
                quota_wait.wait(head).await;
            }
        }

        self.pipeline
            .wait_for_running_bytes(self.running_bytes_max.saturating_sub(bytes.into()))
            .await;
        // The largest request plus its prefix may exceed the pool. It then takes the whole pool.
        let credit = self
            .pool
            .take(u64::from(bytes).min(self.pool.total()))
            .await;
        self.pipeline.set_frame_suspended(false);

        let frame = self.read_body(bytes, credit).await?;
        Ok(RequestFrame {
            is_pooled: true,
            was_throttled,
            ..frame
        })
    }

    /// Reads a frame of a client that has not logged in. The frame must be small, and takes no pool
    /// memory.
    pub(crate) async fn read_login_frame(
        &mut self,
        framing: Framing,
    ) -> Result<RequestFrame, FrameReadError> {
        let bytes = self.read_length(framing).await?;
        let Some(credit) = Credits::new(LOGIN_FRAME_BYTES_MAX as u64).try_take(bytes.into()) else {
            return Err(FrameReadError::InvalidPrefix(format!(
                "a request of {bytes} bytes is too large before the login"
            )));
        };

        self.read_body(bytes, credit).await
    }

    /// Reads a frame of `bytes` into a new allocation, for which `credit` was reserved.
    async fn read_body(
        &mut self,
        bytes: u32,
        credit: Credit,
    ) -> Result<RequestFrame, FrameReadError> {
        let bytes = bytes as usize;
        let mut frame = BytesMut::with_capacity(bytes);
        let buffered = self.unread().len().min(bytes);
        frame.extend_from_slice(&self.unread()[..buffered]);
        self.position += buffered;

        if buffered < bytes {
            self.pipeline.start_frame_deadline(bytes as u64);
            frame = self.receive_rest(frame, bytes).await?;
        }
        self.pipeline.clear_frame_deadline();

        Ok(RequestFrame {
            bytes: frame,
            credit,
            is_pooled: false,
            was_throttled: false,
            timing: None,
        })
    }

    /// Returns the bytes that were received but not consumed yet.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.position..]
    }

    /// Reads the next frame's prefix, and returns the validated length.
    async fn read_length(&mut self, framing: Framing) -> Result<u32, FrameReadError> {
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

    /// Receives once into the read buffer. First moves the unread bytes to the front, so that all
    /// the rest is free.
    async fn fill_buffer(&mut self) -> Result<(), FrameReadError> {
        let unread_bytes = self.unread().len();
        self.buffer.copy_within(self.position.., 0);
        self.buffer.truncate(unread_bytes);
        self.position = 0;

        // A part of a frame has arrived, so its deadline starts even if its length is unknown.
        if unread_bytes > 0 {
            self.pipeline.start_frame_deadline(0);
        }

        let buffer = std::mem::take(&mut self.buffer);
        let (received, buffer) = self.stream.recv(buffer).await;
        self.buffer = buffer;

        match received {
            Ok(0) if unread_bytes == 0 => Err(FrameReadError::Closed),
            Ok(0) => Err(FrameReadError::Truncated),
            Ok(_) => Ok(()),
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
                Ok(count) => self.pipeline.record_frame_progress(count as u64),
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
