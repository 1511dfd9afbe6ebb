//! The io_uring driver: submits operations, owns their memory, and reaps their completions.
//!
//! The slab is never borrowed while a waker is called or a caller's value is dropped, because both
//! may re-enter the driver.

#![allow(unsafe_code)]

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use io_uring::{opcode, types};

use super::ops::SpareSends;
use super::slot::{
    MultishotAccept, OneShotOp, OpCompletion, OpId, OpKind, OpMemory, WAKE_USER_DATA,
};
use super::state::{ReapedCompletions, RingState, SubmissionChain};
use crate::executor::RemoteQueue;
use crate::sys;

/// How long the shutdown waits in the kernel before it checks the cancelled operations again.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One core's io_uring instance, with its operations in flight.
pub(crate) struct RingDriver {
    state: RefCell<RingState>,
    /// Empty lists that each reap reuses, so that it allocates nothing.
    spare_lists: RefCell<ReapedCompletions>,
    pub(super) spare_sends: SpareSends,
}

/// The descriptors with which other threads wake a core that is parked in its ring.
pub(crate) struct Unparker {
    /// A duplicate of the ring's descriptor, which stays valid as long as another core may send to
    /// it.
    ring: OwnedFd,
    /// The eventfd that threads without a ring signal.
    eventfd: OwnedFd,
}

impl Unparker {
    /// Wakes the core from a thread without a ring.
    pub(super) fn signal(&self) {
        sys::signal_eventfd(&self.eventfd);
    }
}

impl RingDriver {
    pub(super) fn new() -> io::Result<Rc<Self>> {
        Ok(Rc::new(Self {
            state: RefCell::new(RingState::new()?),
            spare_lists: RefCell::default(),
            spare_sends: SpareSends::default(),
        }))
    }

