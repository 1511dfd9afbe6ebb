//! A member's tasks, as the reconciliation of assignments sees them.

use std::collections::BTreeSet;

use super::{Task, Tasks};
use crate::groups::standing::Held;

impl Tasks {
    /// Role by role.
    fn with(
        &self,
        other: &Tasks,
        both: impl Fn(&BTreeSet<Task>, &BTreeSet<Task>) -> BTreeSet<Task>,
    ) -> Tasks {
        Tasks {
            active: both(&self.active, &other.active),
            standby: both(&self.standby, &other.standby),
            warmup: both(&self.warmup, &other.warmup),
        }
    }
}

impl Held for Tasks {
    type One = Task;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn and(&self, other: &Tasks) -> Tasks {
        self.with(other, |a, b| a & b)
    }

    fn minus(&self, other: &Tasks) -> Tasks {
        self.with(other, |a, b| a - b)
    }

    fn plus(&self, other: &Tasks) -> Tasks {
        self.with(other, |a, b| a | b)
    }

    fn dated(&self) -> impl Iterator<Item = Task> {
        self.active.iter().cloned()
    }
}
