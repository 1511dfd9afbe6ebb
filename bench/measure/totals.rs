//! Merges the statistics of all threads, per second and for the whole run.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Monotonic;
use serde::{Deserialize, Serialize};

use super::histogram::SparseHistogram;
use super::stats::{
    ConsumerStats, MeasurementWindow, ProducerStats, RecordFilter, SharedStats, TimelineSlot,
};

/// The latencies recorded in about one second, for the interval log and for resampling.
#[derive(Clone, Debug)]
pub(crate) struct IntervalLatencies {
    /// The interval's start, counted from that of the measurement window. Zero if it began earlier.
    pub start: Duration,
    pub duration: Duration,
    pub publish: SparseHistogram,
    pub end_to_end: SparseHistogram,
}

/// The merged statistics of all threads of a run.
#[derive(Debug)]
pub(crate) struct RunTotals {
    pub published: ProducerStats,
    pub consumed: ConsumerStats,
    /// The timeline of publish latencies, by slot index.
    pub slots: BTreeMap<u64, TimelineSlot>,
    /// The latencies of each collection that had samples, in order.
    pub intervals: Vec<IntervalLatencies>,
    /// The statistics that the latest collection added.
    pub latest: IntervalStats,
    /// The time of the latest collection, or the start of the window if that is later.
    collected_at: Monotonic,
    /// Buffers to swap with each thread's statistics, so that histograms are reused.
    spare: (Box<ProducerStats>, Box<ConsumerStats>),
}

/// The statistics of all threads between two collections.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct IntervalStats {
    pub published: ProducerStats,
    pub consumed: ConsumerStats,
}

impl RunTotals {
    pub(crate) fn new(window: MeasurementWindow, filter: RecordFilter) -> Self {
        Self {
            published: ProducerStats::new(window),
            consumed: ConsumerStats::new(window, filter),
            slots: BTreeMap::new(),
            intervals: Vec::new(),
            latest: IntervalStats {
                published: ProducerStats::new(window),
                consumed: ConsumerStats::new(window, filter),
            },
            collected_at: window.begin,
            spare: (
                Box::new(ProducerStats::new(window)),
                Box::new(ConsumerStats::new(window, filter)),
            ),
        }
    }

    /// Takes the statistics that each thread has recorded since the last call, and adds them as one
    /// interval that ends at `now`.
    pub(crate) fn collect(
        &mut self,
        now: Monotonic,
        published: &[SharedStats<ProducerStats>],
        consumed: &[SharedStats<ConsumerStats>],
    ) {
        let latest = &mut self.latest;
        latest.published.reset();
        latest.consumed.reset();

        for stats in published {
            let spare = &mut self.spare.0;
            spare.reset();
            stats.swap(spare);
            latest.published.merge(spare);
            latest.published.slots.extend(&spare.slots);
        }

        for stats in consumed {
            let spare = &mut self.spare.1;
            spare.reset();
            stats.swap(spare);
            latest.consumed.merge(spare);
        }

        self.add_latest(now);
    }

    /// Adds the statistics that other processes have reported as one interval that ends at `now`.
    pub(crate) fn add_reported(&mut self, now: Monotonic, reports: &[IntervalStats]) {
        let latest = &mut self.latest;
        latest.published.reset();
        latest.consumed.reset();

        for report in reports {
            latest.published.merge(&report.published);
            latest.published.slots.extend(&report.published.slots);
            latest.consumed.merge(&report.consumed);
        }

        self.add_latest(now);
    }

    /// Adds `latest` to the totals, as an interval that ends at `now`.
    fn add_latest(&mut self, now: Monotonic) {
        let latest = &self.latest;
        for (index, slot) in &latest.published.slots {
            self.slots.entry(*index).or_default().merge(*slot);
        }
        self.published.merge(&latest.published);
        self.consumed.merge(&latest.consumed);

        let interval = IntervalLatencies {
            start: self.collected_at.since(self.published.window.begin),
            duration: now.since(self.collected_at),
            publish: SparseHistogram::from_histogram(&latest.published.publish),
            end_to_end: SparseHistogram::from_histogram(&latest.consumed.end_to_end),
        };
        if !interval.publish.0.is_empty() || !interval.end_to_end.0.is_empty() {
            self.intervals.push(interval);
        }
        self.collected_at = now.max(self.published.window.begin);
    }
}