    /// Creates the unparker of this ring, and starts to read its eventfd. Called once.
    pub(super) fn unparker(&self) -> io::Result<Unparker> {
        let state = self.state.borrow();
        let ring = state.ring.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        // SAFETY: the ring is open for as long as the borrow.
        let ring = unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) }.try_clone_to_owned()?;
        drop(state);

        let eventfd = sys::create_eventfd()?;
        self.watch_eventfd(&Rc::new(eventfd.try_clone()?));
        Ok(Unparker { ring, eventfd })
    }

    /// Queues an operation for submission. It fails with ENOBUFS at the limit on operations, and
    /// after the shutdown.
    ///
    /// # Safety
    /// Every pointer in `chain` must point to heap memory that `memory` owns, and stay valid as
    /// long as `memory` is not accessed. Every descriptor in `chain` must be `descriptor`.
    pub(super) unsafe fn submit(
        self: &Rc<Self>,
        descriptor: &Rc<OwnedFd>,
        memory: OpMemory,
        chain: SubmissionChain,
    ) -> RingOp {
        let mut state = self.state.borrow_mut();
        let op_state = if state.refuses_operations() {
            OpState::Refused(memory)
        } else {
            let entry_count = chain.entry_count();
            let op_id = state.insert(
                OpKind::OneShot(OneShotOp {
                    waker: None,
                    entry_count,
                    pending_completions: entry_count,
                    results: [0; 2],
                    flags: 0,
                    is_abandoned: false,
                    memory,
                }),
                Some(Rc::clone(descriptor)),
            );
            // SAFETY: the slot now holds the memory and the descriptor until the last completion.
            unsafe { state.push(chain.with_op_id(op_id)) };
            OpState::Submitted(op_id)
        };
        drop(state);

        RingOp { driver: Rc::clone(self), state: op_state }
    }

    /// Keeps a read of the eventfd in flight, so that a signal ends a park.
    fn watch_eventfd(&self, eventfd: &Rc<OwnedFd>) {
        let mut state = self.state.borrow_mut();
        let op_id = state.insert(OpKind::EventfdRead(Box::new([0; 8])), Some(Rc::clone(eventfd)));
        state.push_eventfd_read(op_id);
    }

    /// Sends a wake-up to another core's ring with the next submission. Returns false at the limit
    /// on operations, and after the shutdown.
    pub(super) fn send_wake(&self, target: &Arc<RemoteQueue<Self>>) -> bool {
        let mut state = self.state.borrow_mut();
        if state.refuses_operations() {
            return false;
        }

        let op_id = state.insert(OpKind::Wake(Arc::clone(target)), None);
        let ring = types::Fd(target.unparker().ring.as_raw_fd());
        let entry = opcode::MsgRingData::new(ring, 0, WAKE_USER_DATA, None).build();
        // SAFETY: no pointers; the slot keeps the other ring's descriptor open.
        unsafe { state.push(SubmissionChain::Single(entry).with_op_id(op_id)) };
        true
    }

    /// Submits the queued entries and lets the kernel run its deferred work, without waiting.
    pub(super) fn submit_queued(&self) {
        let mut state = self.state.borrow_mut();
        if state.needs_enter() {
            state.enter(None);
        }
    }

    /// Submits the queued entries, and waits for a completion, at most for `timeout`.
    pub(super) fn submit_and_wait(&self, timeout: Duration) {
        self.state.borrow_mut().enter(Some(timeout));
    }

    /// Drains the completion queue, and wakes the waiting tasks. Returns the number of completions.
    pub(super) fn reap_completions(&self) -> usize {
        let mut reaped = self.spare_lists.take();
        let mut state = self.state.borrow_mut();
        state.drain_completions(&mut reaped);
        for op_id in reaped.accepts_to_cancel.drain(..) {
            state.cancel(op_id, 1);
        }
        if let Some(op_id) = reaped.eventfd_read.take() {
            state.push_eventfd_read(op_id);
        }
        drop(state);

        // A wake-up that failed as a message between rings is repeated through the eventfd.
        for remote in reaped.failed_wakes.drain(..) {
            remote.unparker().signal();
        }
        reaped.finished_slots.clear();
        for waker in reaped.wakers.drain(..) {
            waker.wake();
        }

        // Wakers never reap, so the lists were not used meanwhile.
        let count = std::mem::take(&mut reaped.count);
        self.spare_lists.replace(reaped);
        count
    }

    /// Cancels all operations, and waits until the kernel has released the last buffer. Later
    /// operations fail with ENOBUFS, and share no memory with the kernel.
    pub(super) fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.is_closing = true;
        let in_flight: Vec<(OpId, u8)> = state.in_flight().collect();
        for (op_id, entry_count) in in_flight {
            state.cancel(op_id, entry_count);
        }
        drop(state);

        loop {
            self.reap_completions();
            let mut state = self.state.borrow_mut();
            if state.in_flight().next().is_none() && state.backlog.is_empty() {
                // Close the ring first. Only then may the last memory that it refers to be freed.
                let ring = state.ring.take();
                drop(state);
                drop(ring);
                return;
            }
            state.enter(Some(SHUTDOWN_POLL_INTERVAL));
        }
    }

    /// Returns an operation's results and frees its slot once it has completed. Until then, it
    /// registers the waker.
    fn poll_op(&self, op_id: OpId, cx: &mut Context<'_>) -> Poll<OpCompletion> {
        let mut state = self.state.borrow_mut();
        let slot = state.slot(op_id);
        let OpKind::OneShot(single) = &mut slot.kind else {
            unreachable!("the id belongs to a single operation")
        };

        if single.pending_completions > 0 {
            let old_waker = register_waker(&mut single.waker, cx);
            // Release the state first, because dropping a waker may run code.
            drop(state);
            drop(old_waker);
            return Poll::Pending;
        }

        let slot = state.slots.remove(op_id.key as usize);
        drop(state);
        let OpKind::OneShot(single) = slot.kind else {
            unreachable!("the variant was checked above")
        };
        Poll::Ready(OpCompletion {
            results: single.results,
            flags: single.flags,
            memory: single.memory,
        })
    }

    /// Cancels an operation whose future was dropped. Its slot keeps the memory until the last
    /// completion.
    fn abandon(&self, op_id: OpId) {
        let mut state = self.state.borrow_mut();
        let OpKind::OneShot(single) = &mut state.slot(op_id).kind else {
            unreachable!("the id belongs to a single operation")
        };

        let waker = single.waker.take();
        single.is_abandoned = true;
        let entry_count = single.entry_count;
        let finished_slot = if single.pending_completions == 0 {
            Some(state.slots.remove(op_id.key as usize))
        } else {
            // Cancel both entries of a pair. That has no effect on one that has completed.
            state.cancel(op_id, entry_count);
            None
        };

        // Release the state first, because dropping a waker or a slot may run code.
        drop(state);
        drop((waker, finished_slot));
    }

    /// Starts a multishot accept. Returns `None` at the limit on operations, and after the
    /// shutdown.
    pub(super) fn arm_accept(&self, listener: &Rc<OwnedFd>) -> Option<OpId> {
        let mut state = self.state.borrow_mut();
        if state.refuses_operations() {
            return None;
        }

        let kind = OpKind::Accept(MultishotAccept {
            waker: None,
            accepted: VecDeque::new(),
            is_finished: false,
            is_cancelled: false,
            is_abandoned: false,
        });
        let op_id = state.insert(kind, Some(Rc::clone(listener)));

        let entry = opcode::AcceptMulti::new(types::Fd(listener.as_raw_fd()))
            .flags(libc::SOCK_CLOEXEC)
            .build();
        // SAFETY: no pointers; the slot keeps the descriptor open.
        unsafe { state.push(SubmissionChain::Single(entry).with_op_id(op_id)) };
        Some(op_id)
    }

    /// Polls a multishot accept for its next connection. Returns `Ready(None)` if the accept has
    /// ended, and must be armed again.
    pub(super) fn poll_accept(
        &self,
        op_id: OpId,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<OwnedFd>>> {
        let mut state = self.state.borrow_mut();
        let OpKind::Accept(accept) = &mut state.slot(op_id).kind else {
            unreachable!("the id belongs to an accept")
        };

        if let Some(connection) = accept.accepted.pop_front() {
            return Poll::Ready(Some(connection));
        }
        if accept.is_finished {
            let slot = state.slots.remove(op_id.key as usize);
            drop(state);
            drop(slot);
            return Poll::Ready(None);
        }

        let old_waker = register_waker(&mut accept.waker, cx);
        drop(state);
        drop(old_waker);
        Poll::Pending
    }

    /// Cancels the accept of a dropped listener, and closes the connections that were not taken.
    pub(super) fn abandon_accept(&self, op_id: OpId) {
        let mut state = self.state.borrow_mut();
        let OpKind::Accept(accept) = &mut state.slot(op_id).kind else {
            unreachable!("the id belongs to an accept")
        };

        accept.is_abandoned = true;
        let waker = accept.waker.take();
        let accepted = std::mem::take(&mut accept.accepted);
        let slot = if accept.is_finished {
            Some(state.slots.remove(op_id.key as usize))
        } else {
            state.cancel(op_id, 1);
            None
        };

        drop(state);
        drop((waker, accepted, slot));
    }

    /// Returns the number of operations that the kernel has not completed.
    #[cfg(test)]
    pub(crate) fn in_flight(&self) -> usize {
        self.state.borrow().in_flight().count()
    }
}

