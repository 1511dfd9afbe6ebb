//! The state that replication owns on one core.

use corelog_base::GroupId;

use super::bucket::Throttles;
use super::preferred::{self, PreferredLeaders};
use super::reassign::Reports;
use super::window::{Flight, Windows};
use crate::admin::AdminRequest;
use crate::view::View;

#[derive(Default)]
pub(crate) struct Replication {
    pub(super) throttles: Throttles,
    pub(super) windows: Windows,
    preferred: PreferredLeaders,
    reassignments: Reports,
}

impl Replication {
    /// Frees the window of entries that followers have acknowledged. Called after each turn of consensus.
    pub(crate) fn free_windows(&mut self, view: &View<'_>) {
        let is_underway = |sent: &Flight| view.consensus.are_underway(sent.group, &sent.entries);
        self.windows.land(view.now(), is_underway);
    }

    /// `produced_bytes` is all that was ever produced on this core.
    pub(crate) fn tick(&mut self, view: &View<'_>, produced_bytes: u64) {
        self.windows.tick(view.now(), produced_bytes);
        self.free_windows(view);
    }

    /// The partitions to transfer to their preferred leaders now, each with that replica's id. Called once per second.
    pub(crate) fn preferred_transfers(&mut self, view: &View<'_>) -> Vec<(GroupId, Option<u64>)> {
        let due = self.preferred.look(view.now(), preferred::in_sync(view));
        due.into_iter()
            .map(|(group, to)| (group, Some(to.id)))
            .collect()
    }

    /// The reports of complete reassignments that are to go to the controller now.
    pub(crate) fn reassignment_reports(&mut self, view: &View<'_>) -> Vec<AdminRequest> {
        self.reassignments.due(view)
    }
}
