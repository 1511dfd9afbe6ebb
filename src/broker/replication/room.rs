//! How a task gets room for a piece of a repair: in the window to its node, and at the pace of that window.

use corelog_base::{GroupId, NodeId};
use corelog_log::Urgency;

use super::cx::Driver;
use super::throttle;
use super::window::{Cargo, Flight, PIECE_BYTES_MAX, PIECE_BYTES_MIN, Way};

/// Room for one read. [`Room::leave`] must follow.
#[must_use]
pub(crate) struct Room<'a, D: Driver> {
    core: &'a D,
    way: Way,
    group: GroupId,
    bytes_max: u32,
    yields: bool,
    sent: Option<Flight>,
}

/// Waits for room to read at most `bytes_max` for a node's replica of a partition. Not cancel-safe.
pub(crate) async fn enter<D: Driver>(
    core: &D,
    (group, node): (GroupId, NodeId),
    bytes_max: u32,
) -> Room<'_, D> {
    loop {
        let (way, window, bytes, admitted) = core.replicate(|cx| {
            let may_wait = throttle::may_yield(&cx.view, group, node);
            let way = Way { node, may_wait };
            let window = cx.state.set_window(way, group);
            let bytes = window.map_or(bytes_max, |window| piece_bytes(window).min(bytes_max));
            let admitted = cx.state.windows.enter(way, group, bytes.into());
            (way, window, bytes, admitted)
        });
        // A read is turned away if producers have come to wait for its replica. It takes the other way then.
        if admitted.await.is_some() {
            return Room {
                core,
                way,
                group,
                bytes_max: bytes,
                yields: window.is_some(),
                sent: None,
            };
        }
    }
}

/// Like [`enter`] for a piece of a snapshot's segment. The replica asks for one piece after the other, so its question
/// acknowledges the last one. None if the repair need not yield: the questions alone set the pace then.
pub(crate) async fn enter_for_segment<D: Driver>(
    core: &D,
    (group, node): (GroupId, NodeId),
    bytes_max: u32,
) -> Option<Room<'_, D>> {
    let yields = core.replicate(|cx| {
        let may_wait = throttle::may_yield(&cx.view, group, node);
        let way = Way { node, may_wait };
        cx.state.windows.land_segment(way, group, cx.view.now());
        cx.state.set_window(way, group).is_some()
    });
    if yields {
        Some(enter(core, (group, node), bytes_max).await)
    } else {
        None
    }
}

/// A flush may have to wait for one whole piece. So a small window has small pieces.
fn piece_bytes(window_bytes: u64) -> u32 {
    let bytes = window_bytes.clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
    u32::try_from(bytes - bytes % PIECE_BYTES_MIN).expect("a piece is small")
}

impl<D: Driver> Room<'_, D> {
    pub(crate) fn bytes_max(&self) -> u32 {
        self.bytes_max
    }

    /// Whether the disk's scheduler may pace the read.
    pub(crate) fn urgency(&self) -> Urgency {
        if self.yields {
            Urgency::Background
        } else {
            Urgency::Awaited
        }
    }

    /// Waits until so many bytes may leave. The caller sends them at once then.
    pub(crate) async fn depart(&mut self, cargo: Cargo, bytes: u64) {
        let rt = self.core.rt();
        let way = self.way;
        if self.yields {
            let pause = self
                .core
                .replicate(|cx| cx.state.windows.pace(way, bytes, cx.view.now()));
            if !pause.is_zero() {
                rt.sleep(pause).await;
            }
        }
        self.sent = Some(Flight {
            group: self.group,
            cargo,
            bytes,
            sent: rt.now(),
        });
    }

    /// Gives the room back. What was sent takes its place.
    pub(crate) fn leave(self) {
        let Self { way, sent, .. } = self;
        self.core
            .replicate(|cx| cx.state.windows.leave(way, self.bytes_max.into(), sent));
    }
}