/// Stores the task's waker in `slot`. Returns the waker that it replaces, which the caller must
/// drop outside the borrow.
fn register_waker(slot: &mut Option<Waker>, cx: &mut Context<'_>) -> Option<Waker> {
    match slot {
        Some(waker) if waker.will_wake(cx.waker()) => None,
        _ => slot.replace(cx.waker().clone()),
    }
}

/// The stage of an [`RingOp`] future.
enum OpState {
    /// The operation has a slot in the driver.
    Submitted(OpId),
    /// The driver was full or closed. The future returns the memory with ENOBUFS.
    Refused(OpMemory),
    /// The future has returned its result.
    Finished,
}

/// The future of an io_uring operation. Dropping it cancels the operation, whose memory stays
/// allocated until the kernel is done.
pub(super) struct RingOp {
    driver: Rc<RingDriver>,
    state: OpState,
}

impl Future for RingOp {
    type Output = OpCompletion;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<OpCompletion> {
        match std::mem::replace(&mut self.state, OpState::Finished) {
            OpState::Submitted(op_id) => {
                let completion = self.driver.poll_op(op_id, cx);
                if completion.is_pending() {
                    self.state = OpState::Submitted(op_id);
                }
                completion
            }
            OpState::Refused(memory) => {
                Poll::Ready(OpCompletion { results: [-libc::ENOBUFS; 2], flags: 0, memory })
            }
            OpState::Finished => panic!("an operation was polled after it had finished"),
        }
    }
}

impl Drop for RingOp {
    fn drop(&mut self) {
        if let OpState::Submitted(op_id) = self.state {
            self.driver.abandon(op_id);
        }
    }
}

impl Drop for RingDriver {
    fn drop(&mut self) {
        // Without a shutdown the kernel might still write into the slab's memory.
        let state = self.state.get_mut();
        assert!(state.ring.is_none() || state.in_flight().next().is_none());
    }
}
