//! The statistics that each thread records, and that the collecting thread takes every second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;
use serde::{Deserialize, Serialize};

use super::histogram::{self, LatencyHistogram, new_histogram};
use crate::clock::ClockIdentity;
use crate::payload::SendStamp;
use crate::{RunMode, RunSettings};

/// The resolution of the latency timeline.
pub(crate) const SLOT_DURATION: Duration = Duration::from_millis(100);
/// The send lag above which a request counts as late. That is the generator's fault, not the
/// broker's.
pub(crate) const LATE_THRESHOLD: Duration = Duration::from_millis(1);
/// The maximum number of distinct errors that a thread counts per interval.
const REFUSAL_REASONS_MAX: usize = 16;

/// The measured part of a run. A request belongs to it if its intended start is in `begin..end`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct MeasurementWindow {
    pub begin: Monotonic,
    pub end: Monotonic,
}

impl MeasurementWindow {
    /// Returns the window of a run whose first requests are due at `start`.
    pub(crate) fn of_run(settings: &RunSettings, start: Monotonic) -> Self {
        // Existing records are read only once, so a warm-up would leave some out.
        let begin = match settings.mode {
            RunMode::Consume => start,
            _ => start + settings.warmup,
        };
        Self { begin, end: begin + settings.duration }
    }

    pub(crate) fn contains(self, time: Monotonic) -> bool {
        self.begin <= time && time < self.end
    }
}

/// The count and highest latency of the requests whose intended start lies in one slice of the
/// timeline.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TimelineSlot {
    pub requests: u64,
    /// The highest publish latency.
    pub slowest: Duration,
}

impl TimelineSlot {
    pub(crate) fn merge(&mut self, other: TimelineSlot) {
        self.requests += other.requests;
        self.slowest = self.slowest.max(other.slowest);
    }
}

/// The intended and the actual start time of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestStart {
    /// When the request was scheduled to start.
    pub intended: Monotonic,
    /// When the request actually started.
    pub started: Monotonic,
}

/// The latencies and request counts of producers. Unless a field states otherwise, it covers only
/// the measurement window.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProducerStats {
    #[serde(skip)]
    pub window: MeasurementWindow,
    /// The times from the intended start of a request to its acknowledgement.
    #[serde(with = "histogram::sparse")]
    pub publish: LatencyHistogram,
    /// The times from the actual start of a request to its acknowledgement.
    #[serde(with = "histogram::sparse")]
    pub service: LatencyHistogram,
    /// The times from the intended to the actual start of a request.
    #[serde(with = "histogram::sparse")]
    pub send_lag: LatencyHistogram,
    /// Requests whose intended start lies in the window.
    pub scheduled: u64,
    /// Requests that started more than [`LATE_THRESHOLD`] after their intended time, or never.
    pub late: u64,
    /// Acknowledgements that arrived in the window, whenever their requests started.
    pub acknowledged: u64,
    /// All acknowledgements, inside or outside the window.
    pub acknowledged_total: u64,
    /// Requests that never got a response.
    pub unanswered: u64,
    /// Requests that were scheduled but never sent.
    pub unsent: u64,
    /// Rejected requests by error, inside or outside the window.
    pub refused: BTreeMap<String, u64>,
    /// The thread's niceness. 0 is the default priority, and lower values are higher priorities.
    pub niceness: i32,
    /// The timeline: each slot with its index, counted from the start of the window.
    pub slots: Vec<(u64, TimelineSlot)>,
}

impl ProducerStats {
    pub(crate) fn new(window: MeasurementWindow) -> Self {
        Self {
            window,
            publish: new_histogram(),
            service: new_histogram(),
            send_lag: new_histogram(),
            scheduled: 0,
            late: 0,
            acknowledged: 0,
            acknowledged_total: 0,
            unanswered: 0,
            unsent: 0,
            refused: BTreeMap::new(),
            niceness: 0,
            slots: Vec::new(),
        }
    }

    /// Counts a request as scheduled and records its send lag, if it belongs to the window.
    pub(crate) fn record_started(&mut self, request: RequestStart) {
        if self.window.contains(request.intended) {
            let lag = request.started.since(request.intended);
            self.scheduled += 1;
            self.late += u64::from(lag > LATE_THRESHOLD);
            histogram::record(&mut self.send_lag, lag);
        }
    }

