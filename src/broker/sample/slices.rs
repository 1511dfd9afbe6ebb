//! Divides a loop over many partitions, groups or clients into slices, between which the core
//! serves its clients.

use corelog_rt::Runtime;

/// The number of steps after which a sampling loop yields to other tasks. A step is a few lookups,
/// and takes at most 2 µs if all of them miss the CPU caches. So a slice is far below 1 ms.
pub const SLICE_STEPS: usize = 128;

/// Counts the steps of a long loop since it last yielded to other tasks.
#[derive(Default)]
pub struct YieldCounter(usize);

impl YieldCounter {
    /// Adds finished steps, and yields to other tasks once [`SLICE_STEPS`] are reached.
    pub async fn step(&mut self, rt: &Runtime, steps: usize) {
        self.0 += steps;
        if self.0 >= SLICE_STEPS {
            self.0 = 0;
            rt.yield_now().await;
        }
    }
}
