//! What a core is told by its peers, and what it is told about them.

use bytes::Bytes;
use corelog_base::{CoreId, NodeId};
use corelog_rt::Credit;

/// Two ways to each core. Neither ever waits for the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Lane {
    /// Votes, heartbeats, small requests and replies.
    Urgent,
    /// Entries and files. What a receiver holds of them is bounded for each sending node.
    Bulk,
}

/// What one send of a peer was.
pub struct Frame {
    pub from: NodeId,
    /// The core at the other end of the connection. It may carry the frame for another core: see [`crate::Relays`].
    pub core: CoreId,
    pub lane: Lane,
    /// Small frames share memory with their neighbours: copy what is kept for long.
    pub bytes: Bytes,
    pub held: Held,
}

/// A bulk frame's part of the memory that its node may use here. Drop it once the frame's bytes are
/// let go, or are counted by somebody else. While a node's memory is used up, its next bulk frames
/// wait, and its urgent ones do not.
pub struct Held(#[expect(dead_code, reason = "dropping it gives the memory back")] Option<Credit>);

impl Held {
    /// Of a frame that counts against no bound.
    pub(crate) const NOTHING: Self = Self(None);

    pub(crate) fn of(credit: Credit) -> Self {
        Self(Some(credit))
    }
}

/// Whether a node can be reached from this core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// The first connection is up.
    Connected,
    /// The last connection has ended, and this core tries at once to connect again; or there never was
    /// one, and an attempt has failed.
    Lost,
}

/// Who is told what happens, on the core that it happens on. No call may block, and each may
/// send.
pub trait Receiver: 'static {
    /// Frames of one lane of a core arrive in the order in which they were sent, each at most once.
    /// Some may be missing where a connection was lost between them.
    fn receive(&self, frame: Frame);
    fn changed(&self, node: NodeId, reach: Reach);
    /// Some frames that were [`Sent::Queued`] for this node may never arrive, although the node may have
    /// been reachable all the time: one of the connections to it has ended, or could not be made.
    fn lost(&self, node: NodeId);
}

/// What became of a frame.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sent {
    /// It leaves in this turn, or once there is a connection. It is lost if that fails.
    Queued,
    Dropped(Dropped),
}

/// Why a frame was not sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Dropped {
    /// Nobody has told where the node is, or it has no such core.
    Unknown,
    /// There is no connection, and the last attempt has failed a moment ago.
    Unreachable,
    /// So much waits for that core already that this frame does not fit.
    Full,
    /// It is longer than any frame may be.
    TooLong,
    /// [`crate::Peers::close`] was called.
    Closed,
}
