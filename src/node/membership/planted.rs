//! A bug on purpose, so that a test of the simulator can show that its checkers see it.
//!
//! It exists only in builds with debug assertions, so never in a release. It sleeps until a thread wakes it.

use std::cell::Cell;

thread_local! {
    static FORGETS_REPLACEMENT: Cell<bool> = const { Cell::new(false) };
}

/// On this thread, a node that comes back with an empty disk takes itself for one that has never promised anything.
pub fn forget_replacement() {
    FORGETS_REPLACEMENT.set(true);
}

pub(super) fn forgets_replacement() -> bool {
    FORGETS_REPLACEMENT.get()
}
