//! The interface between a connection and the protocol that handles its requests.

use std::any::Any;
use std::future::{Future, pending, ready};
use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::CoreId;
use corelog_broker::sample::RequestTiming;
use corelog_rt::Credit;

use super::frame_reader::Framing;
use super::options::DISCONNECT_TIMEOUT;
use super::push_sender::PushSender;

/// A boxed future that stays on its core.
pub type Task<T> = Pin<Box<dyn Future<Output = T>>>;

/// The bytes of one request, and the memory that was reserved for them.
pub(crate) struct RequestFrame {
    /// The request. It includes the length prefix only if the protocol's [`Framing`] keeps that.
    pub(crate) bytes: BytesMut,
    /// The memory reservation for the frame.
    pub(crate) memory: FrameMemory,
    /// Whether the quota delayed reading the frame, so that the client may have disconnected
    /// unnoticed.
    pub(crate) was_throttled: bool,
    /// The timestamps of a request that was chosen for timing.
    pub(crate) timing: Option<RequestTiming>,
}

/// The memory reservation for a request's frame.
pub(crate) struct FrameMemory {
    pub(crate) credit: Credit,
    /// Whether the memory is from the core's pool, and not the connection's own. Such a frame has
    /// passed its quota check before its body was read.
    pub(crate) is_pooled: bool,
}

impl FrameMemory {
    /// Moves the reservation out, for a request that may wait long for records.
    pub(crate) fn take(&mut self, pools: &super::MemoryPools) -> Self {
        let credit = std::mem::replace(&mut self.credit, pools.frames.memory.take_nothing());
        Self { credit, is_pooled: self.is_pooled }
    }
}

/// The rule for when a request may start, relative to the earlier requests of its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RequestOrdering {
    /// The request may start while earlier concurrent requests run. This is only for appends, whose
    /// order is fixed when they are submitted.
    Concurrent,
    /// The request starts once all earlier ones have finished, and later ones wait for it.
    Exclusive,
    /// The request bypasses the queue: [`RequestService::handle_out_of_band`] handles it as soon as
    /// it is read.
    OutOfBand,
}

/// The kind of change that a request makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RequestEffect {
    /// The request only reads.
    None,
    /// A late request could undo what its client has done since on a new connection. For example,
    /// it could delete a topic that was created again, or join the next transaction. So it starts
    /// only for a client that is connected, and ends with the connection.
    Unfenced,
    /// The request may be a consumer's last, such as a commit, so it outlives its connection. A
    /// coordinator refuses a late one, by its epoch or by its connection.
    Fenced,
}

impl RequestEffect {
    /// Returns how long such a request may start or run after its client has disconnected.
    pub(super) fn time_after_disconnect(self) -> Duration {
        match self {
            Self::None | Self::Unfenced => Duration::ZERO,
            Self::Fenced => DISCONNECT_TIMEOUT,
        }
    }
}

/// The result of starting a request. `S` is the [state](RequestService::Submitted) of an append
/// that waits for its outcome.
pub(crate) enum Started<S> {
    /// The request has already finished with this reply.
    Done(Reply),
    /// The request was submitted, which fixes its order. [`RequestService::finish`] has its reply.
    Submitted(S),
    /// The request is not submitted yet, because it or an earlier request waits for checks on other
    /// cores. The future submits it, and returns one of the other variants. The connection polls
    /// the future once all earlier requests are submitted, and starts later requests meanwhile.
    Deferred(Task<Started<S>>),
}

/// The state with which a connection's service continues on another core. Each layer of the service
/// adds one part of its own type. It is empty for a new connection.
#[derive(Default)]
pub(crate) struct ServiceSnapshot(Vec<Box<dyn Any + Send>>);

impl ServiceSnapshot {
    /// Adds the state of one layer.
    pub(crate) fn with(mut self, part: impl Any + Send) -> Self {
        self.0.push(Box::new(part));
        self
    }

    /// Returns the part of this type, if a layer has added one.
    pub(crate) fn get<T: Any>(&self) -> Option<&T> {
        self.0.iter().find_map(|part| part.downcast_ref())
    }
}

/// The result of handling a request that bypasses the connection's queue.
pub(crate) enum OutOfBandReply {
    /// The request has no response.
    NoResponse,
    /// The request has started a task that pushes responses for as long as it runs.
    Stream(Task<()>),
    /// The request has already finished with this reply.
    Done(Reply),
    /// The future produces the request's single reply. The service bounds how many of these run.
    Pending(Task<Reply>),
}

/// The action that a connection takes for a finished request.
pub enum Reply {
    /// Sends this response.
    Send(ResponseFrame),
    /// Sends nothing, as for a Produce with `acks=0`.
    NoResponse,
    /// Closes the connection after the earlier responses.
    Close,
}

impl Reply {
    /// Lets the response [hold](ResponseFrame::hold) a reservation, if there is a response.
    pub(crate) fn holding(mut self, credit: Credit) -> Reply {
        if let Reply::Send(response) = &mut self {
            response.hold(credit);
        }
        self
    }
}

