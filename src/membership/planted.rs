//! Test hooks: a planted bug that the simulator's checkers must find, and a cap on the feature
//! level that imitates an earlier release.
//!
//! Both exist only in builds with debug assertions, so never in a release. They are off until a
//! test enables them.

use std::cell::Cell;
use std::ops::RangeInclusive;

use corelog_cluster::FEATURE_LEVEL_MAX;
use corelog_data_dir::member::INITIAL_FEATURE_LEVEL;

thread_local! {
    static FORGETS_REPLACEMENT: Cell<bool> = const { Cell::new(false) };
    static LEVEL_MAX: Cell<u16> = const { Cell::new(FEATURE_LEVEL_MAX) };
}

/// Plants a bug on this thread: a node that rejoins with an empty disk doesn't record that it has
/// lost its state.
pub fn forget_replacement() {
    FORGETS_REPLACEMENT.set(true);
}

/// Returns whether the bug of [`forget_replacement`] is planted on this thread.
pub(super) fn forgets_replacement() -> bool {
    FORGETS_REPLACEMENT.get()
}

/// Makes the nodes that start on this thread imitate the release with this highest feature level.
/// They form a cluster at that level, and raise none. All else works as in this version.
pub fn cap_feature_level(level_max: u16) {
    LEVEL_MAX.set(level_max);
}

/// Returns the feature levels of the release that a test imitates, if any.
///
/// Tests of real processes set the cap in the environment variable `PLANTED_LEVEL_MAX`.
pub(super) fn imitated_levels() -> Option<RangeInclusive<u16>> {
    let from_env = std::env::var("PLANTED_LEVEL_MAX").ok();
    let from_env = from_env.and_then(|level| level.parse().ok());
    let level_max = from_env.unwrap_or(LEVEL_MAX.get());
    (level_max < FEATURE_LEVEL_MAX).then_some(INITIAL_FEATURE_LEVEL..=level_max)
}
