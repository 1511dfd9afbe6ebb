//! Reserves space in the send window to a node for one piece of a repair, and paces its sending.

use corelog_base::{GroupId, NodeId};
use corelog_log::Urgency;

use super::cx::Driver;
use super::throttle;
use super::window::{Cargo, Flight, PIECE_BYTES_MAX, PIECE_BYTES_MIN, Way};

/// The space that one read has reserved in the send window to a node. It must be returned with
/// [`Room::leave`].
#[must_use]
pub(crate) struct Room/*>WindowReservation*/<'a, D: Driver> {
    core: &'a D,
    way/*>key*/: Way,
    group: GroupId,
    /// The reserved size, which limits the read.
    bytes_max: u32,
    /// Whether the read and its sending are paced in favour of producers.
    yields/*>yields_to_producers*/: bool,
    /// The piece that was sent, which replaces this reservation in the window.
    sent: Option<Flight>,
}

/// Waits for space in the send window to `node`, to read at most `bytes_max` for its replica of
/// `group`. Not cancel-safe.
pub(crate) async fn enter/*>reserve*/<D: Driver>(
    core: &D,
    group: GroupId,
    node: NodeId,
    bytes_max: u32,
) -> Room<'_, D> {
    loop {
        let (key, window_bytes, bytes, admitted) = core.replicate(|cx| {
            let is_background = throttle::may_yield(&cx.view, group, node);
            let key = Way { node, may_wait: is_background };
            let window_bytes = cx.state.set_window(key, group);
            let bytes = window_bytes.map_or(bytes_max, |window_bytes| piece_bytes(window_bytes).min(bytes_max));
            let admitted = cx.state.windows.enter(key, group, bytes.into());
            (key, window_bytes, bytes, admitted)
        });
        // The read is evicted from the queue if producers have begun to wait for its replica. It
        // then retries in the node's other window.
        if admitted.await.is_some() {
            return Room {
                core,
                way: key,
                group,
                bytes_max: bytes,
                yields: window_bytes.is_some(),
                sent: None,
            };
        }
    }
}

/// Waits for space in the send window for a piece of a snapshot's segment. Returns `None` if the
/// repair need not yield to producers: the replica's requests alone set the pace then.
///
/// The replica requests one piece after the other, so each request acknowledges the previous piece.
pub(crate) async fn enter_for_segment/*>reserve_for_segment*/<D: Driver>(
    core: &D,
    group: GroupId,
    node: NodeId,
    bytes_max: u32,
) -> Option<Room<'_, D>> {
    let yields = core.replicate(|cx| {
        let is_background = throttle::may_yield(&cx.view, group, node);
        let key = Way { node, may_wait: is_background };
        cx.state.windows.land_segment(key, group, cx.view.now());
        cx.state.set_window(key, group).is_some()
    });
    if yields {
        Some(enter(core, group, node, bytes_max).await)
    } else {
        None
    }
}

/// Returns the size of one read for a window of `window_bytes`. A flush may have to wait for one
/// whole piece, so a small window has small pieces.
fn piece_bytes(window_bytes: u64) -> u32 {
    let bytes = window_bytes.clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
    u32::try_from(bytes - bytes % PIECE_BYTES_MIN).expect("the largest piece fits in a u32")
}

impl<D: Driver> Room<'_, D> {
    /// Returns the most bytes that the read may request.
    pub(crate) fn bytes_max(&self) -> u32 {
        self.bytes_max
    }

    /// Returns the read's priority at the disk scheduler: background if the repair yields to
    /// producers.
    pub(crate) fn urgency(&self) -> Urgency {
        if self.yields {
            Urgency::Background
        } else {
            Urgency::Awaited
        }
    }

    /// Waits until the window's pace allows sending `bytes`, and records them as sent. The caller
    /// must then send them at once.
    pub(crate) async fn depart/*>wait_to_send*/(&mut self, payload: Cargo, bytes: u64) {
        let rt = self.core.rt();
        let key = self.way;
        if self.yields {
            let pause = self
                .core
                .replicate(|cx| cx.state.windows.pace(key, bytes, cx.view.now()));
            if !pause.is_zero() {
                rt.sleep(pause).await;
            }
        }
        self.sent = Some(Flight {
            group: self.group,
            cargo: payload,
            bytes,
            sent: rt.now(),
        });
    }

    /// Releases the reservation. The bytes that were sent occupy the window until they are
    /// acknowledged.
    pub(crate) fn leave/*>release*/(self) {
        let Self { way: key, sent, .. } = self;
        self.core
            .replicate(|cx| cx.state.windows.leave(key, self.bytes_max.into(), sent));
    }
}
