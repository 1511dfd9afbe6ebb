//! Finds out whether the disk's bytes limit the producers, so that batches should be written once.
//!
//! A disk doesn't tell its limits, and one that is short of bytes delays writes just like one that
//! is short of operations. So the node tries it out:
//!
//! 1. Writes have queued at the disk for 2 s. The node notes the rate that it has stored
//!    meanwhile, the *journal's rate*, and begins to write runs.
//! 2. If writes still queue and it stores no more, bytes are not the limit: operations are, or the
//!    disk's flushes are just slow. It returns to the journal, and waits ever longer before the
//!    next trial.
//! 3. Otherwise it stays with runs until the load is well below the journal's rate. A disk without
//!    a queue is no reason to return, because the runs are why it has none.
//!
//! This file does no I/O and reads no clock.

use std::time::Duration;

use corelog_base::Monotonic;

use super::units::bytes_per_second;

/// The time over which the disk is judged. A throttled disk may serve its queue ten times a second.
const WINDOW: Duration = Duration::from_millis(500);
/// The share of a window for which writes must have queued, so that the disk is *saturated*.
const SATURATED_SHARE_MIN: f64 = 0.6;
/// The consecutive saturated windows that start a trial. A stall stores nothing, and so ends a row.
const SATURATED_WINDOWS_MIN: usize = 4;
/// The stored rate below which a disk with a queue is just slow. A second flush would only
/// make its replicas lag more.
const SATURATED_BYTES_PER_SECOND_MIN: u64 = 2 << 20;
/// The delay beyond two flushes from which a write counts as queued. Linux lets a flush wait for
/// the one in progress, and a core may notice a completion late.
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(1);

/// Runs gain nothing on a saturated disk if the node stores and writes less than these multiples of
/// the earlier rates. The first runs store little, because they write what only the journal had.
const STORED_FACTOR_MIN: f64 = 1.1;
const WRITTEN_FACTOR_MIN: f64 = 0.8;
/// The multiple of the journal's rate from which runs do no harm either. The load then fits the
/// disk both ways.
const HARMLESS_FACTOR_MIN: f64 = 0.85;
/// The growth of a load after which a harmless trial says nothing about it.
const NEW_LOAD_FACTOR: u64 = 2;
/// The multiple of the journal's rate below which the journal has room for the load.
const ROOM_FACTOR: f64 = 0.7;
/// The deficit that ends a trial, in seconds of the journal's rate. Large writes complete in lumps,
/// so single windows say little.
const TRIAL_CREDIT_SECONDS: f64 = 1.0;
/// The most that earlier gains make up for. This credit passes the trial.
const CREDIT_SECONDS_MAX: f64 = 3.0;

/// The bounds on the time between a failed trial and the next one, which doubles each time.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2 * 60);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(16 * 60);
/// The bounds on the time without saturation after which the journal is tried again, because
/// another program may have caused the limit. It quadruples each time.
const PROBE_DELAY_MIN: Duration = Duration::from_secs(5 * 60);
const PROBE_DELAY_MAX: Duration = Duration::from_secs(80 * 60);

/// What a node knows about the limit of its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskLimit {
    /// Writes have queued at the disk for seconds, while it made progress.
    pub is_saturated: bool,
    /// The node writes batches straight to their segments, to save the disk's bytes.
    pub writes_once: bool,
}

/// What one or more intervals of a core have shown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteSample {
    pub elapsed: Duration,
    /// The time for which a write was queued at the disk.
    pub queued: Duration,
    /// The bytes of entries that were stored. Half of an entry counts when it reaches the journal,
    /// and half when it reaches its segment. So both ways count alike, even while settling lags.
    pub stored_bytes: u64,
    /// The bytes that were written to the journal and to segments.
    pub written_bytes: u64,
}

/// The bytes per second of all cores, in the two senses of a [`WriteSample`].
#[derive(Clone, Copy, Debug, Default)]
struct WriteRates {
    stored: u64,
    written: u64,
}

