//! Whether the disk takes anything at present.

use crate::Log;
use crate::journal::state::HANGS_AFTER;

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
}
