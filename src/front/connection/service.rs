//! The boundary between a connection and what its requests mean.

use std::future::{Future, pending, ready};
use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_broker::sample::Timed;
use corelog_rt::Credit;

use super::frames::Framing;
use super::pushes::Pushes;

/// A future of this core.
pub type Task<T> = Pin<Box<dyn Future<Output = T>>>;

/// A frame without its length, and the memory that was reserved for it.
pub(crate) struct Frame {
    pub(crate) bytes: BytesMut,
    pub(crate) credit: Credit,
    /// The memory is not the connection's own. Such a frame has waited for its quota before it was read.
    pub(crate) is_pooled: bool,
    /// It has waited for its quota before it was read, so its peer may have left unnoticed.
    pub(crate) has_paused: bool,
    /// Of a request that was chosen to be timed. Boxed, for few are.
    pub(crate) timed: Option<Box<Timed>>,
}

/// May a request start while earlier ones of its connection run?
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    /// Beside earlier requests that overlap too. Only appends: their order is that of submission.
    Overlaps,
    /// Once all earlier ones have finished.
    Alone,
    /// It has no place in the order: it is done when it is read, by [`Service::aside`].
    Aside,
}

/// A request that has been started.
pub enum Started {
    Done(Reply),
    /// It has its place in the order; the answer follows.
    Later(Task<Reply>),
}

/// What becomes of a request that has no place in the order.
pub(crate) enum Aside {
    /// It has no answer.
    Nothing,
    /// It pushes responses for as long as it runs.
    Stream(Task<()>),
    Reply(Reply),
    /// Its one answer follows. The service bounds how many of these run.
    Later(Task<Reply>),
}

/// What becomes of a request.
pub enum Reply {
    Send(Response),
    /// Nothing is sent: acks=0.
    Silence,
    /// The connection is closed after the earlier responses.
    Close,
}

impl Reply {
    /// The memory goes back once the response is sent; what it does not need goes back now.
    pub fn holding(self, mut credit: Credit) -> Reply {
        match self {
            // A handler that took its memory itself holds it already.
            Reply::Send(mut response) if response.credit.is_none() => {
                credit.shrink_to(response.bytes());
                response.credit = Some(credit);
                Reply::Send(response)
            }
            other => other,
        }
    }
}

pub struct Response {
    /// The whole frame, its length first.
    pub(crate) parts: Vec<Bytes>,
    /// Memory that the parts pin; given back once they are sent.
    pub(crate) credit: Option<Credit>,
    /// The connection is not read for this long after the answer (KIP-219).
    pub(crate) throttle: Duration,
}

impl Response {
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.len() as u64).sum()
    }

    /// Bytes that are the connection's own memory and no pool's.
    pub(crate) fn own_bytes(&self) -> u64 {
        match self.credit {
            Some(_) => 0,
            None => self.bytes(),
        }
    }
}

/// What a connection's requests are given to. One a connection.
pub(crate) trait Service: 'static {
    /// From a frame's first bytes.
    fn order(&self, frame: &[u8]) -> Order;

    /// A request has been read. Earlier ones may still run.
    fn note_read(&self, _frame: &[u8]) {}

    /// False if [`Service::pause`] is zero for any request.
    fn has_quotas(&self) -> bool {
        false
    }

    /// The next request waits for this long, and then asks again. `head` is its frame, or at least
    /// [`HEAD_BYTES`](super::HEAD_BYTES) of it.
    fn pause(&self, _head: &[u8]) -> Duration {
        Duration::ZERO
    }

    /// Whether the client waits for an answer to this request, which [`Order::Overlaps`].
    fn is_answered(&self, _frame: &[u8]) -> bool {
        true
    }

    /// Charges a request that starts to its client's quotas.
    fn charge(&self, _frame: &[u8]) {}

    /// Starts a request. The future may be dropped when the peer has gone, unless the request
    /// [`Order::Overlaps`]: those go on whatever becomes of the peer.
    fn start(&self, frame: Frame) -> Task<Started>;

    /// Does a request of [`Order::Aside`], at once. A protocol without streams has none.
    fn aside(&self, _frame: Frame, _pushes: Pushes) -> Aside {
        Aside::Reply(Reply::Close)
    }

    /// How the next frame is told apart, as long as the client has to log in. Such frames are small, and each is answered
    /// before the next is read. After the first None, nobody asks again.
    fn login_framing(&self) -> Task<Option<Framing>> {
        Box::pin(ready(None))
    }

    /// Ends when the client may not stay. What is finished by then is sent, and the connection is closed.
    fn expelled(&self) -> Task<()> {
        Box::pin(pending())
    }

    /// The connection has ended: gives back what it held elsewhere. May be cut short.
    fn end(&self) -> Task<()> {
        Box::pin(ready(()))
    }
}