/// An encoded response that is ready to be sent.
pub struct ResponseFrame {
    /// The buffers that make up the whole frame, beginning with its length prefix.
    pub(crate) parts: Vec<Bytes>,
    /// The pool memory reserved for the buffers, which is released once they are sent.
    pub(crate) credit: Option<Credit>,
    /// How long the connection is muted after this response is sent (KIP-219).
    pub(crate) throttle: Duration,
}

impl ResponseFrame {
    /// Attaches a reservation from the pool for responses, to be released once the response is
    /// sent. The part that exceeds the response's size is released now.
    pub(crate) fn hold(&mut self, mut credit: Credit) {
        credit.shrink_to(self.bytes());
        self.credit = Some(credit);
    }

    /// Returns the size of the whole frame.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.len() as u64).sum()
    }

    /// Returns the bytes that no memory pool accounts for.
    pub(crate) fn unpooled_bytes(&self) -> u64 {
        let pooled_bytes = self.credit.as_ref().map_or(0, Credit::amount);
        self.bytes().saturating_sub(pooled_bytes)
    }
}

/// Handles the requests of one connection in a particular protocol.
///
/// The futures of [`RequestService::start`] and [`RequestService::finish`] are a part of the
/// connection's task. So a request allocates none, and a handler that is seldom needed is boxed.
pub(crate) trait RequestService: 'static {
    /// A concurrent request between its submission and its reply.
    type Submitted: 'static
    where
        Self: Sized;

    /// Returns when the request may start relative to earlier ones, judging by its first bytes.
    fn ordering(&self, frame: &[u8]) -> RequestOrdering;

    /// Called when a request has been read. Earlier requests may still be running.
    fn on_request_read(&self, _frame: &[u8]) {}

    /// Returns whether any quota may apply. If not, [`RequestService::throttle_delay`] is zero for
    /// every request.
    fn has_quotas(&self) -> bool {
        false
    }

    /// Returns how long the next request must wait before its quotas are checked again, or zero if
    /// it may start. `head` is its frame, or at least the first
    /// [`FRAME_HEAD_BYTES`](super::FRAME_HEAD_BYTES).
    fn throttle_delay(&self, _head: &[u8]) -> Duration {
        Duration::ZERO
    }

    /// Returns whether the client waits for a response to this request.
    fn expects_response(&self, _frame: &[u8]) -> bool {
        true
    }

    /// Returns what a request with [`RequestOrdering::Exclusive`] can change, which decides how
    /// long it may run after its client has disconnected.
    fn effect(&self, frame: &[u8]) -> RequestEffect;

    /// Charges a starting request to its client's quotas.
    fn charge_quotas(&self, _frame: &[u8]) {}

    /// Starts a request. The future may be dropped, and may then have been executed in part. When
    /// the node ends the connection, a concurrent request has some more seconds, and an exclusive
    /// one has none. When the client disconnects, an exclusive one has the time of its [effect].
    ///
    /// [effect]: RequestService::effect
    ///
    /// While the session [has deferred requests](super::ClientSession::has_deferred_requests), a
    /// concurrent request must not be submitted before it has returned [`Started::Deferred`].
    fn start(&self, frame: RequestFrame) -> impl Future<Output = Started<Self::Submitted>>
    where
        Self: Sized;

    /// Waits for the outcome of a submitted request, and builds its reply. The connection finishes
    /// one request at a time, in the order in which they have started.
    fn finish(&self, submitted: Self::Submitted) -> impl Future<Output = Reply>
    where
        Self: Sized;

    /// Returns the core that owns the first partition of a produce or fetch. `head` is its frame,
    /// or at least the first [`FRAME_HEAD_BYTES`](super::FRAME_HEAD_BYTES).
    fn owner_core(&self, _head: &[u8]) -> Option<CoreId> {
        None
    }

    /// Handles a request with [`RequestOrdering::OutOfBand`] immediately. A protocol without
    /// streams has no such requests.
    fn handle_out_of_band(&self, _frame: RequestFrame, _sender: PushSender) -> OutOfBandReply {
        OutOfBandReply::Done(Reply::Close)
    }

    /// Completes once all out-of-band requests so far have been submitted, so that they take effect
    /// even if their futures are dropped.
    fn out_of_band_submitted(&self) -> Task<()> {
        Box::pin(ready(()))
    }

    /// Returns the framing of the next frame while the client still has to log in. Such frames are
    /// small, and each is answered before the next is read. Not called again after it has returned
    /// `None`.
    fn login_framing(&self) -> Task<Option<Framing>> {
        Box::pin(ready(None))
    }

    /// Completes when the client must be disconnected, such as after a failed login. The finished
    /// responses are sent, and then the connection is closed.
    fn expelled(&self) -> Task<()> {
        Box::pin(pending())
    }

    /// Returns the state with which another core can continue the connection, or `None` if the
    /// connection must stay. No request is in flight. After a move, this service is dropped without
    /// [`RequestService::on_close`].
    fn snapshot(&self) -> Option<ServiceSnapshot> {
        None
    }

    /// Releases the resources that a closed connection still holds elsewhere. The future may be
    /// dropped before it completes.
    fn on_close(&self) -> Task<()> {
        Box::pin(ready(()))
    }
}