/// Adds up the time for which at least one write of a core was queued at the disk.
#[derive(Default)]
pub(crate) struct QueueClock {
    /// The fastest flush since the start. Under a lasting load, recent ones have all queued.
    fastest_flush: Option<Duration>,
    counted_until: Monotonic,
    queued: Duration,
}

impl QueueClock {
    /// Records the duration of a flushed write.
    pub(crate) fn record_flush(&mut self, elapsed: Duration) {
        self.fastest_flush = Some(self.fastest_flush.map_or(elapsed, |flush| flush.min(elapsed)));
    }

    /// Returns the time from which a write that began at `began` counts as queued.
    pub(crate) fn queued_from(&self, began: Monotonic) -> Monotonic {
        began + 2 * self.fastest_flush.unwrap_or_default() + QUEUE_DELAY_MIN
    }

    /// Counts the time for which a write has queued so far.
    pub(crate) fn count_wait(&mut self, began: Monotonic, now: Monotonic) {
        let queued_from = self.queued_from(began).max(self.counted_until);
        if now > queued_from {
            self.queued += now.since(queued_from);
            self.counted_until = now;
        }
    }

    /// Returns the time that was counted since the last call.
    pub(crate) fn take(&mut self) -> Duration {
        std::mem::take(&mut self.queued)
    }
}

/// Decides for all cores of a node whether they write batches once.
#[derive(Debug, Default)]
pub(crate) struct LimitDetector {
    /// The samples of each core in the current window.
    samples: Vec<WriteSample>,
    window_ends_at: Monotonic,
    /// The rates in the latest consecutive saturated windows, oldest first. It
    /// has at most [`SATURATED_WINDOWS_MIN`] of them.
    saturated_rates: Vec<WriteRates>,
    /// `None` while batches take the journal.
    runs: Option<RunPhase>,
    /// The stored rate at which the last trial has changed nothing. Up to about this rate, the disk
    /// has slow flushes and no queue.
    unqueued_rate: Option<u64>,
    /// The earliest time of the next trial.
    retry_at: Monotonic,
    /// The delays that were used last, or zero if the next ones are the shortest.
    retry_delay: Duration,
    probe_delay: Duration,
}

/// A time in which the node writes runs to save bytes.
#[derive(Debug)]
struct RunPhase {
    /// The rates of the saturated disk before this phase.
    journal_rates: WriteRates,
    /// The deficit that ends this phase, in seconds of the journal's rate.
    credit_seconds: f64,
    has_passed_trial: bool,
    /// When the phase ends, unless the disk is saturated again.
    probe_at: Monotonic,
}

impl LimitDetector {
    /// Adds a core's latest interval, and returns what the node knows now. A node that stores less
    /// than `rate_min` bytes per second begins no runs.
    pub(crate) fn report(
        &mut self,
        core_index: usize,
        sample: WriteSample,
        rate_min: u64,
        now: Monotonic,
    ) -> DiskLimit {
        if self.samples.len() <= core_index {
            self.samples.resize(core_index + 1, WriteSample::default());
        }
        let sum = &mut self.samples[core_index];
        sum.elapsed += sample.elapsed;
        sum.queued += sample.queued;
        sum.stored_bytes += sample.stored_bytes;
        sum.written_bytes += sample.written_bytes;

        if now >= self.window_ends_at {
            self.window_ends_at = now + WINDOW;
            self.end_window(rate_min, now);
        }
        DiskLimit {
            is_saturated: self.is_saturated() && self.unqueued_rate.is_none(),
            writes_once: self.runs.is_some(),
        }
    }

    fn is_saturated(&self) -> bool {
        self.saturated_rates.len() == SATURATED_WINDOWS_MIN
    }

