//! The end of a reassignment: a leader whose Raft configuration has reached the target reports that to the controller.

use std::time::Duration;

use corelog_base::{GroupId, IdMap, Monotonic};

use crate::admin::AdminRequest;
use crate::view::View;

/// Reports get lost, so one is repeated after this time until the metadata shows its effect.
pub(crate) const REPORT_EVERY: Duration = Duration::from_secs(2);

/// When each complete reassignment was last reported.
#[derive(Default)]
pub(super) struct Reports(IdMap<GroupId, Monotonic>);

impl Reports {
    pub(super) fn due(&mut self, view: &View<'_>) -> Vec<AdminRequest> {
        let (now, done) = (view.now(), done(view));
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
    let moves = view.image.moves().filter_map(|(topic, partition, moving)| {
        let group = partition.group;
        view.replicas.get(&group)?.partition().leading()?;
        let roster = view.consensus.roster(group)?;
        let is_target = roster.voters.len() == moving.target.len()
            && moving.target.iter().all(|m| roster.voters.contains(m));
        let is_done = roster.is_final && roster.epoch == moving.epoch && is_target;
        is_done.then(|| {
            let request = AdminRequest::Moved {
                topic: topic.id,
                partition: partition.index,
                replicas: moving.target.clone(),
                epoch: moving.epoch,
            };
            (group, request)
        })
    });
    moves.collect()
}
