//! The set operations on a member's tasks that reconciliation needs.

use std::collections::BTreeSet;

use super::{StreamsTask, TaskAssignment};
use crate::groups::reconciliation::AssignmentSet;

impl TaskAssignment {
    /// Applies a set operation to the tasks of each role separately.
    fn combine_by_role(
        &self,
        other: &TaskAssignment,
        operation: impl Fn(&BTreeSet<StreamsTask>, &BTreeSet<StreamsTask>) -> BTreeSet<StreamsTask>,
    ) -> TaskAssignment {
        TaskAssignment {
            active: operation(&self.active, &other.active),
            standby: operation(&self.standby, &other.standby),
            warmup: operation(&self.warmup, &other.warmup),
        }
    }
}

impl AssignmentSet for TaskAssignment {
    type Element = StreamsTask;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn intersection(&self, other: &TaskAssignment) -> TaskAssignment {
        self.combine_by_role(other, |a, b| a & b)
    }

    fn difference(&self, other: &TaskAssignment) -> TaskAssignment {
        self.combine_by_role(other, |a, b| a - b)
    }

    fn union(&self, other: &TaskAssignment) -> TaskAssignment {
        self.combine_by_role(other, |a, b| a | b)
    }

    fn tracked_elements(&self) -> impl Iterator<Item = StreamsTask> {
        self.active.iter().cloned()
    }
}
