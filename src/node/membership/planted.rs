//! For the simulator: a bug on purpose, which its checkers must see, and a node that passes for an earlier release.
//!
//! Both exist only in builds with debug assertions, so never in a release. They sleep until a test wakes them.

use std::cell::Cell;
use std::ops::RangeInclusive;

use corelog_cluster::{LEVEL, LEVELS};

thread_local! {
    static FORGETS_REPLACEMENT: Cell<bool> = const { Cell::new(false) };
    static LEVEL_MAX: Cell<u16> = const { Cell::new(LEVEL) };
}

/// On this thread, a node that comes back with an empty disk takes itself for one that has never promised anything.
pub fn forget_replacement() {
    FORGETS_REPLACEMENT.set(true);
}

pub(super) fn forgets_replacement() -> bool {
    FORGETS_REPLACEMENT.get()
}

/// Nodes that start on this thread register with no higher feature level, so a cluster that they form stays there.
pub fn register_level(level_max: u16) {
    LEVEL_MAX.set(level_max);
}

/// Tests of real processes set `PLANTED_LEVEL_MAX` instead.
pub(crate) fn levels() -> RangeInclusive<u16> {
    let of_process = std::env::var("PLANTED_LEVEL_MAX").ok();
    let of_process = of_process.and_then(|level| level.parse().ok());
    *LEVELS.start()..=of_process.unwrap_or(LEVEL_MAX.get())
}
