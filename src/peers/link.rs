//! The outgoing path to one remote core for one traffic class: its queue, and the state of its
//! connection.

use std::collections::BTreeSet;
use std::future::Future;

use corelog_base::{CoreId, GatheredBytes};
use corelog_rt::{Notify, Shared};

use crate::receiver::{DropReason, SendOutcome};
use crate::send_queue::SendQueue;

/// The state of an outgoing link's connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LinkPhase {
    /// No connection is needed.
    Idle,
    Connecting,
    Connected,
    /// An attempt has failed, and the link pauses before the next one.
    BackingOff,
}

/// The mutable state that a link's senders share with its task.
struct LinkState {
    /// The local cores that have sent over this link. Each raises the capacity of the queue.
    senders: BTreeSet<CoreId>,
    phase: LinkPhase,
    /// Whether a send or a reachability probe has requested a connection.
    is_connect_requested: bool,
    /// Whether the last attempt to connect has failed. New frames are then dropped at once.
    has_failed: bool,
    is_closed: bool,
}

/// The send queue and connection state for one remote core and traffic class. Clones share them.
/// Only the link's own task waits on it.
#[derive(Clone)]
pub(crate) struct OutgoingLink {
    state: Shared<LinkState>,
    pub(crate) queue: Shared<SendQueue>,
    /// The capacity of the queue per sending core.
    bytes_per_sender_max: u64,
    /// Wakes the link's task when there is something to send, or a connection is requested.
    pub(crate) wake: Notify,
    /// Interrupts the task's current attempt, connection or pause.
    pub(crate) stop: Notify,
}

impl OutgoingLink {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            state: Shared::new(LinkState {
                senders: BTreeSet::new(),
                phase: LinkPhase::Idle,
                is_connect_requested: false,
                has_failed: false,
                is_closed: false,
            }),
            queue: Shared::new(SendQueue::new(bytes_max)),
            bytes_per_sender_max: bytes_max,
            wake: Notify::new(),
            stop: Notify::new(),
        }
    }

    /// Queues a frame of `bytes` bytes, and requests a connection. Drops the frame if the link is
    /// closed, full, or has failed to connect.
    pub(crate) fn send(&self, from: CoreId, parts: GatheredBytes, bytes: u32) -> SendOutcome {
        let (outcome, should_wake) = self.state.with(|state| {
            state.is_connect_requested = true;
            state.senders.insert(from);
            let bytes_max = self.bytes_per_sender_max * state.senders.len() as u64;
            self.queue.with(|queue| queue.set_bytes_max(bytes_max));

            if state.is_closed {
                (SendOutcome::Dropped(DropReason::Closed), false)
            } else if state.has_failed {
                // Wake an idle task, so that later frames may find a connection.
                let should_wake = state.phase == LinkPhase::Idle;
                (SendOutcome::Dropped(DropReason::Unreachable), should_wake)
            } else if self.queue.with(|queue| queue.push(parts, bytes)) {
                (SendOutcome::Queued, true)
            } else {
                (SendOutcome::Dropped(DropReason::Full), false)
            }
        });

        if should_wake {
            self.wake.notify();
        }
        outcome
    }

    /// Returns the local cores that have sent over this link.
    pub(crate) fn senders(&self) -> BTreeSet<CoreId> {
        self.state.with(|state| state.senders.clone())
    }

    /// Returns whether the last attempt to connect has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.with(|state| state.has_failed)
    }

    /// Returns whether the link neither has a connection nor tries to get one.
    pub(crate) fn is_idle(&self) -> bool {
        self.state.with(|state| state.phase == LinkPhase::Idle)
    }

    /// Requests a connection although there is nothing to send.
    pub(crate) fn request_connection(&self) {
        self.state.with(|state| state.is_connect_requested = true);
        self.wake.notify();
    }

    /// Forgets a failed attempt and ends the back-off, after a sign that the node may be reachable.
    pub(crate) fn clear_failure(&self) {
        let is_backing_off = self.state.with(|state| {
            state.has_failed = false;
            state.phase == LinkPhase::BackingOff
        });
        if is_backing_off {
            self.stop.notify();
        }
    }

    /// Forgets a failure after which no attempt was made. The next frame is then queued for the
    /// attempt that it triggers.
    pub(crate) fn clear_failure_if_idle(&self) {
        self.state.with(|state| state.has_failed &= state.phase != LinkPhase::Idle);
    }

    /// Closes the link permanently, and ends its task.
    pub(crate) fn close(&self) {
        self.state.with(|state| state.is_closed = true);
        self.wake.notify();
        self.stop.notify();
    }

    // Only the link's task calls the following methods.

    /// Waits until a connection is needed. Returns false if the link is closed.
    pub(crate) async fn wait_for_demand(&self) -> bool {
        loop {
            let next = self.state.with(|state| {
                let has_frames = !self.queue.with(|queue| queue.is_empty());
                let is_needed = std::mem::take(&mut state.is_connect_requested) || has_frames;
                state.phase = if is_needed { LinkPhase::Connecting } else { LinkPhase::Idle };
                (is_needed || state.is_closed).then_some(!state.is_closed)
            });

            match next {
                Some(is_open) => return is_open,
                None => self.wake.notified().await,
            }
        }
    }

    /// Records that the connection is established.
    pub(crate) fn on_connected(&self) {
        self.state.with(|state| {
            state.phase = LinkPhase::Connected;
            state.has_failed = false;
        });
    }

    /// Records that the connection has closed, and returns how many frames were lost in mid-send.
    /// Queued frames stay.
    pub(crate) fn on_disconnected(&self) -> u64 {
        self.state.with(|state| state.phase = LinkPhase::Connecting);
        self.queue.with(SendQueue::finish_batch)
    }

    /// Records a failed attempt, drops all queued frames, and returns their number.
    pub(crate) fn on_connect_failed(&self) -> u64 {
        self.state.with(|state| state.has_failed = true);

        let empty = SendQueue::new(self.bytes_per_sender_max);
        let dropped = self.queue.with(|queue| std::mem::replace(queue, empty));
        // The frames are dropped outside the borrow, because the owner of their memory may call
        // back into this link.
        dropped.frame_count()
    }

    /// Waits for `delay`, or until the link is closed or its failure is cleared.
    pub(crate) async fn back_off(&self, delay: impl Future<Output = ()>) {
        self.state.with(|state| state.phase = LinkPhase::BackingOff);
        futures_lite::future::or(self.stop.notified(), delay).await;
        self.state.with(|state| state.phase = LinkPhase::Connecting);
    }
}
