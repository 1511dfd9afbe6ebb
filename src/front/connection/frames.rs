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

use super::lane::Lane;
use super::options::{CHUNK_BYTES, HEAD_BYTES, LOGIN_FRAME_BYTES_MAX, OWN_FRAME_BYTES};
use super::pause::Pause;
use super::service::Frame;

/// Describes how a protocol divides its byte stream into frames.
#[derive(Clone, Copy)]
pub(crate) struct Framing {
    /// The number of leading bytes from which a frame's length can be determined.
    pub(crate) prefix_bytes: usize,
    /// Whether the service receives the prefix as part of the frame.
    pub(crate) prefix/*>prefix_mode*/: Prefix,
    /// Takes a prefix and the request size limit. Returns the length of the frame as the service
    /// receives it, or the reason why the prefix is invalid.
    pub(crate) measure/*>frame_length*/: fn(&[u8], u32) -> Result<u32, String>,
    /// Extracts the labels for request metrics from a frame.
    pub(crate) labels: super::Labels,
}

/// Whether a frame's length prefix is passed on to the service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Prefix/*>PrefixMode*/ {
    /// The prefix is the start of the frame, and the length includes it.
    Kept,
    /// The prefix is stripped, and the length excludes it.
    Dropped,
}

/// Limits one connection's frames to the pool's size divided by this, or to one larger frame.
/// Otherwise one producer with a slow partition could hold the whole pool, and no other connection
/// could send a large request.
const POOL_SHARES/*>POOL_SHARE_DIVISOR*/: u64 = 4;

/// The longest length prefix that a protocol may have.
const PREFIX_BYTES_MAX: usize = 64;
const _: () = assert!(PREFIX_BYTES_MAX < CHUNK_BYTES);

/// The reason why no more frames can be read from a connection.
#[derive(Debug)]
pub(crate) enum Ended/*>FrameReadError*/ {
    /// The client closed the connection between two frames.
    Closed,
    /// The client closed the connection in the middle of a frame.
    Truncated,
    /// The prefix is malformed or announces an unacceptable length, as the text describes.
    Refused/*>InvalidPrefix*/(String),
    /// The client started a TLS handshake where a request was expected.
    Tls/*>UnexpectedTls*/,
    /// Receiving from the socket failed.
    Io(io::Error),
}

/// Reads request frames from a stream, and reserves memory for each before it reads the body.
pub(crate) struct Frames/*>FrameReader*/<S: Stream> {
    stream: S,
    lane/*>pipeline*/: Lane,
    /// The received bytes. Those from `position` on are unread.
    chunk/*>buffer*/: BytesMut,
    /// The index of the first unread byte in the buffer.
    position: usize,
    /// The connection's private memory budget for small frames.
    own/*>private_memory*/: Credits,
    /// The shared memory budget for frames that don't fit the private one.
    pool: Credits,
    /// The most frame bytes that the connection's running requests may hold: its part of the core's
    /// pool.
    running_bytes_max: u64,
    framing: Framing,
    /// The size of the largest acceptable request.
    bytes_max/*>request_bytes_max*/: u32,
}

impl<S: Stream> Frames<S> {
    /// Creates a reader that accepts requests of up to `bytes_max`.
    ///
    /// # Panics
    /// If the pool can't hold one frame of `bytes_max`.
    pub(crate) fn new(
        stream: S,
        pipeline: Lane,
        pool: Credits,
        framing: Framing,
        bytes_max: u32,
    ) -> Self {
        assert!(pool.total() >= u64::from(bytes_max));
        assert!((1..=PREFIX_BYTES_MAX).contains(&framing.prefix_bytes));
        Self {
            stream,
            lane: pipeline,
            chunk: BytesMut::with_capacity(CHUNK_BYTES),
            position: 0,
            own: Credits::new(OWN_FRAME_BYTES),
            running_bytes_max: pool.total() / POOL_SHARES,
            pool,
            framing,
            bytes_max,
        }
    }

    /// Makes all further frames take their memory from this share of the pool.
    pub(super) fn confine_to/*>set_pool*/(&mut self, share: Credits) {
        self.pool = share;
    }

