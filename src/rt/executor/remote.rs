//! The one thing of a core that other threads touch: a queue of tasks to run, and a way to wake
//! the core for them.
//!
//! **No wake-up is lost.** A waker pushes its task, then looks whether the core is parked. The
//! core says that it parks, then looks whether a task was pushed. Both have a full fence between
//! the two steps, so at least one of them sees the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use async_task::Runnable;
use crossbeam_queue::SegQueue;

use super::reactor::Reactor;

pub(crate) struct Remote<R: Reactor> {
    /// Each task is in it at most once, so the tasks of the core bound it.
    queue: SegQueue<Runnable>,
    parked: AtomicBool,
    bell: R::Bell,
}

impl<R: Reactor> Remote<R> {
    pub(super) fn new(bell: R::Bell) -> Self {
        Self {
            queue: SegQueue::new(),
            parked: AtomicBool::new(false),
            bell,
        }
    }

    pub(crate) fn bell(&self) -> &R::Bell {
        &self.bell
    }

    /// Called on any thread but the core's own.
    pub(super) fn push(self: &Arc<Self>, task: Runnable) {
        self.queue.push(task);
        fence(Ordering::SeqCst);
        if self.parked.load(Ordering::Relaxed) && self.parked.swap(false, Ordering::SeqCst) {
            R::wake(self);
        }
    }

    pub(super) fn pop(&self) -> Option<Runnable> {
        self.queue.pop()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Says that the core is about to park. False if there is something to do after all.
    pub(super) fn try_park(&self) -> bool {
        self.parked.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        if self.queue.is_empty() {
            return true;
        }
        self.unpark();
        false
    }

    pub(super) fn unpark(&self) {
        self.parked.store(false, Ordering::SeqCst);
    }
}