    /// Counts a request that was scheduled for `intended` but never sent.
    pub(crate) fn record_unsent(&mut self, intended: Monotonic) {
        if self.window.contains(intended) {
            self.scheduled += 1;
            self.late += 1;
            self.unsent += 1;
        }
    }

    /// Counts an acknowledgement that arrived at `now`, and records the latencies if the request
    /// belongs to the window.
    pub(crate) fn record_acknowledged(&mut self, request: RequestStart, now: Monotonic) {
        self.acknowledged_total += 1;
        self.acknowledged += u64::from(self.window.contains(now));

        if self.window.contains(request.intended) {
            let latency = now.since(request.intended);
            histogram::record(&mut self.publish, latency);
            histogram::record(&mut self.service, now.since(request.started));
            self.record_in_timeline(request.intended, latency);
        }
    }

    /// Counts a request that has no response by `now`. Its wait so far is recorded as its latency,
    /// because leaving it out would flatter the broker.
    pub(crate) fn record_unanswered(&mut self, request: RequestStart, now: Monotonic) {
        if self.window.contains(request.intended) {
            self.unanswered += 1;
            histogram::record(&mut self.publish, now.since(request.intended));
            self.record_in_timeline(request.intended, now.since(request.intended));
        }
    }

    /// Counts a rejected request under its error, unless there are too many distinct errors
    /// already.
    pub(crate) fn record_refused(&mut self, reason: String) {
        if self.refused.len() < REFUSAL_REASONS_MAX || self.refused.contains_key(&reason) {
            *self.refused.entry(reason).or_default() += 1;
        }
    }

    /// Adds a request's latency to the timeline slot of its intended start.
    fn record_in_timeline(&mut self, intended: Monotonic, latency: Duration) {
        let elapsed_ns = intended.since(self.window.begin).as_nanos();
        let number = u64::try_from(elapsed_ns / SLOT_DURATION.as_nanos()).unwrap_or(u64::MAX);

        // Search from the end: responses arrive roughly in order, so it is usually the last slot.
        let existing = self.slots.iter_mut().rev().find(|(index, _)| *index == number);
        let slot = match existing {
            Some((_, slot)) => slot,
            None => &mut self.slots.push_mut((number, TimelineSlot::default())).1,
        };

        slot.merge(TimelineSlot { requests: 1, slowest: latency });
    }
}

/// Selects the records that a consumer measures.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum RecordFilter {
    /// The records of the run with this id. Their end-to-end latency is measured.
    Run(u64),
    /// The records of any run that is currently producing, and stamps them by this clock.
    Clock(ClockIdentity),
    /// All records that existed when the run started, whenever they are read.
    #[default]
    History,
}

/// The latencies and record counts of consumers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConsumerStats {
    #[serde(skip)]
    pub window: MeasurementWindow,
    #[serde(skip)]
    pub filter: RecordFilter,
    /// The times from the intended start of a request until a consumer had received its batch.
    #[serde(with = "histogram::sparse")]
    pub end_to_end: LatencyHistogram,
    /// The times from requesting records to receiving them.
    #[serde(with = "histogram::sparse")]
    pub fetch: LatencyHistogram,
    /// The received batches of the measured run, inside or outside the window.
    pub batches_total: u64,
    /// The records received in the window or, when reading history, at any time.
    pub records: u64,
    /// The bytes received with the counted records.
    pub bytes: u64,
    /// Batches that have no stamp, that of another run, or an implausible send time.
    pub foreign_batches: u64,
    /// When the first records were requested, and when the last ones arrived.
    #[serde(skip)]
    pub active_period: Option<(Monotonic, Monotonic)>,
}

impl ConsumerStats {
    pub(crate) fn new(window: MeasurementWindow, filter: RecordFilter) -> Self {
        Self {
            window,
            filter,
            end_to_end: new_histogram(),
            fetch: new_histogram(),
            batches_total: 0,
            records: 0,
            bytes: 0,
            foreign_batches: 0,
            active_period: None,
        }
    }

