//! How long the checks of one request hold the core.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;

/// A request of 1 MiB may hold dozens of batches that take a tenth of a second each to decompress.
const TURN: Duration = Duration::from_micros(200);

/// Since others have run.
pub struct Turn(Monotonic);

impl Turn {
    pub fn begin(rt: &Runtime) -> Self {
        Self(rt.now())
    }

    /// Between two batches: lets others run if this has taken long.
    pub async fn next(&mut self, rt: &Runtime) {
        if rt.now().since(self.0) >= TURN {
            rt.yield_now().await;
            self.0 = rt.now();
        }
    }
}
