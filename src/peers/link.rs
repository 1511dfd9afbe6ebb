//! The way out to one core on one lane: what waits for it, and how its connection does.

use std::collections::BTreeSet;
use std::future::Future;

use bytes::Bytes;
use corelog_base::{CoreId, Gathered};
use corelog_rt::{Notify, Shared};

use crate::outbox::Outbox;
use crate::receiver::{Dropped, Sent};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Nobody has asked for a connection.
    Idle,
    Connecting,
    Up,
    /// An attempt has failed, and the next one is to come a little later.
    Resting,
}

struct State {
    outbox: Outbox,
    /// The cores of this node whose frames have gone here. Each adds `bytes_max` to the room in the outbox.
    senders: BTreeSet<CoreId>,
    phase: Phase,
    /// Somebody had something to send, or wants to know whether the core is there.
    wanted: bool,
    /// The last attempt has failed: what is sent now would wait for nothing.
    failed: bool,
    closed: bool,
}

/// Clones are one link; its task is the only one that waits here.
#[derive(Clone)]
pub(crate) struct Link {
    state: Shared<State>,
    bytes_max: u64,
    /// There is something to do for who waits, or to send.
    pub(crate) wake: Notify,
    /// The task leaves what it does and looks again.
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

    /// Takes a frame, if it can be sent soon.
    pub(crate) fn send(&self, from: CoreId, parts: Gathered, bytes: u32) -> Sent {
        let (sent, wakes) = self.state.with(|state| {
            state.wanted = true;
            state.senders.insert(from);
            let senders = state.senders.len() as u64;
            state.outbox.set_bytes_max(self.bytes_max * senders);
            if state.closed {
                (Sent::Dropped(Dropped::Closed), false)
            } else if state.failed {
                let wakes = state.phase == Phase::Idle;
                (Sent::Dropped(Dropped::Unreachable), wakes)
            } else if state.outbox.push(parts, bytes) {
                (Sent::Queued, true)
            } else {
                (Sent::Dropped(Dropped::Full), false)
            }
        });
        if wakes {
            self.wake.notify();
        }
        sent
    }

    pub(crate) fn senders(&self) -> BTreeSet<CoreId> {
        self.state.with(|state| state.senders.clone())
    }

    /// The last attempt has failed.
    pub(crate) fn fails(&self) -> bool {
        self.state.with(|state| state.failed)
    }

    /// Asks for a connection without anything to send.
    pub(crate) fn want(&self) {
        self.state.with(|state| state.wanted = true);
        self.wake.notify();
    }

    /// The node has been heard of: an earlier failure says nothing any more.
    pub(crate) fn revive(&self) {
        let rests = self.state.with(|state| {
            state.failed = false;
            state.phase == Phase::Resting
        });
        if rests {
            self.stop.notify();
        }
    }

    /// Forgets a failure after which nobody has tried again. The next frame then waits for the attempt that it starts.
    pub(crate) fn revive_if_idle(&self) {
        self.state
            .with(|state| state.failed &= state.phase != Phase::Idle);
    }

    pub(crate) fn close(&self) {
        self.state.with(|state| state.closed = true);
        self.wake.notify();
        self.stop.notify();
    }

    // What the task does.

    /// Waits until a connection is wanted. False if the link is closed.
    pub(crate) async fn wanted(&self) -> bool {
        loop {
            let next = self.state.with(|state| {
                let wanted = std::mem::take(&mut state.wanted) || !state.outbox.is_empty();
                state.phase = if wanted {
                    Phase::Connecting
                } else {
                    Phase::Idle
                };
                (wanted || state.closed).then_some(!state.closed)
            });
            match next {
                Some(goes_on) => return goes_on,
                None => self.wake.notified().await,
            }
        }
    }

    pub(crate) fn up(&self) {
        self.state.with(|state| {
            state.phase = Phase::Up;
            state.failed = false;
        });
    }

    /// The connection has ended. What was being sent is lost; returns how many frames that were.
    pub(crate) fn down(&self) -> u64 {
        self.state.with(|state| {
            state.phase = Phase::Connecting;
            state.outbox.sent()
        })
    }

    /// An attempt has failed: what waits is dropped. Returns how many frames that were.
    pub(crate) fn fail(&self) -> u64 {
        let old = self.state.with(|state| {
            state.failed = true;
            std::mem::replace(&mut state.outbox, Outbox::new(self.bytes_max))
        });
        // Outside of the state: whose memory the frames are may come back here.
        old.frames()
    }

    /// Rests for a while, or until there is news of the node.
    pub(crate) async fn rest(&self, time: impl Future<Output = ()>) {
        self.state.with(|state| state.phase = Phase::Resting);
        futures_lite::future::or(self.stop.notified(), time).await;
        self.state.with(|state| state.phase = Phase::Connecting);
    }

    /// What one send takes; empty if nothing waits.
    pub(crate) fn take(&self) -> Vec<Bytes> {
        self.state.with(|state| state.outbox.take())
    }

    /// What was taken last has left. Returns how many frames that were.
    pub(crate) fn sent(&self) -> u64 {
        self.state.with(|state| state.outbox.sent())
    }
}