    /// Records the end-to-end latency of a batch that was completely received at `now`. A batch
    /// without a matching, plausible `stamp` counts as foreign.
    pub(crate) fn record_batch(&mut self, stamp: Option<SendStamp>, now: Monotonic) {
        // An older stamp comes from a run that has ended.
        const AGE_MAX: Duration = Duration::from_secs(60);

        let is_measured = |stamp: &SendStamp| match self.filter {
            RecordFilter::Run(run_id) => run_id == stamp.run_id,
            RecordFilter::Clock(clock) => clock == ClockIdentity::of_run(stamp.run_id),
            RecordFilter::History => false,
        };
        let Some(stamp) = stamp.filter(is_measured) else {
            self.foreign_batches += 1;
            return;
        };
        if stamp.intended > now || now.since(stamp.intended) > AGE_MAX {
            self.foreign_batches += 1;
            return;
        }

        self.batches_total += 1;
        if self.window.contains(stamp.intended) {
            histogram::record(&mut self.end_to_end, now.since(stamp.intended));
        }
    }

    /// Counts the records and bytes of a response that arrived at `now`, and records its fetch
    /// time.
    pub(crate) fn record_response(
        &mut self,
        records: u64,
        bytes: u64,
        requested_at: Monotonic,
        now: Monotonic,
    ) {
        let first = self.active_period.map_or(requested_at, |(first, _)| first);
        self.active_period = Some((first, now));
        if self.filter == RecordFilter::History || self.window.contains(now) {
            self.records += records;
            self.bytes += bytes;
            histogram::record(&mut self.fetch, now.since(requested_at));
        }
    }
}

/// Statistics that one thread updates and another takes every second. The lock is held only for a
/// few additions, or to swap two pointers.
#[derive(Debug)]
pub(crate) struct SharedStats<T>(Arc<Mutex<Box<T>>>);

impl<T> Clone for SharedStats<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> SharedStats<T> {
    pub(crate) fn new(stats: T) -> Self {
        Self(Arc::new(Mutex::new(Box::new(stats))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Box<T>> {
        // The counts stay usable after a panic, which is reported when its thread is joined.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Exchanges the recorded statistics with `empty`, which holds them afterwards.
    pub(crate) fn swap(&self, empty: &mut Box<T>) {
        std::mem::swap(&mut *self.lock(), empty);
    }
}

impl ProducerStats {
    /// Clears all samples and counts, and keeps the histograms' memory.
    pub(crate) fn reset(&mut self) {
        for latencies in [&mut self.publish, &mut self.service, &mut self.send_lag] {
            latencies.reset();
        }

        self.scheduled = 0;
        self.late = 0;
        self.acknowledged = 0;
        self.acknowledged_total = 0;
        self.unanswered = 0;
        self.unsent = 0;
        self.refused.clear();
        self.niceness = 0;
        self.slots.clear();
    }

    /// Adds the samples and counts of `other`, except for its timeline slots.
    pub(crate) fn merge(&mut self, other: &ProducerStats) {
        histogram::add(&mut self.publish, &other.publish);
        histogram::add(&mut self.service, &other.service);
        histogram::add(&mut self.send_lag, &other.send_lag);

        self.scheduled += other.scheduled;
        self.late += other.late;
        self.acknowledged += other.acknowledged;
        self.acknowledged_total += other.acknowledged_total;
        self.unanswered += other.unanswered;
        self.unsent += other.unsent;
        self.niceness = self.niceness.min(other.niceness);

        for (reason, count) in &other.refused {
            *self.refused.entry(reason.clone()).or_default() += count;
        }
    }
}

impl ConsumerStats {
    /// Clears all samples and counts, and keeps the histograms' memory.
    pub(crate) fn reset(&mut self) {
        self.end_to_end.reset();
        self.fetch.reset();
        self.batches_total = 0;
        self.records = 0;
        self.bytes = 0;
        self.foreign_batches = 0;
        self.active_period = None;
    }

    /// Adds the samples and counts of `other`.
    pub(crate) fn merge(&mut self, other: &ConsumerStats) {
        histogram::add(&mut self.end_to_end, &other.end_to_end);
        histogram::add(&mut self.fetch, &other.fetch);

        self.batches_total += other.batches_total;
        self.records += other.records;
        self.bytes += other.bytes;
        self.foreign_batches += other.foreign_batches;

        self.active_period = match (self.active_period, other.active_period) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (a, b) => a.or(b),
        };
    }
}
