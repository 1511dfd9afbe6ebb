//! The statistics that each thread records, and that the collecting thread takes every second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;

use crate::histogram::{self, Times, times};
use crate::payload::Stamp;

/// The resolution of the latency timeline.
pub(crate) const SLOT/*>SLOT_DURATION*/: Duration = Duration::from_millis(100);
/// The send lag above which a request counts as late. That is the generator's fault, not the
/// broker's.
pub(crate) const LATE/*>LATE_THRESHOLD*/: Duration = Duration::from_millis(1);
/// The maximum number of distinct errors that a thread counts per interval.
const REFUSALS_MAX/*>REFUSAL_REASONS_MAX*/: usize = 16;

/// The measured part of a run. A request belongs to it if its intended start is in `begin..end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Window/*>MeasurementWindow*/ {
    pub begin: Monotonic,
    pub end: Monotonic,
}

impl Window {
    pub(crate) fn holds/*>contains*/(self, time: Monotonic) -> bool {
        self.begin <= time && time < self.end
    }
}

/// The count and highest latency of the requests whose intended start lies in one slice of the
/// timeline.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Slot/*>TimelineSlot*/ {
    pub requests: u64,
    /// The highest publish latency.
    pub slowest: Duration,
}

impl Slot {
    pub(crate) fn add/*>merge*/(&mut self, other: Slot) {
        self.requests += other.requests;
        self.slowest = self.slowest.max(other.slowest);
    }
}

/// The intended and the actual start time of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent/*>RequestStart*/ {
    /// When the request was scheduled to start.
    pub intended: Monotonic,
    /// When the request actually started.
    pub started: Monotonic,
}

/// The latencies and request counts of producers. Unless a field states otherwise, it covers only
/// the measurement window.
#[derive(Debug)]
pub(crate) struct Published/*>ProducerStats*/ {
    pub window: Window,
    /// The times from the intended start of a request to its acknowledgement.
    pub publish: Times,
    /// The times from the actual start of a request to its acknowledgement.
    pub service: Times,
    /// The times from the intended to the actual start of a request.
    pub lag/*>send_lag*/: Times,
    /// Requests whose intended start lies in the window.
    pub scheduled: u64,
    /// Requests that started more than [`LATE`] after their intended time, or never.
    pub late: u64,
    /// Acknowledgements that arrived in the window, whenever their requests started.
    pub acknowledged: u64,
    /// All acknowledgements, inside or outside the window.
    pub acknowledged_in_all/*>acknowledged_total*/: u64,
    /// Requests that never got a response.
    pub unanswered: u64,
    /// Requests that were scheduled but never sent.
    pub unsent: u64,
    /// Rejected requests by error, inside or outside the window.
    pub refused: BTreeMap<String, u64>,
    /// The thread's niceness. 0 is the default priority, and lower values are higher priorities.
    pub niceness: i32,
    /// The timeline: each slot with its index, counted from the start of the window.
    pub slots: Vec<(u64, Slot)>,
}

impl Published {
    pub(crate) fn new(window: Window) -> Self {
        Self {
            window,
            publish: times(),
            service: times(),
            lag: times(),
            scheduled: 0,
            late: 0,
            acknowledged: 0,
            acknowledged_in_all: 0,
            unanswered: 0,
            unsent: 0,
            refused: BTreeMap::new(),
            niceness: 0,
            slots: Vec::new(),
        }
    }

    /// Counts a request as scheduled and records its send lag, if it belongs to the window.
    pub(crate) fn started/*>record_started*/(&mut self, request: Sent) {
        if self.window.holds(request.intended) {
            let lag = request.started.since(request.intended);
            self.scheduled += 1;
            self.late += u64::from(lag > LATE);
            histogram::record(&mut self.lag, lag);
        }
    }

    /// Counts a request that was scheduled for `intended` but never sent.
    pub(crate) fn never_started/*>record_unsent*/(&mut self, intended: Monotonic) {
        if self.window.holds(intended) {
            self.scheduled += 1;
            self.late += 1;
            self.unsent += 1;
        }
    }