    /// Reads the next request frame. A frame that doesn't fit the connection's private memory first
    /// waits for earlier requests to start, for its quota, and for pool memory.
    pub(super) async fn next/*>read_frame*/(&mut self, quota_wait: Pause<'_>) -> Result<Frame, Ended> {
        let bytes = self.length(self.framing).await?;
        if let Some(credit) = self.own.try_take(u64::from(bytes)) {
            return self.body(bytes, credit).await;
        }
        // Suspend the frame's deadline, because the following waits are not the client's fault.
        self.lane.pause_frame(true);
        self.lane.nothing_before().await;
        let mut was_throttled = false;
        if quota_wait.service.has_quotas() {
            // Read only enough to find the request's quotas, so that a throttled request holds no
            // pool memory. The deadline runs while those bytes are awaited.
            let head_bytes = HEAD_BYTES.min(bytes as usize);
            self.lane.pause_frame(false);
            while self.unread().len() < head_bytes {
                self.lane.frame_begins(bytes.into());
                self.fill_chunk().await?;
            }
            self.lane.pause_frame(true);
            let head = &self.unread()[..head_bytes];
            was_throttled = !quota_wait.left(head).is_zero();
            if was_throttled {
                quota_wait.over(head).await;
            }
        }
        self.lane
            .running_at_most(self.running_bytes_max.saturating_sub(bytes.into()))
            .await;
        // The largest request plus its prefix may exceed the pool. It then takes the whole pool.
        let credit = self
            .pool
            .take(u64::from(bytes).min(self.pool.total()))
            .await;
        self.lane.pause_frame(false);
        let frame = self.body(bytes, credit).await?;
        Ok(Frame {
            is_pooled: true,
            has_paused: was_throttled,
            ..frame
        })
    }

    /// Reads a frame of a client that has not logged in. The frame must be small, and takes no pool
    /// memory.
    pub(crate) async fn next_of_login/*>read_login_frame*/(&mut self, framing: Framing) -> Result<Frame, Ended> {
        let bytes = self.length(framing).await?;
        let credit = Credits::new(LOGIN_FRAME_BYTES_MAX as u64).try_take(bytes.into());
        let too_large = || Ended::Refused(format!("a request of {bytes} bytes is too large before the login"));
        self.body(bytes, credit.ok_or_else(too_large)?).await
    }

    /// Reads a frame of `bytes` into a new allocation, for which `credit` was reserved.
    async fn body/*>read_body*/(&mut self, bytes: u32, credit: Credit) -> Result<Frame, Ended> {
        let bytes = bytes as usize;
        let mut frame = BytesMut::with_capacity(bytes);
        let buffered = self.unread().len().min(bytes);
        frame.extend_from_slice(&self.unread()[..buffered]);
        self.position += buffered;
        if buffered < bytes {
            self.lane.frame_begins(bytes as u64);
            frame = self.receive(frame, bytes).await?;
        }
        self.lane.frame_ends();
        Ok(Frame {
            bytes: frame,
            credit,
            is_pooled: false,
            has_paused: false,
            timed: None,
        })
    }

    /// Returns the bytes that were received but not consumed yet.
    fn unread(&self) -> &[u8] {
        &self.chunk[self.position..]
    }

    /// Reads the next frame's prefix, and returns the validated length.
    async fn length/*>read_length*/(&mut self, framing: Framing) -> Result<u32, Ended> {
        loop {
            let prefix_bytes = framing.prefix_bytes;
            if let Some(prefix) = self.unread().get(..prefix_bytes) {
                let length = (framing.measure)(prefix, self.bytes_max);
                let length = length.map_err(|reason| {
                    if corelog_tls::starts_handshake(prefix) {
                        Ended::Tls
                    } else {
                        Ended::Refused(reason)
                    }
                })?;
                if framing.prefix == Prefix::Dropped {
                    self.position += prefix_bytes;
                }
                return Ok(length);
            }
            self.fill_chunk().await?;
        }
    }

    /// Receives once into the read buffer. First moves the unread bytes to the front, so that all
    /// the rest is free.
    async fn fill_chunk/*>fill_buffer*/(&mut self) -> Result<(), Ended> {
        let unread_bytes = self.unread().len();
        self.chunk.copy_within(self.position.., 0);
        self.chunk.truncate(unread_bytes);
        self.position = 0;
        // A part of a frame has arrived, so its deadline starts even if its length is unknown.
        if unread_bytes > 0 {
            self.lane.frame_begins(0);
        }
        let buffer = std::mem::take(&mut self.chunk);
        let (received, buffer) = self.stream.recv(buffer).await;
        self.chunk = buffer;
        match received {
            Ok(0) if unread_bytes == 0 => Err(Ended::Closed),
            Ok(0) => Err(Ended::Truncated),
            Ok(_) => Ok(()),
            Err(error) => Err(Ended::Io(error)),
        }
    }

    /// Receives directly into `frame` until it holds `bytes`. Surplus bytes move to the read
    /// buffer, which must be empty.
    async fn receive/*>receive_rest*/(&mut self, mut frame: BytesMut, bytes: usize) -> Result<BytesMut, Ended> {
        debug_assert!(self.unread().is_empty());
        while frame.len() < bytes {
            let (received, filled) = self.stream.recv(frame).await;
            frame = filled;
            match received {
                Ok(0) => return Err(Ended::Truncated),
                Ok(count) => self.lane.frame_goes_on(count as u64),
                Err(error) => return Err(Ended::Io(error)),
            }
        }
        self.chunk.clear();
        self.chunk.extend_from_slice(&frame[bytes..]);
        self.position = 0;
        frame.truncate(bytes);
        Ok(frame)
    }
}
