//! Deliberate bugs, with which tests show that the checkers detect them.
//!
//! They exist only in builds with debug assertions, so never in a release. A thread enables a bug
//! with [`wake`]. The environment variable `PLANTED_BUG` enables one by name for the whole process.

use std::cell::Cell;
use std::sync::OnceLock;

/// A deliberate bug in the log that a test can enable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug/*>PlantedBug*/ {
    /// Entries count as persisted when they are appended.
    AcknowledgesEarly,
    /// Recovery keeps journal entries that later ones have truncated.
    KeepsConflicts,
    /// Journal entries and segment bytes are accepted even if their checksums are wrong.
    IgnoresChecksums,
    /// The journal refers to data of a segment that are not written yet.
    RefersEarly,
    /// A compacted segment replaces others before it is flushed.
    ReplacesEarly,
    /// A read continues in the next segment, although a batch of this one did not fit.
    SkipsLarge,
    /// Written entries are not reported as persisted if their group has changed to the durability
    /// `Memory` meanwhile.
    SaysLess/*>OmitsPersistedEvent*/,
}

thread_local! {
        /// The bug that is enabled on this thread.
        static THREAD_BUG: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// The bug that the environment has enabled for all threads.
static OF_PROCESS/*>PROCESS_BUG*/: OnceLock<Option<Bug>> = OnceLock::new();

/// Enables a bug in every log of this thread.
pub fn wake/*>enable_bug*/(bug: Bug) {
    THREAD_BUG.set(Some(bug));
}

/// Returns whether a bug is enabled for this thread or the whole process.
pub(crate) fn is_awake/*>is_enabled*/(bug: Bug) -> bool {
    THREAD_BUG.get() == Some(bug) || *OF_PROCESS.get_or_init(of_environment) == Some(bug)
}

/// Returns the bug that `PLANTED_BUG` names. Panics if the name is unknown.
fn of_environment/*>bug_from_environment*/() -> Option<Bug> {
    let name = std::env::var("PLANTED_BUG").ok()?;
    let bugs = [
        Bug::AcknowledgesEarly,
        Bug::KeepsConflicts,
        Bug::IgnoresChecksums,
        Bug::RefersEarly,
        Bug::ReplacesEarly,
        Bug::SkipsLarge,
        Bug::SaysLess,
    ];
    let bug = bugs.into_iter().find(|bug| format!("{bug:?}") == name);
    assert!(bug.is_some(), "PLANTED_BUG: there is no bug {name}");
    bug
}