    /// Counts an acknowledgement that arrived at `now`, and records the latencies if the request
    /// belongs to the window.
    pub(crate) fn acknowledged/*>record_acknowledged*/(&mut self, request: Sent, now: Monotonic) {
        self.acknowledged_in_all += 1;
        self.acknowledged += u64::from(self.window.holds(now));
        if self.window.holds(request.intended) {
            let latency = now.since(request.intended);
            histogram::record(&mut self.publish, latency);
            histogram::record(&mut self.service, now.since(request.started));
            self.slot(request.intended, latency);
        }
    }

    /// Counts a request that has no response by `now`. Its wait so far is recorded as its latency,
    /// because leaving it out would flatter the broker.
    pub(crate) fn unanswered/*>record_unanswered*/(&mut self, request: Sent, now: Monotonic) {
        if self.window.holds(request.intended) {
            self.unanswered += 1;
            histogram::record(&mut self.publish, now.since(request.intended));
            self.slot(request.intended, now.since(request.intended));
        }
    }

    /// Counts a rejected request under its error, unless there are too many distinct errors
    /// already.
    pub(crate) fn refused/*>record_refused*/(&mut self, reason: String) {
        if self.refused.len() < REFUSALS_MAX || self.refused.contains_key(&reason) {
            *self.refused.entry(reason).or_default() += 1;
        }
    }

    /// Adds a request's latency to the timeline slot of its intended start.
    fn slot/*>record_in_timeline*/(&mut self, intended: Monotonic, latency: Duration) {
        let elapsed_ns = intended.since(self.window.begin).as_nanos();
        let number = u64::try_from(elapsed_ns / SLOT.as_nanos()).unwrap_or(u64::MAX);
        // Search from the end: responses arrive roughly in order, so it is usually the last slot.
        let existing = self.slots.iter_mut().rev().find(|(index, _)| *index == number);
        let slot = match existing {
            Some((_, slot)) => slot,
            None => &mut self.slots.push_mut((number, Slot::default())).1,
        };
        slot.add(Slot {
            requests: 1,
            slowest: latency,
        });
    }
}

/// Selects the records that a consumer measures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wanted/*>RecordFilter*/ {
    /// The records of the run with this id. Their end-to-end latency is measured.
    Run(u64),
    /// The records of any run that is currently producing.
    AnyRun,
    /// All records that existed when the run started, whenever they are read.
    History,
}

/// The latencies and record counts of consumers.
#[derive(Debug)]
pub(crate) struct Consumed/*>ConsumerStats*/ {
    pub window: Window,
    pub wanted/*>filter*/: Wanted,
    /// The times from the intended start of a request until a consumer had received its batch.
    pub end_to_end: Times,
    /// The times from requesting records to receiving them.
    pub fetch: Times,
    /// The received batches of the measured run, inside or outside the window.
    pub batches_in_all/*>batches_total*/: u64,
    /// The records received in the window or, when reading history, at any time.
    pub records: u64,
    /// The bytes received with the counted records.
    pub bytes: u64,
    /// Batches that have no stamp, that of another run, or an implausible send time.
    pub foreign/*>foreign_batches*/: u64,
    /// When the first records were requested, and when the last ones arrived.
    pub span/*>active_period*/: Option<(Monotonic, Monotonic)>,
}

impl Consumed {
    pub(crate) fn new(window: Window, filter: Wanted) -> Self {
        Self {
            window,
            wanted: filter,
            end_to_end: times(),
            fetch: times(),
            batches_in_all: 0,
            records: 0,
            bytes: 0,
            foreign: 0,
            span: None,
        }
    }

