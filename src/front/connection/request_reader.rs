//! Admits a connection's requests: decides when the body of a frame is read, and into whose memory.
//!
//! Memory for the whole frame is reserved before its body is read. If the frame fits, that is the
//! connection's private memory. Otherwise it comes from the pool, once no earlier request of the
//! connection waits to start and the quota allows the request. A frame has all its memory or none,
//! so partial frames can't deadlock.
//!
//! A frame's deadline runs only while the node waits for the client. So every other wait here goes
//! through [`RequestPipeline::wait_for_node`].

use bytes::BytesMut;
use corelog_rt::{Credit, Credits, Runtime, Stream};

use super::deadlines::ConnectionDeadlines;
use super::frame_reader::{FrameReadError, FrameReader, Framing};
use super::options::{
    FRAME_HEAD_BYTES, LOGIN_FRAME_BYTES_MAX, PRIVATE_FRAME_BYTES, READ_BUFFER_BYTES,
};
use super::pipeline::RequestPipeline;
use super::quota_wait::QuotaWait;
use super::service::{FrameMemory, RequestFrame, RequestOrdering};
use super::session::ClientSession;
use super::speed::{ClientSpeed, SpeedGauge};

/// Limits one connection's frames to the pool's size divided by this, or to one larger frame.
/// Otherwise one producer with a slow partition could hold the whole pool, and no other connection
/// could send a large request.
const POOL_SHARE_DIVISOR: u64 = 4;

/// Reads a connection's requests, and reserves memory for each before it reads the body.
pub(super) struct RequestReader<S: Stream> {
    pub(super) frames: FrameReader<S>,
    pipeline: RequestPipeline,
    /// The connection's private memory budget for small frames.
    private_memory: Credits,
    /// Names the pool for frames that don't fit the private memory.
    session: ClientSession,
    /// How fast the client sends large frames.
    speed: SpeedGauge,
    /// The most frame bytes that the connection's running requests may hold: its part of the core's
    /// pool.
    running_bytes_max: u64,
}

impl<S: Stream> RequestReader<S> {
    /// Creates a reader of the requests in `frames`. `pool_bytes` is the size of the core's pool
    /// for frames.
    pub(super) fn new(
        frames: FrameReader<S>,
        pipeline: RequestPipeline,
        session: ClientSession,
        pool_bytes: u64,
    ) -> Self {
        Self {
            frames,
            pipeline,
            private_memory: Credits::new(PRIVATE_FRAME_BYTES),
            session,
            speed: SpeedGauge::default(),
            running_bytes_max: pool_bytes / POOL_SHARE_DIVISOR,
        }
    }

    /// Reads a frame of a client that has not logged in. The frame must be small, and takes no pool
    /// memory.
    pub(super) async fn read_login_frame(
        &mut self,
        framing: Framing,
    ) -> Result<RequestFrame, FrameReadError> {
        let bytes = self.frames.read_length(framing).await?;
        let Some(credit) = Credits::new(LOGIN_FRAME_BYTES_MAX as u64).try_take(bytes.into()) else {
            return Err(FrameReadError::InvalidPrefix(format!(
                "a request of {bytes} bytes is too large before the login"
            )));
        };

        Ok(request_frame(self.frames.read_body(bytes).await?, credit))
    }

    /// Reads the next request frame. A frame that doesn't fit the connection's private memory first
    /// waits for earlier requests to start, for its quota, and for pool memory.
    pub(super) async fn read_frame(
        &mut self,
        quota_wait: QuotaWait<'_>,
    ) -> Result<RequestFrame, FrameReadError> {
        let bytes = self.frames.read_length(self.frames.framing()).await?;
        if let Some(credit) = self.private_memory.try_take(u64::from(bytes)) {
            return Ok(request_frame(self.frames.read_body(bytes).await?, credit));
        }

        self.pipeline.with_deadlines(ConnectionDeadlines::expect_rest_of_frame);
        self.pipeline.wait_for_node(self.pipeline.wait_for_empty_queue()).await;

        let was_throttled =
            quota_wait.service.has_quotas() && self.wait_for_quota(bytes, quota_wait).await?;

        let running_bytes_max = self.running_bytes_max.saturating_sub(bytes.into());
        self.pipeline.wait_for_node(self.pipeline.wait_for_running_bytes(running_bytes_max)).await;
        self.pipeline.wait_for_node(self.pipeline.wait_for_send_capacity()).await;

        let frame = self.read_pooled_body(bytes, quota_wait).await?;
        let memory = FrameMemory { is_pooled: true, ..frame.memory };
        Ok(RequestFrame { memory, was_throttled, ..frame })
    }

