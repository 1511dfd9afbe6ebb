//! What a core knows of its disk: whether it has failed, and how much space is free.
//!
//! All cores of a node share the free space, so each tells the others how much it is going to need.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use corelog_rt::Space;

use super::core::Core;
use super::group::{TailEntry, UNFRAMED};
use super::load::Loads;
use crate::codec::count;
use crate::scheduler::DiskBudget;
use crate::{Durability, Event};

/// With less than this above what is needed, the monitor looks more often.
const NEAR_BYTES: u64 = 2 << 30;
/// At least so much is appended between two looks that appends cause.
const STEP_BYTES_MIN: u64 = 128 << 10;

/// Less than one of so many parts of the file system is free: room is short.
const SHORT_SHARE: u64 = 5;

/// How full a disk is. Each step takes less than the one before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Fill {
    #[default]
    Free,
    /// Only the reserve is left: no new records.
    Reserve,
    /// Less than half of the reserve is left: no markers and no catch-up either.
    Low,
    /// A write was refused for lack of space. Only a write that succeeds ends this, because under a quota or on a thin
    /// volume the free space says nothing.
    Exhausted,
}

#[derive(Default)]
pub(crate) struct Disk {
    /// Why nothing is written any more.
    pub(super) fenced: Option<String>,
    /// The log was closed without what still waited for space. None of that was acknowledged.
    pub(super) abandoned: bool,
    fill: Fill,
    /// None before the first look.
    estimate: Option<Estimate>,
    /// Little of the file system is free: what is only kept for others goes sooner.
    pub(super) short: bool,
    /// Settling stopped for lack of space; the monitor says when to go on.
    pub(super) settle_stalled: bool,
    pub(super) closing: bool,
    /// At the last look.
    pub(super) space: Option<Space>,
}

/// The free space between two looks. A fast disk takes more than its reserve in that time.
#[derive(Clone, Copy)]
struct Estimate {
    /// What is left once all that was accepted is in segments.
    unclaimed_bytes: u64,
    /// With less than this, the monitor looks again at once.
    look_below_bytes: u64,
}

impl Disk {
    /// A write or a flush has failed. Nothing is written until a restart.
    pub(crate) fn is_fenced(&self) -> bool {
        self.fenced.is_some()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing
    }

    /// The log is closing or fenced: background work ends.
    pub(crate) fn is_stopping(&self) -> bool {
        self.closing || self.is_fenced()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.fill > Fill::Free
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.fill == Fill::Exhausted
    }

    pub(crate) fn is_short(&self) -> bool {
        self.short
    }

    pub(crate) fn is_settle_stalled(&self) -> bool {
        self.settle_stalled
    }

    /// The disk has taken a probe. The next look goes by the free space again.
    pub(crate) fn note_probed(&mut self) {
        self.fill = self.fill.min(Fill::Low);
    }

    pub(crate) fn note_space(&mut self, space: Space) {
        self.space = Some(space);
        self.short = space.free_bytes < space.total_bytes / SHORT_SHARE;
    }

    /// Appends are refused from now on.
    pub(crate) fn begin_close(&mut self) {
        self.closing = true;
    }

    /// Returns how full the disk is.
    pub(crate) fn fill(&self) -> Fill {
        self.fill
    }

    /// Returns the free share of the usable space: 0 while full, and 100 before it is measured.
    pub(crate) fn free_percent(&self) -> u64 {
        if self.is_full() {
            return 0;
        }
        let percent = self.space.and_then(|space| {
            let usable_bytes = space.total_bytes.saturating_sub(space.reserved_bytes);
            space.free_bytes.checked_div(usable_bytes / 100)
        });
        percent.unwrap_or(100)
    }
}

