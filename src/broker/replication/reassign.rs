//! Completes reassignments: a leader whose Raft configuration has reached the target reports that
//! to the controller.

use std::time::Duration;

use corelog_base::{GroupId, IdMap, Member, Monotonic};
use corelog_cluster::Moving;

use crate::api::admin::AdminRequest;
use crate::replica::condition::Condition;
use crate::view::View;

/// The interval at which a report to the controller is repeated until the metadata shows its
/// effect. Reports can get lost.
pub(crate) const REPORT_EVERY/*>REPORT_RETRY_INTERVAL*/: Duration = Duration::from_secs(2);

/// The time at which each completed reassignment was last reported to the controller.
#[derive(Default)]
pub(super) struct Reports/*>ReassignmentReports*/(IdMap<GroupId, Monotonic>);

impl Reports {
    /// Returns the reports of completed reassignments to send now, and records them as sent.
    pub(super) fn due/*>take_due*/(&mut self, view: &View<'_>) -> Vec<AdminRequest> {
        let now = view.now();
        let completed = done(view);
        self.0
            .retain(|group, _| completed.iter().any(|(id, _)| id == group));
        let mut due = Vec::new();
        for (group, request) in completed {
            if self
                .0
                .get(&group)
                .is_none_or(|reported_at| now.since(*reported_at) >= REPORT_EVERY)
            {
                self.0.insert(group, now);
                due.push(request);
            }
        }
        due
    }
}

/// Returns a report for each reassignment that has reached its target in a group that this core
/// leads.
fn done/*>completed_reassignments*/(view: &View<'_>) -> Vec<(GroupId, AdminRequest)> {
    let moves = view.image.moves();
    let completed = moves.filter(|(_, partition, moving)| is_done(view, partition.group, moving));
    let reports = completed.map(|(topic, partition, moving)| {
        let request = AdminRequest::Moved {
            topic: topic.id,
            partition: partition.index,
            replicas: moving.target.clone(),
            epoch: moving.epoch,
        };
        (partition.group, request)
    });
    reports.collect()
}

/// Returns whether this core leads `group`, and its voters are exactly the target of the
/// reassignment.
fn is_done/*>has_reached_target*/(view: &View<'_>, group: GroupId, moving: &Moving) -> bool {
    let replica = view.replicas.get(&group);
    let Some(replica) = replica.filter(|replica| replica.partition().leading().is_some()) else {
        return false;
    };
    if view.conditions.of(group) == Condition::ReadOnly {
        // A read-only replica has no Raft engine that could change the members. But it is the only
        // voter, so a cancelled reassignment has nothing left to do.
        let node = view.node;
        let id = replica.assigned.me;
        return moving.target == [Member { node, id }];
    }
    view.consensus
        .configuration(group)
        .is_some_and(|configuration| {
            let is_target = configuration.voters.len() == moving.target.len()
                && moving
                    .target
                    .iter()
                    .all(|member| configuration.voters.contains(member));
            configuration.is_final && configuration.epoch == moving.epoch && is_target
        })
}