    /// Waits until its quotas allow a request of `bytes`, and returns whether it was throttled.
    ///
    /// Reads only enough to find the quotas, so that a throttled request holds no pool memory.
    async fn wait_for_quota(
        &mut self,
        bytes: u32,
        quota_wait: QuotaWait<'_>,
    ) -> Result<bool, FrameReadError> {
        let head_bytes = FRAME_HEAD_BYTES.min(bytes as usize);
        self.frames.buffer_at_least(head_bytes).await?;

        let head = &self.frames.unread()[..head_bytes];
        let is_throttled = !quota_wait.remaining(head).is_zero();
        if is_throttled {
            self.pipeline.wait_for_node(quota_wait.wait(head)).await;
        }
        Ok(is_throttled)
    }

    /// Reserves pool memory for a frame, and reads its body.
    async fn read_pooled_body(
        &mut self,
        bytes: u32,
        QuotaWait { rt, service, .. }: QuotaWait<'_>,
    ) -> Result<RequestFrame, FrameReadError> {
        // An append that has arrived waits only for the broker. Any other request may still wait
        // for its client, such as for the memory of its response.
        let is_append = |frame: &[u8]| service.ordering(frame) == RequestOrdering::Concurrent;
        let buffered = self.frames.unread().get(..bytes as usize);
        let has_arrived = buffered.is_some();
        let admission =
            if buffered.is_some_and(is_append) { None } else { Some(self.admit(bytes, rt).await?) };

        let pool = &self.session.pools().frames;
        let credit = self.pipeline.wait_for_node(pool.take_memory(bytes.into())).await;

        if !has_arrived {
            self.speed.start_transfer(rt.now(), bytes.into());
        }
        self.pipeline.set_arriving_bytes(bytes.into());
        let mut frame = request_frame(self.frames.read_body(bytes).await?, credit);
        self.pipeline.set_arriving_bytes(0);
        self.speed.finish_transfer(|| rt.now());

        if let Some(admission) = admission
            && !is_append(&frame.bytes)
        {
            frame.memory.credit = frame.memory.credit.linked_with(admission);
        }
        Ok(frame)
    }

    /// Counts a frame against a part of the pool, and waits until its client may have one.
    ///
    /// If the part for all clients is full, the frame must first fill the read buffer. So a frame
    /// that is only announced waits for nothing, and a client that has just turned slow is noticed.
    async fn admit(&mut self, bytes: u32, rt: &Runtime) -> Result<Credit, FrameReadError> {
        let pool = &self.session.pools().frames;
        if let Some(admission) = pool.try_admit(ClientSpeed::Slow, bytes.into()) {
            return Ok(admission);
        }

        let started_at = rt.now();
        self.frames.buffer_at_least(READ_BUFFER_BYTES.min(bytes as usize)).await?;

        let speed = self.speed.speed(bytes.into(), || rt.now());
        let speed = speed.after_first_bytes(rt.now().since(started_at));
        let pool = &self.session.pools().frames;
        Ok(self.pipeline.wait_for_node(pool.admit(speed, bytes.into())).await)
    }
}

/// Joins the bytes of a frame with the memory that was reserved for them.
fn request_frame(bytes: BytesMut, credit: Credit) -> RequestFrame {
    let memory = FrameMemory { credit, is_pooled: false };
    RequestFrame { bytes, memory, was_throttled: false, timing: None }
}