/// What each core has accepted and not settled: it will need room in segments, whichever core is
/// the first to write them. Logs of several cores have only this in common, and the disk's load and budget.
#[derive(Clone, Debug)]
pub(crate) struct Claims {
    all: Arc<[AtomicU64]>,
    /// A trim needs all that is free: see `settle/trim.rs`.
    is_trimming: Arc<AtomicBool>,
    core: usize,
    pub(super) loads: Loads,
    pub(super) budget: Arc<DiskBudget>,
}

impl Claims {
    /// One for each core.
    pub(crate) fn of(cores: usize) -> Vec<Self> {
        let all: Arc<[AtomicU64]> = (0..cores).map(|_| AtomicU64::new(0)).collect();
        let is_trimming = Arc::default();
        let budget = Arc::default();
        let claims = (0..).zip(Loads::of(cores)).map(|(core, loads)| Self {
            all: Arc::clone(&all),
            is_trimming: Arc::clone(&is_trimming),
            core,
            loads,
            budget: Arc::clone(&budget),
        });
        claims.collect()
    }

    pub(crate) fn cores(&self) -> u64 {
        count(self.all.len())
    }

    /// Says what this core needs, and returns what all of them need.
    fn tell(&self, bytes: u64) -> u64 {
        if let Some(own) = self.all.get(self.core) {
            own.store(bytes, Ordering::Relaxed);
        }
        self.all.iter().map(|c| c.load(Ordering::Relaxed)).sum()
    }
}

/// What a look at the disk has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distance {
    Far,
    Near,
}

impl Core {
    /// Draws the conclusions from the free space: whether appends are taken, and what the journal
    /// may take. `again` takes up work that stopped for lack of space.
    pub(crate) fn look_at(&mut self, free_bytes: u64, again: bool) -> Distance {
        let claimed = self.claims.tell(self.memory.unsettled_bytes);
        let above = self.judge_space(free_bytes, claimed);
        self.journal.set_room(above / self.claims.cores());
        if again && std::mem::take(&mut self.disk.settle_stalled) {
            self.ask_large();
        }
        if above < NEAR_BYTES {
            Distance::Near
        } else {
            Distance::Far
        }
    }

    /// Counts what was appended against the free space. True if the monitor should look again.
    pub(crate) fn claim_space(&mut self, bytes: u64) -> bool {
        let Some(estimate) = &mut self.disk.estimate else {
            return false;
        };
        estimate.unclaimed_bytes = estimate.unclaimed_bytes.saturating_sub(bytes);
        let is_due = estimate.unclaimed_bytes < estimate.look_below_bytes;
        if is_due {
            let claimed = self.claims.tell(self.memory.unsettled_bytes);
            let free_bytes = estimate.unclaimed_bytes + claimed;
            self.judge_space(free_bytes, claimed);
        }
        is_due
    }

    /// Decides whether appends are taken. Gives what is free above the reserve and the claims.
    fn judge_space(&mut self, free_bytes: u64, claimed: u64) -> u64 {
        let needed = self.options.disk_reserve_bytes + claimed;
        let was_full = self.disk.is_full();
        self.disk.fill = match self.disk.fill {
            Fill::Exhausted => Fill::Exhausted,
            _ if free_bytes >= needed => Fill::Free,
            _ if free_bytes >= needed - self.options.disk_reserve_bytes / 2 => Fill::Reserve,
            _ => Fill::Low,
        };
        let above = if self.disk.is_full() {
            0
        } else {
            free_bytes - needed
        };
        // Another program may take all above the reserve at any time.
        let step = (self.options.disk_reserve_bytes / 4 / self.claims.cores()).max(STEP_BYTES_MIN);
        let unclaimed_bytes = free_bytes.saturating_sub(claimed);
        self.disk.estimate = Some(Estimate {
            unclaimed_bytes,
            look_below_bytes: unclaimed_bytes.saturating_sub(step),
        });
        if was_full != self.disk.is_full() {
            let dir = self.options.dir.display();
            if self.disk.is_full() {
                tracing::error!(
                    "{dir}: {free_bytes} bytes free, {needed} needed: appends are refused"
                );
            } else {
                tracing::info!("{dir}: {free_bytes} bytes free: appends are taken again");
            }
        }
        above
    }

