//! The interface between the transport and its user: frames, reachability, and the outcome of a
//! send.

use bytes::Bytes;
use corelog_base::{CoreId, NodeId};
use corelog_rt::Credit;

/// The kind of traffic between two cores. Each kind has its own connection, so neither waits for
/// the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TrafficClass {
    /// Votes, heartbeats, small requests and replies.
    Urgent,
    /// Log entries and files. The receiver's memory for them is bounded per sending node.
    Bulk,
}

/// One message received from a peer.
pub struct ReceivedFrame {
    pub from: NodeId,
    /// The core at the other end of the connection. It may have relayed the frame for another core:
    /// see [`crate::RelayMailboxes`].
    pub core: CoreId,
    pub class: TrafficClass,
    /// The payload. Small frames share a buffer, so copy bytes that are kept for long.
    pub bytes: Bytes,
    pub reservation: FrameReservation,
}

/// A bulk frame's share of the receive budget for its sending node. Drop it once the frame's bytes
/// are freed, or are counted elsewhere. While the budget is used up, that node's bulk frames wait,
/// and its urgent ones don't.
pub struct FrameReservation(
    #[expect(dead_code, reason = "dropping it gives the memory back")] Option<Credit>,
);

impl FrameReservation {
    /// The reservation of a frame that counts against no budget.
    pub(crate) const NONE: Self = Self(None);

    pub(crate) fn new(credit: Credit) -> Self {
        Self(Some(credit))
    }
}

/// Whether a node can be reached from this core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerReachability {
    /// At least one connection is open.
    Connected,
    /// The last connection has closed, and this core redials at once. Or there never was one, and
    /// an attempt has failed.
    Lost,
}

/// Handles the events of one core's transport, on that core. The methods must not block, and may
/// send.
pub trait FrameReceiver: 'static {
    /// Handles one frame. The frames of one core and traffic class arrive in the order sent, each
    /// at most once. Some may be missing after a lost connection. Responses have an order of their
    /// own, which holds while their connection stays open.
    fn receive(&self, frame: ReceivedFrame);
    /// Is called when a node has become reachable or unreachable.
    fn on_reachability_changed(&self, node: NodeId, reachability: PeerReachability);
    /// Is called when frames that were [`SendOutcome::Queued`] for `node` may never arrive, because
    /// one connection has closed or failed. The node may have stayed reachable.
    fn on_frames_lost(&self, node: NodeId);
}

/// The immediate result of sending a frame.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SendOutcome {
    /// The frame is sent in this turn, or once there is a connection. It is lost if that fails.
    Queued,
    /// The frame was discarded.
    Dropped(DropReason),
}

/// The reason why a frame was not sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DropReason {
    /// The node's address is not known, or the node has no such core.
    Unknown,
    /// There is no connection, and the last attempt has failed a moment ago.
    Unreachable,
    /// The send queue for that core is full.
    Full,
    /// The frame exceeds the size limit.
    TooLong,
    /// [`crate::PeerEndpoint::close`] was called.
    Closed,
}
