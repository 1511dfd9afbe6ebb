//! Limits the requests of a closed loop, whose volume would otherwise depend on the broker's speed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of requests that the workers of a run may still start. Clones share the count.
#[derive(Clone, Debug)]
pub(crate) struct RequestBudget(Option<Arc<AtomicU64>>);

impl RequestBudget {
    pub(crate) fn new(limit: Option<u64>) -> Self {
        Self(limit.map(|requests| Arc::new(AtomicU64::new(requests))))
    }

    /// Takes one request from the budget. Returns false if none is left.
    pub(crate) fn take(&self) -> bool {
        self.0.as_ref().is_none_or(|left| {
            let taken = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
            taken.is_ok()
        })
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.0.as_ref().is_some_and(|left| left.load(Ordering::Relaxed) == 0)
    }
}