    /// A write was refused for lack of space. Appends are refused until the disk takes a probe.
    pub(crate) fn note_full(&mut self, what: &str, error: &dyn Display) {
        if !self.disk.is_full() {
            let dir = self.options.dir.display();
            tracing::error!("{dir}: {what}: {error}: appends are refused");
        }
        self.disk.fill = Fill::Exhausted;
        self.journal.make_short();
    }

    /// From now on no core takes up work that has stopped for lack of space. False if another trim has asked for that.
    pub(crate) fn claim_all_space(&self) -> bool {
        !self.claims.is_trimming.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn release_all_space(&self) {
        self.claims.is_trimming.store(false, Ordering::Relaxed);
    }

    pub(crate) fn is_all_space_claimed(&self) -> bool {
        self.claims.is_trimming.load(Ordering::Relaxed)
    }

    /// A log that closes gives up what still waits for space. All frames that were written are flushed.
    pub(crate) fn abandon(&mut self) {
        let why = "closed while the journal had no room".to_owned();
        let flushed_through = self.journal.flushed_through();
        let loses_acknowledged = self.groups.values().any(|group| {
            let waits = |t: &TailEntry| t.sequence == UNFRAMED || t.sequence > flushed_through;
            group.config.durability == Durability::Memory && group.tail.back().is_some_and(waits)
        });
        if !loses_acknowledged && !self.disk.is_fenced() {
            // Nothing has failed, so the fence goes up without its event and its ERROR line.
            (self.disk.fenced, self.disk.abandoned) = (Some(why.clone()), true);
            self.stats.fenced = true;
        }
        self.fence(why);
    }

    /// Appends are refused, or soon will be.
    pub(crate) fn is_tight(&self, free_bytes: u64) -> bool {
        let needed = 2 * self.options.disk_reserve_bytes + self.memory.unsettled_bytes;
        self.disk.is_full() || free_bytes < needed
    }

    /// A write or flush failed: nothing is written any more.
    pub(crate) fn fence(&mut self, why: String) {
        if !self.disk.is_fenced() {
            tracing::error!(core = %self.journal.id().0, "the log is fenced: {why}");
            self.events.push(Event::Fenced { why: why.clone() });
            self.disk.fenced = Some(why);
            self.stats.fenced = true;
        }
        self.journal.drop_waiting();
    }

    /// How much more may be appended before the disk is [`Fill::Low`].
    pub(crate) fn bytes_until_low(&self) -> u64 {
        match self.disk.estimate {
            _ if self.disk.fill >= Fill::Low => 0,
            Some(estimate) => estimate
                .unclaimed_bytes
                .saturating_sub(self.options.disk_reserve_bytes / 2),
            None => u64::MAX,
        }
    }

    /// A disk that has refused a write must take as much as a new journal file needs. None if it has refused nothing, or
    /// if its free space shows that it is still full.
    pub(crate) fn probe_bytes(&self, space: Space) -> Option<u64> {
        let bytes = self.journal.first_bytes();
        let seems_free = space.free_bytes >= self.options.disk_reserve_bytes.min(2 * bytes);
        (self.disk.is_exhausted() && seems_free).then_some(bytes)
    }

    /// Why the journal cannot go on, if it cannot.
    pub(crate) fn waits_for(&self, free_bytes: u64) -> Option<String> {
        if !self.journal.is_blocked() {
            return None;
        }
        let short = self.disk.is_full() || self.journal.is_short();
        Some(if short {
            format!("space on the disk: {free_bytes} bytes are free")
        } else {
            "older records to be written to segments".into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_seen_by_all_cores() {
        let claims = Claims::of(3);
        assert_eq!(claims[0].tell(5), 5);
        assert_eq!(claims[2].tell(7), 12);
        assert_eq!(claims[0].tell(0), 7);
    }
}
