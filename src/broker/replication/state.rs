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

/// One core's state for catch-up flow control, preferred leader election and reassignment reports.
#[derive(Default)]
pub(crate) struct Replication/*>ReplicationState*/ {
    pub(super) throttles: Throttles,
    pub(super) windows: Windows,
    /// Sizes the send windows of repairs so that they don't slow down producers.
    pub(crate) yielding: Yielding,
    /// The producer load that this core's replicas report to their leaders.
    told_strain/*>reported_load*/: Strain,
    preferred: PreferredLeaders,
    reassignments: Reports,
}

impl Replication {
    /// Frees the space in the send windows of entries that followers have acknowledged. Called
    /// after each turn of consensus.
    pub(crate) fn free_windows(&mut self, view: &View<'_>) {
        let is_in_flight = |piece: &Flight| match &piece.cargo {
            Cargo::Entries(entries) => view.consensus.are_underway(piece.group, entries),
            // A piece of a segment is acknowledged by the request for the next one.
            Cargo::Segment => true,
        };
        self.windows.land(view.now(), is_in_flight);
    }

    /// Adapts the send windows to the disk load and the produce rate, and frees their acknowledged
    /// or expired pieces.
    pub(crate) fn tick(&mut self, view: &View<'_>, log: &Log) {
        if let Some(users) = self.yielding.end_interval(view.now()) {
            let count_senders = |node| throttle::sender_count(view, &mut self.throttles, node);
            self.yielding.adjust(log.exchange_load(users), count_senders);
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

    /// Updates the size of a send window before a read for `group` enters it. Returns the size in
    /// bytes if the read must yield to producers.
    pub(super) fn set_window/*>update_window_limit*/(&mut self, key: Way, group: GroupId) -> Option<u64> {
        if !key.may_wait {
            return None;
        }
        self.yielding.note_repair_out(group);
        let bytes = self.yielding.window_to(key.node);
        self.windows.limit(key, bytes);
        bytes
    }

    /// Adds this node's producer load to a replica's outgoing message.
    pub(crate) fn with_strain/*>with_producer_load*/(&self, mut message: PeerMessage) -> PeerMessage {
        message.set_strain(self.told_strain);
        message
    }

    /// Returns the partitions to transfer to their preferred leaders now, each with that replica's
    /// id. Called once per second.
    pub(crate) fn preferred_transfers(&mut self, view: &View<'_>) -> Vec<(GroupId, Option<u64>)> {
        let due = self.preferred.look(view.now(), preferred::in_sync(view));
        due.into_iter()
            .map(|(group, member)| (group, Some(member.id)))
            .collect()
    }

    /// Returns the reports of completed reassignments to send to the controller now.
    pub(crate) fn reassignment_reports(&mut self, view: &View<'_>) -> Vec<AdminRequest> {
        self.reassignments.due(view)
    }
}
