//! What a core knows of its disk: whether it has failed, and how much space is free.
//!
//! All cores of a node share the free space, so each tells the others how much it is going to need.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use corelog_rt::Space;

use super::core::Core;
use super::load::Loads;
use crate::codec::count;
use crate::{Error, Event, Kind, Log};

/// With less than this above what is needed, the monitor looks more often.
const NEAR_BYTES: u64 = 2 << 30;

/// Less than one of so many parts of the file system is free: room is short.
const SHORT_SHARE: u64 = 5;

#[derive(Default)]
pub(crate) struct Disk {
    /// Why nothing is written any more.
    pub(super) fenced: Option<String>,
    /// A write was refused for lack of space, or free space is below the reserve.
    pub(super) full: bool,
    /// Little of the file system is free: what is only kept for others goes sooner.
    pub(super) short: bool,
    /// Settling stopped for lack of space; the monitor says when to go on.
    pub(super) settle_stalled: bool,
    pub(super) closing: bool,
    /// At the last look.
    pub(super) space: Option<Space>,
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
        self.full
    }

    pub(crate) fn is_short(&self) -> bool {
        self.short
    }

    pub(crate) fn is_settle_stalled(&self) -> bool {
        self.settle_stalled
    }

    /// A write was refused for lack of space. Appends are refused until the monitor finds room.
    pub(crate) fn note_full(&mut self) {
        self.full = true;
    }

    pub(crate) fn note_space(&mut self, space: Space) {
        self.space = Some(space);
        self.short = space.free_bytes < space.total_bytes / SHORT_SHARE;
    }

    /// Appends are refused from now on.
    pub(crate) fn begin_close(&mut self) {
        self.closing = true;
    }
}

/// What each core has accepted and not settled: it will need room in segments, whichever core is
/// the first to write them. Logs of several cores have only this in common, and the disk's load.
#[derive(Clone, Debug)]
pub(crate) struct Claims {
    all: Arc<[AtomicU64]>,
    core: usize,
    pub(super) loads: Loads,
}

impl Claims {
    /// One for each core.
    pub(crate) fn of(cores: usize) -> Vec<Self> {
        let all: Arc<[AtomicU64]> = (0..cores).map(|_| AtomicU64::new(0)).collect();
        let claims = (0..).zip(Loads::of(cores)).map(|(core, loads)| Self {
            all: Arc::clone(&all),
            core,
            loads,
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
        let needed = self.options.disk_reserve_bytes + claimed;
        let above = free_bytes.saturating_sub(needed);
        self.journal.set_room(above / self.claims.cores());
        let was_full = std::mem::replace(&mut self.disk.full, free_bytes < needed);
        if was_full != self.disk.full {
            let dir = self.options.dir.display();
            if self.disk.full {
                tracing::error!(
                    "{dir}: {free_bytes} bytes free, {needed} needed: appends are refused"
                );
            } else {
                tracing::info!("{dir}: {free_bytes} bytes free: appends are taken again");
            }
        }
        if again && std::mem::take(&mut self.disk.settle_stalled) {
            self.ask_large();
        }
        match above < NEAR_BYTES {
            true => Distance::Near,
            false => Distance::Far,
        }
    }

    /// Appends are refused, or soon will be.
    pub(crate) fn is_tight(&self, free_bytes: u64) -> bool {
        let needed = 2 * self.options.disk_reserve_bytes + self.memory.unsettled_bytes;
        self.disk.full || free_bytes < needed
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
}

impl Log {
    /// What follows from a failed write: a wait for space, or the fence.
    pub(crate) fn failed(&self, what: &str, error: &Error) {
        self.with(|c| {
            if error.kind == Kind::DiskFull {
                c.disk.full = true;
                c.disk.settle_stalled = true;
            } else {
                c.fence(format!("{what}: {error}"));
            }
        });
        self.wake.events.notify();
        self.wake.monitor.notify();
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
