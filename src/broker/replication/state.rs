//! The state that replication owns on one core.

use corelog_base::GroupId;
use corelog_cluster::LEVEL_OF_SAFETY_RULES;
use corelog_consensus::{PeerMessage, Strain};
use corelog_log::Log;

use super::bucket::Throttles;
use super::preferred::{self, PreferredLeaders};
use super::reassign::Reports;
use super::throttle;
use super::window::{Cargo, Flight, Way, Windows};
use super::yielding::Yielding;
use crate::api::admin::AdminRequest;
use crate::view::View;

#[derive(Default)]
pub(crate) struct Replication {
    pub(super) throttles: Throttles,
    pub(super) windows: Windows,
    pub(crate) yielding: Yielding,
    /// What this core's replicas say to their leaders.
    told_strain: Strain,
    preferred: PreferredLeaders,
    reassignments: Reports,
}

impl Replication {
    /// Frees the window of entries that followers have acknowledged. Called after each turn of consensus.
    pub(crate) fn free_windows(&mut self, view: &View<'_>) {
        let is_underway = |sent: &Flight| match &sent.cargo {
            Cargo::Entries(entries) => view.consensus.are_underway(sent.group, entries),
            Cargo::Segment => true,
        };
        self.windows.land(view.now(), is_underway);
    }

    pub(crate) fn tick(&mut self, view: &View<'_>, log: &Log) {
        if let Some(users) = self.yielding.end_interval(view.now()) {
            let senders = |node| throttle::sender_count(view, &mut self.throttles, node);
            self.yielding.adjust(log.exchange_load(users), senders);
            if view.image.level() >= LEVEL_OF_SAFETY_RULES {
                self.told_strain = self.yielding.own_strain();
            }
            self.windows.keep_waiting(|node, group| {
                self.yielding.note_repair_out(group);
                throttle::may_yield(view, group, node)
            });
        }
        self.windows.tick(view.now(), self.yielding.chased_bytes());
        self.free_windows(view);
    }

    /// A read for this partition is about to take this way. Gives the way's window if the read is to yield to producers.
    pub(super) fn set_window(&mut self, way: Way, group: GroupId) -> Option<u64> {
        if !way.may_wait {
            return None;
        }
        self.yielding.note_repair_out(group);
        let bytes = self.yielding.window_to(way.node);
        self.windows.limit(way, bytes);
        bytes
    }

    /// Adds to a replica's message how this node's producers fare.
    pub(crate) fn with_strain(&self, mut message: PeerMessage) -> PeerMessage {
        message.set_strain(self.told_strain);
        message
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
