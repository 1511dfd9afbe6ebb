//! Frames out of a socket: a prefix that tells the length, then that many bytes.
//!
//! A frame's whole length is reserved before its body is read: in the connection's own memory, or
//! in the pool once nothing of the connection waits to be started and its quota lets it start.
//! A small frame is copied out of the
//! connection's chunk into memory of its own size, so that a batch that the log keeps pins
//! nothing else; a larger one is received in place.

use std::io;

use bytes::BytesMut;
use corelog_rt::{Credit, Credits, Stream};

use super::lane::Lane;
use super::options::{CHUNK_BYTES, HEAD_BYTES, LOGIN_FRAME_BYTES_MAX, OWN_FRAME_BYTES};
use super::pause::Pause;
use super::service::Frame;

/// How a protocol's frames are told apart.
#[derive(Clone, Copy)]
pub(crate) struct Framing {
    /// As much of a frame as tells its length.
    pub(crate) prefix_bytes: usize,
    pub(crate) prefix: Prefix,
    /// From a prefix and the largest request, the length of what the service is given, or why there
    /// is no such frame.
    pub(crate) measure: fn(&[u8], u32) -> Result<u32, String>,
    pub(crate) labels: super::Labels,
}

/// What becomes of a frame's prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Prefix {
    /// It is the frame's begin, and the length counts it.
    Kept,
    Dropped,
}

/// A connection's frames take one of so many parts of the pool at most, or else one frame. Otherwise one producer whose
/// partition is slow would hold all of it, and no other connection could send a large request.
const POOL_SHARES: u64 = 4;

/// No protocol has a longer prefix.
const PREFIX_BYTES_MAX: usize = 64;
const _: () = assert!(PREFIX_BYTES_MAX < CHUNK_BYTES);

/// Why no more frames come.
#[derive(Debug)]
pub(crate) enum Ended {
    /// The peer has closed between two frames.
    Closed,
    /// The peer has closed within a frame.
    Truncated,
    /// Not a prefix that a request has.
    Refused(String),
    /// The start of a TLS handshake.
    Tls,
    Io(io::Error),
}

pub(crate) struct Frames<S: Stream> {
    stream: S,
    lane: Lane,
    /// What has arrived; `chunk[position..]` is unread.
    chunk: BytesMut,
    position: usize,
    own: Credits,
    pool: Credits,
    /// The connection's part of the core's pool.
    running_bytes_max: u64,
    framing: Framing,
    bytes_max: u32,
}

impl<S: Stream> Frames<S> {
    /// # Panics
    /// If the pool could not hold one frame of `bytes_max`.
    pub(crate) fn new(
        stream: S,
        lane: Lane,
        pool: Credits,
        framing: Framing,
        bytes_max: u32,
    ) -> Self {
        assert!(pool.total() >= u64::from(bytes_max));
        assert!((1..=PREFIX_BYTES_MAX).contains(&framing.prefix_bytes));
        Self {
            stream,
            lane,
            chunk: BytesMut::with_capacity(CHUNK_BYTES),
            position: 0,
            own: Credits::new(OWN_FRAME_BYTES),
            running_bytes_max: pool.total() / POOL_SHARES,
            pool,
            framing,
            bytes_max,
        }
    }

    /// Further frames take their memory from this share of the pool.
    pub(super) fn confine_to(&mut self, share: Credits) {
        self.pool = share;
    }

    pub(super) async fn next(&mut self, pause: Pause<'_>) -> Result<Frame, Ended> {
        let bytes = self.length(self.framing).await?;
        if let Some(credit) = self.own.try_take(u64::from(bytes)) {
            return self.body(bytes, credit).await;
        }
        // Its deadline is for the peer, who need not wait for others.
        self.lane.pause_frame(true);
        self.lane.nothing_before().await;
        let mut has_paused = false;
        if pause.service.has_quotas() {
            let head_bytes = HEAD_BYTES.min(bytes as usize);
            self.lane.pause_frame(false);
            while self.unread().len() < head_bytes {
                self.lane.frame_begins(bytes.into());
                self.fill_chunk().await?;
            }
            self.lane.pause_frame(true);
            let head = &self.unread()[..head_bytes];
            has_paused = !pause.left(head).is_zero();
            if has_paused {
                pause.over(head).await;
            }
        }
        self.lane
            .running_at_most(self.running_bytes_max.saturating_sub(bytes.into()))
            .await;
        // A prefix on top of the largest request may not fit: then it has all that there is.
        let credit = self
            .pool
            .take(u64::from(bytes).min(self.pool.total()))
            .await;
        self.lane.pause_frame(false);
        let frame = self.body(bytes, credit).await?;
        Ok(Frame {
            is_pooled: true,
            has_paused,
            ..frame
        })
    }

    /// A frame of a client that has not logged in. It takes nothing from the pool.
    pub(crate) async fn next_of_login(&mut self, framing: Framing) -> Result<Frame, Ended> {
        let bytes = self.length(framing).await?;
        let credit = Credits::new(LOGIN_FRAME_BYTES_MAX as u64).try_take(bytes.into());
        let large = || Ended::Refused(format!("a request of {bytes} bytes before the login"));
        self.body(bytes, credit.ok_or_else(large)?).await
    }

    async fn body(&mut self, bytes: u32, credit: Credit) -> Result<Frame, Ended> {
        let bytes = bytes as usize;
        let mut frame = BytesMut::with_capacity(bytes);
        let here = self.unread().len().min(bytes);
        frame.extend_from_slice(&self.unread()[..here]);
        self.position += here;
        if here < bytes {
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

    fn unread(&self) -> &[u8] {
        &self.chunk[self.position..]
    }

    /// Reads the next frame's length, which is within bounds.
    async fn length(&mut self, framing: Framing) -> Result<u32, Ended> {
        loop {
            let prefix_bytes = framing.prefix_bytes;
            if let Some(prefix) = self.unread().get(..prefix_bytes) {
                let length = (framing.measure)(prefix, self.bytes_max);
                let length = length.map_err(|why| {
                    if corelog_tls::starts_handshake(prefix) {
                        Ended::Tls
                    } else {
                        Ended::Refused(why)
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

    /// Receives once. The few unread bytes move to the front first, so the whole rest is free.
    async fn fill_chunk(&mut self) -> Result<(), Ended> {
        let left = self.unread().len();
        self.chunk.copy_within(self.position.., 0);
        self.chunk.truncate(left);
        self.position = 0;
        if left > 0 {
            self.lane.frame_begins(0);
        }
        let chunk = std::mem::take(&mut self.chunk);
        let (received, chunk) = self.stream.recv(chunk).await;
        self.chunk = chunk;
        match received {
            Ok(0) if left == 0 => Err(Ended::Closed),
            Ok(0) => Err(Ended::Truncated),
            Ok(_) => Ok(()),
            Err(error) => Err(Ended::Io(error)),
        }
    }

    /// Receives until `frame` holds `bytes`. What the kernel gave beyond them goes to the chunk,
    /// which is empty here.
    async fn receive(&mut self, mut frame: BytesMut, bytes: usize) -> Result<BytesMut, Ended> {
        debug_assert!(self.unread().is_empty());
        while frame.len() < bytes {
            let (received, back) = self.stream.recv(frame).await;
            frame = back;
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
