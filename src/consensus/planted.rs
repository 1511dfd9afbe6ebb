//! A deliberate bug, with which a test shows that the simulator's checkers detect it.
//!
//! It exists only in builds with debug assertions, so never in a release. It is off until a thread
//! enables it.

use std::cell::Cell;

thread_local! {
    static KEEPS_CONFLICTS: Cell<bool> = const { Cell::new(false) };
}

/// Enables or disables the planted bug on this thread: followers keep conflicting entries instead
/// of truncating them, and still acknowledge the leader's.
pub fn keep_conflicts(keep: bool) {
    KEEPS_CONFLICTS.set(keep);
}

/// Returns whether the planted bug is enabled on this thread.
pub(crate) fn keeps_conflicts() -> bool {
    KEEPS_CONFLICTS.get()
}
