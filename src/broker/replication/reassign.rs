//! The end of a reassignment: a leader whose Raft configuration has reached the target reports that to the controller.

use std::time::Duration;

use corelog_base::{GroupId, IdMap, Member, Monotonic};
use corelog_cluster::Moving;

use crate::api::admin::AdminRequest;
use crate::replica::condition::Condition;
use crate::view::View;

/// Reports get lost, so one is repeated after this time until the metadata shows its effect.
pub(crate) const REPORT_EVERY: Duration = Duration::from_secs(2);

/// When each complete reassignment was last reported.
#[derive(Default)]
pub(super) struct Reports(IdMap<GroupId, Monotonic>);

impl Reports {
    pub(super) fn due(&mut self, view: &View<'_>) -> Vec<AdminRequest> {
        let now = view.now();
        let done = done(view);
        self.0
            .retain(|group, _| done.iter().any(|(id, _)| id == group));
        let mut due = Vec::new();
        for (group, request) in done {
            if self
                .0
                .get(&group)
                .is_none_or(|at| now.since(*at) >= REPORT_EVERY)
            {
                self.0.insert(group, now);
                due.push(request);
            }
        }
        due
    }
}

fn done(view: &View<'_>) -> Vec<(GroupId, AdminRequest)> {
    let moves = view.image.moves();
    let done = moves.filter(|(_, partition, moving)| is_done(view, partition.group, moving));
    let reports = done.map(|(topic, partition, moving)| {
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

fn is_done(view: &View<'_>, group: GroupId, moving: &Moving) -> bool {
    let replica = view.replicas.get(&group);
    let Some(replica) = replica.filter(|replica| replica.partition().leading().is_some()) else {
        return false;
    };
    if view.conditions.of(group) == Condition::ReadOnly {
        // It has no Raft engine that could change members. But it is the only voter, so a move that is cancelled has
        // nothing left to do.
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
