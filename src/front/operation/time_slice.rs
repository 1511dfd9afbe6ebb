//! Limits how long one request occupies the core.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;

/// How long a request runs before it yields. A request of 1 MiB may hold dozens of batches that
/// take a tenth of a second each to decompress.
const TIME_SLICE: Duration = Duration::from_micros(200);

/// Makes a long loop yield to the other tasks of its core. It holds the time of the last yield.
pub struct TimeSlice(Monotonic);

impl TimeSlice {
    pub fn begin(rt: &Runtime) -> Self {
        Self(rt.now())
    }

    /// Yields to other tasks if the time slice is used up, and then starts a new slice. Call it
    /// between two items, such as batches or topics.
    pub async fn yield_if_expired(&mut self, rt: &Runtime) {
        if rt.now().since(self.0) >= TIME_SLICE {
            rt.yield_now().await;
            self.0 = rt.now();
        }
    }

    /// Converts each item, and yields whenever the time slice is used up.
    pub async fn map<I, O>(
        &mut self,
        rt: &Runtime,
        items: impl IntoIterator<Item = I>,
        mut convert: impl FnMut(I) -> O,
    ) -> Vec<O> {
        let mut converted = Vec::new();
        for item in items {
            converted.push(convert(item));
            self.yield_if_expired(rt).await;
        }
        converted
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;
    use crate::connection::testing::TestRuntime;

    #[test]
    fn a_slice_counts_its_own_work_within_a_turn() {
        let clock = TestRuntime::new();
        let rt = clock.handle();
        clock.spend(10 * TIME_SLICE);

        let mut slice = TimeSlice::begin(&rt);
        let mut yields_after = |work| {
            clock.spend(work);
            block_on(poll_once(slice.yield_if_expired(&rt))).is_none()
        };
        assert!(!yields_after(TIME_SLICE / 2));
        assert!(yields_after(TIME_SLICE / 2));
    }
}
