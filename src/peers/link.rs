//! The outgoing path to one remote core for one traffic class: its queue, and the state of its
//! connection.

use std::collections::BTreeSet;
use std::future::Future;

use bytes::Bytes;
use corelog_base::{CoreId, Gathered};
use corelog_rt::{Notify, Shared};

use crate::outbox::Outbox;
use crate::receiver::{Dropped, Sent};

/// The state of an outgoing link's connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase/*>LinkPhase*/ {
    /// No connection is needed.
    Idle,
    Connecting,
    Up/*>Connected*/,
    /// An attempt has failed, and the link pauses before the next one.
    Resting/*>BackingOff*/,
}

/// The mutable state that a link's senders share with its task.
struct State/*>LinkState*/ {
    outbox/*>queue*/: Outbox,
    /// The local cores that have sent over this link. Each raises the capacity of the queue.
    senders: BTreeSet<CoreId>,
    phase: Phase,
    /// Whether a send or a reachability probe has requested a connection.
    wanted/*>is_connect_requested*/: bool,
    /// Whether the last attempt to connect has failed. New frames are then dropped at once.
    failed/*>has_failed*/: bool,
    closed/*>is_closed*/: bool,
}

/// The send queue and connection state for one remote core and traffic class. Clones share them.
/// Only the link's own task waits on it.
#[derive(Clone)]
pub(crate) struct Link/*>OutgoingLink*/ {
    state: Shared<State>,
    /// The capacity of the queue per sending core.
    bytes_max/*>bytes_per_sender_max*/: u64,
    /// Wakes the link's task when there is something to send, or a connection is requested.
    pub(crate) wake: Notify,
    /// Interrupts the task's current attempt, connection or pause.
    pub(crate) stop: Notify,
}

impl Link {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            state: Shared::new(State {
                outbox: Outbox::new(bytes_max),
                senders: BTreeSet::new(),
                phase: Phase::Idle,
                wanted: false,
                failed: false,
                closed: false,
            }),
            bytes_max,
            wake: Notify::new(),
            stop: Notify::new(),
        }
    }

    /// Queues a frame of `bytes` bytes, and requests a connection. Drops the frame if the link is
    /// closed, full, or has failed to connect.
    pub(crate) fn send(&self, from: CoreId, parts: Gathered, bytes: u32) -> Sent {
        let (outcome, should_wake) = self.state.with(|state| {
            state.wanted = true;
            state.senders.insert(from);
            let senders = state.senders.len() as u64;
            state.outbox.set_bytes_max(self.bytes_max * senders);
            if state.closed {
                (Sent::Dropped(Dropped::Closed), false)
            } else if state.failed {
                // Wake an idle task, so that later frames may find a connection.
                let should_wake = state.phase == Phase::Idle;
                (Sent::Dropped(Dropped::Unreachable), should_wake)
            } else if state.outbox.push(parts, bytes) {
                (Sent::Queued, true)
            } else {
                (Sent::Dropped(Dropped::Full), false)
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
    pub(crate) fn fails/*>has_failed*/(&self) -> bool {
        self.state.with(|state| state.failed)
    }

    /// Requests a connection although there is nothing to send.
    pub(crate) fn want/*>request_connection*/(&self) {
        self.state.with(|state| state.wanted = true);
        self.wake.notify();
    }

    /// Forgets a failed attempt and ends the back-off, after a sign that the node may be reachable.
    pub(crate) fn revive/*>clear_failure*/(&self) {
        let is_backing_off = self.state.with(|state| {
            state.failed = false;
            state.phase == Phase::Resting
        });
        if is_backing_off {
            self.stop.notify();
        }
    }

    /// Forgets a failure after which no attempt was made. The next frame is then queued for the
    /// attempt that it triggers.
    pub(crate) fn revive_if_idle/*>clear_failure_if_idle*/(&self) {
        self.state
            .with(|state| state.failed &= state.phase != Phase::Idle);
    }

    /// Closes the link permanently, and ends its task.
    pub(crate) fn close(&self) {
        self.state.with(|state| state.closed = true);
        self.wake.notify();
        self.stop.notify();
    }

    // Only the link's task calls the following methods.

    /// Waits until a connection is needed. Returns false if the link is closed.
    pub(crate) async fn wanted/*>wait_for_demand*/(&self) -> bool {
        loop {
            let next = self.state.with(|state| {
                let is_needed = std::mem::take(&mut state.wanted) || !state.outbox.is_empty();
                state.phase = if is_needed {
                    Phase::Connecting
                } else {
                    Phase::Idle
                };
                (is_needed || state.closed).then_some(!state.closed)
            });
            match next {
                Some(is_open) => return is_open,
                None => self.wake.notified().await,
            }
        }
    }

    /// Records that the connection is established.
    pub(crate) fn up/*>on_connected*/(&self) {
        self.state.with(|state| {
            state.phase = Phase::Up;
            state.failed = false;
        });
    }

    /// Records that the connection has closed, and returns how many frames were lost in mid-send.
    /// Queued frames stay.
    pub(crate) fn down/*>on_disconnected*/(&self) -> u64 {
        self.state.with(|state| {
            state.phase = Phase::Connecting;
            state.outbox.sent()
        })
    }

    /// Records a failed attempt, drops all queued frames, and returns their number.
    pub(crate) fn fail/*>on_connect_failed*/(&self) -> u64 {
        let dropped = self.state.with(|state| {
            state.failed = true;
            std::mem::replace(&mut state.outbox, Outbox::new(self.bytes_max))
        });
        // The frames are dropped outside the borrow, because the owner of their memory may call
        // back into this link.
        dropped.frames()
    }

    /// Waits for `delay`, or until the link is closed or its failure is cleared.
    pub(crate) async fn rest/*>back_off*/(&self, delay: impl Future<Output = ()>) {
        self.state.with(|state| state.phase = Phase::Resting);
        futures_lite::future::or(self.stop.notified(), delay).await;
        self.state.with(|state| state.phase = Phase::Connecting);
    }

    /// Takes the buffers for one send. Empty if no frame is queued.
    pub(crate) fn take/*>take_batch*/(&self) -> Vec<Bytes> {
        self.state.with(|state| state.outbox.take())
    }

    /// Releases the last batch after it was sent, and returns its number of frames.
    pub(crate) fn sent/*>finish_batch*/(&self) -> u64 {
        self.state.with(|state| state.outbox.sent())
    }
}
