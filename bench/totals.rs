//! Merges the statistics of all threads, per second and for the whole run.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Monotonic;

use crate::histogram::Sparse;
use crate::tally::{Consumed, Counts, Published, Slot, Wanted, Window};

/// The latencies recorded in about one second, for the interval log and for resampling.
#[derive(Clone, Debug)]
pub(crate) struct Interval/*>IntervalLatencies*/ {
    /// The interval's start, counted from that of the measurement window. Zero if it began earlier.
    pub at/*>start*/: Duration,
    pub time/*>duration*/: Duration,
    pub publish: Sparse,
    pub end_to_end: Sparse,
}

/// The merged statistics of all threads of a run.
#[derive(Debug)]
pub(crate) struct Totals/*>RunTotals*/ {
    pub published: Published,
    pub consumed: Consumed,
    /// The timeline of publish latencies, by slot index.
    pub slots: BTreeMap<u64, Slot>,
    /// The latencies of each collection that had samples, in order.
    pub intervals: Vec<Interval>,
    /// The statistics that the latest collection added.
    pub fresh/*>latest*/: Fresh,
    /// The time of the latest collection, or the start of the window if that is later.
    collected/*>collected_at*/: Monotonic,
    /// Buffers to swap with each thread's statistics, so that histograms are reused.
    spare: (Box<Published>, Box<Consumed>),
}

/// The statistics of all threads between two collections.
#[derive(Debug)]
pub(crate) struct Fresh/*>IntervalStats*/ {
    pub published: Published,
    pub consumed: Consumed,
}

impl Totals {
    pub(crate) fn new(window: Window, filter: Wanted) -> Self {
        Self {
            published: Published::new(window),
            consumed: Consumed::new(window, filter),
            slots: BTreeMap::new(),
            intervals: Vec::new(),
            fresh: Fresh {
                published: Published::new(window),
                consumed: Consumed::new(window, filter),
            },
            collected: window.begin,
            spare: (
                Box::new(Published::new(window)),
                Box::new(Consumed::new(window, filter)),
            ),
        }
    }

    /// Takes the statistics that each thread has recorded since the last call, and adds them as one
    /// interval that ends at `now`.
    pub(crate) fn collect(
        &mut self,
        now: Monotonic,
        published: &[Counts<Published>],
        consumed: &[Counts<Consumed>],
    ) {
        let latest = &mut self.fresh;
        latest.published.reset();
        latest.consumed.reset();
        for stats in published {
            let spare = &mut self.spare.0;
            spare.reset();
            stats.take(spare);
            latest.published.add(spare);
            for (index, slot) in &spare.slots {
                self.slots.entry(*index).or_default().add(*slot);
            }
        }
        for stats in consumed {
            let spare = &mut self.spare.1;
            spare.reset();
            stats.take(spare);
            latest.consumed.add(spare);
        }
        self.published.add(&latest.published);
        self.consumed.add(&latest.consumed);
        let interval = Interval {
            at: self.collected.since(self.published.window.begin),
            time: now.since(self.collected),
            publish: Sparse::of(&latest.published.publish),
            end_to_end: Sparse::of(&latest.consumed.end_to_end),
        };
        if !interval.publish.0.is_empty() || !interval.end_to_end.0.is_empty() {
            self.intervals.push(interval);
        }
        self.collected = now.max(self.published.window.begin);
    }
}