    /// Records the end-to-end latency of a batch that was completely received at `now`. A batch
    /// without a matching, plausible `stamp` counts as foreign.
    pub(crate) fn batch/*>record_batch*/(&mut self, stamp: Option<Stamp>, now: Monotonic) {
        // An older stamp comes from a run that has ended, or from another host's clock.
        const AGE_MAX: Duration = Duration::from_secs(60);
        let is_measured = |stamp: &Stamp| match self.wanted {
            Wanted::Run(run_id) => run_id == stamp.run,
            Wanted::AnyRun => true,
            Wanted::History => false,
        };
        let Some(stamp) = stamp.filter(is_measured) else {
            self.foreign += 1;
            return;
        };
        if stamp.intended > now || now.since(stamp.intended) > AGE_MAX {
            self.foreign += 1;
            return;
        }
        self.batches_in_all += 1;
        if self.window.holds(stamp.intended) {
            histogram::record(&mut self.end_to_end, now.since(stamp.intended));
        }
    }

    /// Counts the records and bytes of a response that arrived at `now`, and records its fetch
    /// time.
    pub(crate) fn arrived/*>record_response*/(&mut self, records: u64, bytes: u64, requested_at: Monotonic, now: Monotonic) {
        let first = self.span.map_or(requested_at, |(first, _)| first);
        self.span = Some((first, now));
        if self.wanted == Wanted::History || self.window.holds(now) {
            self.records += records;
            self.bytes += bytes;
            histogram::record(&mut self.fetch, now.since(requested_at));
        }
    }
}

/// Statistics that one thread updates and another takes every second. The lock is held only for a
/// few additions, or to swap two pointers.
#[derive(Debug)]
pub(crate) struct Counts/*>SharedStats*/<T>(Arc<Mutex<Box<T>>>);

impl<T> Clone for Counts<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Counts<T> {
    pub(crate) fn new(stats: T) -> Self {
        Self(Arc::new(Mutex::new(Box::new(stats))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Box<T>> {
        // The counts stay usable after a panic, which is reported when its thread is joined.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Exchanges the recorded statistics with `empty`, which holds them afterwards.
    pub(crate) fn take/*>swap*/(&self, empty: &mut Box<T>) {
        std::mem::swap(&mut *self.lock(), empty);
    }
}

impl Published {
    /// Clears all samples and counts, and keeps the histograms' memory.
    pub(crate) fn reset(&mut self) {
        for latencies in [&mut self.publish, &mut self.service, &mut self.lag] {
            latencies.reset();
        }
        self.scheduled = 0;
        self.late = 0;
        self.acknowledged = 0;
        self.acknowledged_in_all = 0;
        self.unanswered = 0;
        self.unsent = 0;
        self.refused.clear();
        self.niceness = 0;
        self.slots.clear();
    }

    /// Adds the samples and counts of `other`, except for its timeline slots.
    pub(crate) fn add/*>merge*/(&mut self, other: &Published) {
        histogram::add(&mut self.publish, &other.publish);
        histogram::add(&mut self.service, &other.service);
        histogram::add(&mut self.lag, &other.lag);
        self.scheduled += other.scheduled;
        self.late += other.late;
        self.acknowledged += other.acknowledged;
        self.acknowledged_in_all += other.acknowledged_in_all;
        self.unanswered += other.unanswered;
        self.unsent += other.unsent;
        self.niceness = self.niceness.min(other.niceness);
        for (reason, count) in &other.refused {
            *self.refused.entry(reason.clone()).or_default() += count;
        }
    }
}

impl Consumed {
    /// Clears all samples and counts, and keeps the histograms' memory.
    pub(crate) fn reset(&mut self) {
        self.end_to_end.reset();
        self.fetch.reset();
        self.batches_in_all = 0;
        self.records = 0;
        self.bytes = 0;
        self.foreign = 0;
        self.span = None;
    }

    /// Adds the samples and counts of `other`.
    pub(crate) fn add/*>merge*/(&mut self, other: &Consumed) {
        histogram::add(&mut self.end_to_end, &other.end_to_end);
        histogram::add(&mut self.fetch, &other.fetch);
        self.batches_in_all += other.batches_in_all;
        self.records += other.records;
        self.bytes += other.bytes;
        self.foreign += other.foreign;
        self.span = match (self.span, other.span) {
            (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
            (a, b) => a.or(b),
        };
    }
}