    fn end_window(&mut self, rate_min: u64, now: Monotonic) {
        // The cores report at different times, so each sample has its own length.
        let mut rates = WriteRates::default();
        let mut has_queued = false;
        for sample in self.samples.iter_mut().map(std::mem::take) {
            if !sample.elapsed.is_zero() {
                rates.stored += bytes_per_second(sample.stored_bytes, sample.elapsed);
                rates.written += bytes_per_second(sample.written_bytes, sample.elapsed);
                has_queued |= sample.queued >= sample.elapsed.mul_f64(SATURATED_SHARE_MIN);
            }
        }

        if has_queued && rates.stored >= SATURATED_BYTES_PER_SECOND_MIN {
            if self.is_saturated() {
                self.saturated_rates.remove(0);
            }
            self.saturated_rates.push(rates);
        } else {
            self.saturated_rates.clear();
        }

        if self.runs.is_some() {
            self.judge_runs(rates, has_queued, now);
        } else if self.is_saturated() {
            self.begin_trial_if_due(rate_min, now);
        }
    }

    /// Begins to write runs to a saturated disk, unless a recent trial speaks against them.
    fn begin_trial_if_due(&mut self, rate_min: u64, now: Monotonic) {
        // The median, because the first window may still have had a volume's burst rate.
        let mut by_rate = self.saturated_rates.clone();
        by_rate.sort_unstable_by_key(|rates| rates.stored);
        let journal_rates = by_rate[(by_rate.len() - 1) / 2];

        let is_outgrown = |rate: &mut u64| journal_rates.stored >= *rate * NEW_LOAD_FACTOR;
        if self.unqueued_rate.take_if(is_outgrown).is_some() {
            self.retry_at = now;
        }

        if now >= self.retry_at && journal_rates.stored >= rate_min {
            self.runs = Some(RunPhase {
                journal_rates,
                credit_seconds: TRIAL_CREDIT_SECONDS,
                has_passed_trial: false,
                probe_at: now + self.next_probe_delay(),
            });
        }
    }

    /// Counts a window for or against runs, and returns to the journal if the credit is used up.
    fn judge_runs(&mut self, rates: WriteRates, has_queued: bool, now: Monotonic) {
        let probe_delay = self.next_probe_delay();
        let is_saturated = self.is_saturated();
        let Some(runs) = &mut self.runs else {
            return;
        };

        let stored_factor = rates.stored as f64 / runs.journal_rates.stored as f64;
        let written_factor = rates.written as f64 / runs.journal_rates.written.max(1) as f64;
        let gain = match (has_queued, rates.stored) {
            // A stall says nothing about runs.
            (true, 0) => 0.0,
            (true, _) => {
                (stored_factor - STORED_FACTOR_MIN).max(written_factor - WRITTEN_FACTOR_MIN)
            }
            (false, _) => stored_factor - ROOM_FACTOR,
        };
        runs.credit_seconds += gain * WINDOW.as_secs_f64();

        if runs.credit_seconds >= CREDIT_SECONDS_MAX {
            runs.credit_seconds = CREDIT_SECONDS_MAX;
            runs.has_passed_trial = true;
            self.unqueued_rate = None;
            self.retry_delay = Duration::ZERO;
        }
        if is_saturated {
            runs.probe_at = now + probe_delay;
        }

        if runs.credit_seconds <= 0.0 {
            if has_queued && !runs.has_passed_trial {
                self.retry_delay = (2 * self.retry_delay).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
                self.retry_at = now + self.retry_delay;
                let is_harmless = stored_factor >= HARMLESS_FACTOR_MIN;
                self.unqueued_rate = is_harmless.then_some(runs.journal_rates.stored);
            }
            self.probe_delay = Duration::ZERO;
        } else if now >= runs.probe_at {
            self.probe_delay = probe_delay;
        } else {
            return;
        }

        // The next trial needs a rate that was measured with the journal alone.
        self.runs = None;
        self.saturated_rates.clear();
    }

    fn next_probe_delay(&self) -> Duration {
        (4 * self.probe_delay).clamp(PROBE_DELAY_MIN, PROBE_DELAY_MAX)
    }
}

#[cfg(test)]
#[path = "disk_limit_test.rs"]
mod tests;
