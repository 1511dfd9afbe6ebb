//! Reports the state of the disk, its load, and the core's metrics.

use crate::journal::state::HANGS_AFTER;
use crate::scheduler::WorkKind;
use crate::{CoreStats, DiskLoad, DiskUsers, Fill, FlushTimes, Log, WorkSample};

impl Log {
    /// Whether the disk takes nothing at present: it is full, it hangs, or a batch has found no room for seconds. Called
    /// again and again, it finds out even if nobody writes: an empty frame goes to the journal now and then.
    pub fn is_stuck(&self) -> bool {
        let now = self.rt.now();
        let (is_stuck, asks) = self.with(|c| {
            // On a full disk these frames would use up the journal's headroom.
            let asks = c.journal.is_unasked(now) && !c.disk.is_closing() && !c.disk.is_full();
            // Nobody waits for the answer.
            let asks = asks && c.barrier().is_some();
            let run_hangs = |since| now.since(since) > HANGS_AFTER;
            let hangs = c.journal.hangs(now) || c.bulk.waits_since().is_some_and(run_hangs);
            (c.is_starved(now) || c.disk.is_full() || hangs, asks)
        });
        if asks {
            self.wake.write.notify();
        }
        is_stuck
    }

    /// Whether what was appended waits in memory for space on the disk.
    pub fn is_stalled(&self) -> bool {
        self.with(|c| c.disk.is_full() && c.journal.is_blocked())
    }

    /// Whether little of the file system is free, so that nothing should be kept for others for long.
    pub fn is_short(&self) -> bool {
        self.with(|c| c.disk.is_short())
    }

    /// How full the disk is.
    pub fn fill(&self) -> Fill {
        self.with(|c| c.disk.fill())
    }

    /// The free share of the disk as `df` counts it, without reserved blocks. It is 0 while the disk
    /// takes no records, and 100 before the first measurement.
    pub fn free_disk_percent(&self) -> u64 {
        self.with(|c| c.disk.free_percent())
    }

    /// How much more may be appended before the disk is [`Fill::Low`].
    pub fn bytes_until_low(&self) -> u64 {
        self.with(|c| c.bytes_until_low())
    }

    /// Ends an interval in which this core had these users, and gives the load of the whole node.
    /// Background work is paced while any core has producers.
    pub fn exchange_load(&self, users: DiskUsers) -> DiskLoad {
        let now = self.rt.now();
        let load = self.with(|c| c.exchange_load(users, now));
        self.update_scheduler(now);
        load
    }

    /// The metrics of background work since the last call, in the order of [`WorkKind::ALL`].
    pub fn take_work_samples(&self) -> [WorkSample; WorkKind::ALL.len()] {
        let mut samples = self.scheduler.take_samples();
        // Groups wait to be settled in their own queue, and not as jobs.
        samples[WorkKind::Settling as usize].backlog_bytes = self.with(|c| c.due_bytes());
        samples
    }

    /// The flushes that have ended since the last call, and the one that runs.
    pub fn take_flush_times(&self) -> FlushTimes {
        self.with(|c| c.flushes.take())
    }

    pub fn core_stats(&self) -> CoreStats {
        self.with(|c| c.core_stats())
    }
}
