//! A member of a Kafka Streams group, which is one thread of the application.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::Monotonic;

use super::{Endpoint, Task, Tasks};
use crate::groups::Client;
use crate::groups::standing::{self, Seat};

/// The identity and the settings that a member has last sent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Wishes/*>StreamsMemberMetadata*/ {
    /// The `group.instance.id` of a static member.
    pub(super) instance: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) client: Client,
    pub(super) rebalance_ms/*>rebalance_timeout_ms*/: i32,
    pub(super) topology_epoch: i32,
    /// The id of the process in which the member is a thread.
    pub(super) process: String,
    pub(super) endpoint: Option<Endpoint>,
    pub(super) tags: BTreeMap<String, String>,
}

/// A member's epoch, its assigned tasks, and those that it must revoke. Active tasks also have the
/// epoch of their assignment.
pub(super) type Standing/*>CurrentTasks*/ = standing::Standing<Tasks>;

/// A member of a Kafka Streams group, with its tasks and its deadlines.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Member/*>StreamsMember*/ {
    pub(super) wishes/*>metadata*/: Wishes,
    pub(super) standing/*>current*/: Standing,
    /// The time at which the member is removed unless it sends a heartbeat.
    pub(super) deadline/*>session_deadline*/: Monotonic,
    /// The time at which the member is removed unless it has revoked its tasks.
    pub(super) revoke_by: Option<Monotonic>,
    /// The sum of each task's changelog offsets, as last reported.
    pub(super) offsets: BTreeMap<Task, i64>,
    /// The sum of the end offsets of each task's changelogs, as last reported.
    pub(super) end_offsets: BTreeMap<Task, i64>,
}

impl Member {
    pub(super) fn rebalance/*>rebalance_timeout*/(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.wishes.rebalance_ms).unwrap_or(0))
    }

    /// Returns the earliest of the deadlines at which the member is removed.
    pub(super) fn due/*>expires_at*/(&self) -> Monotonic {
        self.revoke_by
            .map_or(self.deadline, |deadline| deadline.min(self.deadline))
    }

    /// Returns whether the member has a task in any role, or has not yet revoked it.
    pub(super) fn holds/*>owns*/(&self, task: &Task) -> bool {
        self.standing.assigned.holds(task) || self.standing.revoking.holds(task)
    }

    /// Returns whether the member has a task as active, or has not yet revoked that role.
    pub(super) fn processes/*>owns_active*/(&self, task: &Task) -> bool {
        let current = &self.standing;
        let active: [&BTreeSet<Task>; 2] = [&current.assigned.active, &current.revoking.active];
        active.iter().any(|tasks| tasks.contains(task))
    }
}

impl Seat for Member {
    type Held = Tasks;

    fn standing(&self) -> &Standing {
        &self.standing
    }
}
