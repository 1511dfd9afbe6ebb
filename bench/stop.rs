//! How a run ends: early on request, and after a wait for the last answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use corelog_base::Monotonic;

use crate::clock;

/// How long answers are waited for after the last request.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(10);

/// Ends a run early; what was measured until then is kept. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct Stop(Arc<AtomicU64>);

impl Stop {
    pub fn request(&self) {
        let now = clock::now().0.max(1);
        // Only the first moment counts.
        let _ = self
            .0
            .compare_exchange(0, now, Ordering::Release, Ordering::Relaxed);
    }

    pub fn is_requested(&self) -> bool {
        self.moment().is_some()
    }

    /// When it was asked for.
    pub(crate) fn moment(&self) -> Option<Monotonic> {
        let moment = self.0.load(Ordering::Acquire);
        (moment > 0).then_some(Monotonic(moment))
    }
}
