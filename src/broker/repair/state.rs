//! The state that repair owns on one core.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, Offset};

/// The outcome of a scrub counts for so long: an operator looks at it, and gives the next command.
const SCRUB_VALID_FOR: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Repairs {
    /// Corrupt offsets that are being fetched from other replicas. A group is here for as long as its task runs.
    pub(super) corrupt: BTreeMap<GroupId, Vec<Range<Offset>>>,
    /// Groups whose snapshots wait, because their corrupt batches are being fetched.
    pub(super) fetching_batches: BTreeSet<GroupId>,
    pub(super) scrubs: BTreeMap<GroupId, Scrub>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scrub {
    UnderWay,
    /// `is_sound` is false if it has found corruption that no other replica can repair.
    Done {
        at: Monotonic,
        is_sound: bool,
    },
}

impl Repairs {
    pub(crate) fn is_repairing(&self, group: GroupId) -> bool {
        self.corrupt.contains_key(&group)
    }

    /// The groups whose blocks are being repaired, each with the offsets that come next.
    pub(crate) fn under_way(&self) -> impl Iterator<Item = (GroupId, &Range<Offset>)> {
        let all = self.corrupt.iter();
        all.filter_map(|(group, ranges)| Some((*group, ranges.first()?)))
    }

    /// The group has another log from now on, or none.
    pub(crate) fn forget_scrub(&mut self, group: GroupId) {
        self.scrubs.remove(&group);
    }

    /// The scrub of a group that is under way, or recent.
    pub(super) fn scrub(&mut self, group: GroupId, now: Monotonic) -> Option<Scrub> {
        let scrub = *self.scrubs.get(&group)?;
        if matches!(scrub, Scrub::Done { at, .. } if now.since(at) > SCRUB_VALID_FOR) {
            self.forget_scrub(group);
            return None;
        }
        Some(scrub)
    }
}
