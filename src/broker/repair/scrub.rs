//! Replicas that are read whole, because a partition may go on with one of them alone.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic};

/// The outcome of a read counts for so long: an operator looks at it, and gives the next command.
const VALID_FOR: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Read {
    UnderWay,
    /// Unless `is_sound` is false, all that it has found corrupt was handed to the repair.
    Done {
        at: Monotonic,
        is_sound: bool,
    },
}

#[derive(Default)]
pub(crate) struct Reads(BTreeMap<GroupId, Read>);

impl Reads {
    pub(crate) fn of(&mut self, group: GroupId, now: Monotonic) -> Option<Read> {
        let is_old =
            |read: &Read| matches!(read, Read::Done { at, .. } if now.since(*at) > VALID_FOR);
        if self.0.get(&group).is_some_and(is_old) {
            self.forget(group);
        }
        self.0.get(&group).copied()
    }

    pub(crate) fn begin(&mut self, group: GroupId) {
        self.0.insert(group, Read::UnderWay);
    }

    pub(crate) fn end(&mut self, group: GroupId, at: Monotonic, is_sound: bool) {
        if let Some(read) = self.0.get_mut(&group) {
            *read = Read::Done { at, is_sound };
        }
    }

    /// The group has another log from now on, or none.
    pub(crate) fn forget(&mut self, group: GroupId) {
        self.0.remove(&group);
    }
}
