//! The set operations on a member's tasks that reconciliation needs.

use std::collections::BTreeSet;

use super::{Task, Tasks};
use crate::groups::standing::Held;

impl Tasks {
    /// Applies a set operation to the tasks of each role separately.
    fn with/*>combine_by_role*/(
        &self,
        other: &Tasks,
        operation: impl Fn(&BTreeSet<Task>, &BTreeSet<Task>) -> BTreeSet<Task>,
    ) -> Tasks {
        Tasks {
            active: operation(&self.active, &other.active),
            standby: operation(&self.standby, &other.standby),
            warmup: operation(&self.warmup, &other.warmup),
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
