//! Reports the state of the disk, its load, and the core's metrics.

use crate::journal::state::WRITE_HANGS_AFTER;
use crate::scheduler::WorkKind;
use crate::{CoreStats, DiskFill, DiskLoad, DiskUsers, FlushTimes, Log, WorkSample};

impl Log {
    /// Returns whether the disk currently accepts no writes: it is full, it hangs, or a batch has
    /// waited seconds for it to free memory.
    ///
    /// Periodic calls detect this even on an idle log, because they occasionally write an empty
    /// frame as a probe.
    pub fn is_stuck(&self) -> bool {
        let now = self.rt.now();

        let sends_probe = self.with(|state| {
            // On a full disk these frames would use up the journal's headroom.
            if !state.journal.is_probe_due(now) || state.disk.is_closing() || state.disk.is_full() {
                return false;
            }
            // A barrier forces a flush. Its receiver is dropped, since only the duration matters.
            state.flush_barrier().is_some()
        });
        if sends_probe {
            self.wake.write.notify();
        }

        self.with(|state| {
            let is_run_hung = state
                .bulk
                .no_progress_since()
                .is_some_and(|since| now.since(since) > WRITE_HANGS_AFTER);
            let is_hung = is_run_hung || state.journal.is_write_hung(now);
            state.is_starved(now) || state.disk.is_full() || is_hung
        })
    }

    /// Returns whether appended entries wait in memory because the disk is full.
    pub fn is_waiting_for_space(&self) -> bool {
        self.with(|state| state.disk.is_full() && state.journal.is_blocked())
    }

    /// Returns whether less than a fifth of the file system is free. Data should then not be
    /// retained for others for long.
    pub fn is_short_of_space(&self) -> bool {
        self.with(|state| state.disk.is_short_of_space())
    }

    /// Returns how many bytes must be freed for a safe margin above the reserve: 15% of the file
    /// system, and at least a second reserve.
    pub fn space_shortfall_bytes(&self) -> u64 {
        self.with(|state| state.space_shortfall_bytes())
    }

    /// Returns the space that this core's running deletions have yet to free.
    pub fn deletion_backlog_bytes(&self) -> u64 {
        self.scheduler.backlog_bytes(WorkKind::Deletion)
    }

    /// Returns how full the disk is.
    pub fn disk_fill(&self) -> DiskFill {
        self.with(|state| state.disk.fill())
    }

    /// Returns the free share of the disk as `df` counts it, without reserved blocks. It is 0 while
    /// the disk accepts no records, and 100 before the first measurement.
    pub fn free_disk_percent(&self) -> u64 {
        self.with(|state| state.disk.free_percent())
    }

    /// Returns how many more bytes may be appended before the disk is [`DiskFill::Low`].
    pub fn bytes_until_low(&self) -> u64 {
        self.with(|state| state.bytes_until_low())
    }

    /// Publishes this core's disk users for the interval that ends now, and returns the load of the
    /// whole node. Background work is paced while any core has producers.
    pub fn exchange_load(&self, users: DiskUsers) -> DiskLoad {
        let now = self.rt.now();
        let load = self.with(|state| state.exchange_load(users, now));
        self.with(|state| state.exchange_limit(self.rt.busy_time(), now));
        self.update_scheduler(now);
        load
    }

    /// Sets whether this core writes batches once, until the next [`Log::exchange_load`]. This is
    /// for tests that change the way to the disk more often than a real disk does.
    pub fn set_writes_once(&self, writes_once: bool) {
        self.with(|state| state.limit_observer.limit.writes_once = writes_once);
    }

    /// Records that a producer appends. The first append after a quiet time starts the pacing of
    /// this core's own writes, because a fast disk takes many megabytes until the next exchange.
    pub fn record_producer(&self) {
        self.with(|state| state.record_producer());
    }

    /// Returns the metrics of background work since the last call, in the order of
    /// [`WorkKind::ALL`].
    pub fn take_work_samples(&self) -> [WorkSample; WorkKind::ALL.len()] {
        let mut samples = self.scheduler.take_samples();
        // Groups wait to be settled in their own queue, and not as jobs.
        samples[WorkKind::Settling as usize].backlog_bytes =
            self.with(|state| state.settle_backlog_bytes());
        samples
    }

    /// Returns the durations of the journal flushes since the last call, and the start of the one
    /// in progress.
    pub fn take_flush_times(&self) -> FlushTimes {
        self.with(|state| state.flushes.take())
    }

    /// Returns the log's counters, with its current use of memory and disk.
    pub fn core_stats(&self) -> CoreStats {
        self.with(|state| state.core_stats())
    }
}
