//! Cuts a walk over many partitions, groups or clients into slices, between which the core serves its clients.

use corelog_rt::Runtime;

/// A step is a few lookups, and takes at most 2 µs where all of them miss the caches. So a slice is far below 1 ms.
pub const SLICE_STEPS: usize = 128;

/// The steps since others have run.
#[derive(Default)]
pub struct Slices(usize);

impl Slices {
    /// Counts steps that were done, and lets others run if the slice is full.
    pub async fn step(&mut self, rt: &Runtime, steps: usize) {
        self.0 += steps;
        if self.0 >= SLICE_STEPS {
            self.0 = 0;
            rt.yield_now().await;
        }
    }
}
