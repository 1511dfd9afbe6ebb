//! The state that replication owns on one core.

use corelog_base::{GroupId, Monotonic, NodeId};
use corelog_consensus::PeerMessage;
use corelog_log::Log;

use super::bucket::ReplicationThrottles;
use super::preferred::{self, PreferredLeaderBalancer};
use super::reassign::ReassignmentReports;
use super::throttle;
use super::window::{InFlightPiece, RepairPayload, SendWindows, WindowKey};
use super::yielding::RepairPacer;
use crate::api::admin::AdminRequest;
use crate::view::View;

/// One core's state for catch-up flow control, preferred leader election and reassignment reports.
#[derive(Default)]
pub(crate) struct ReplicationState {
    pub(super) throttles: ReplicationThrottles,
    pub(super) windows: SendWindows,
    /// Sizes the send windows of repairs so that they don't slow down producers.
    pub(crate) yielding: RepairPacer,
    preferred: PreferredLeaderBalancer,
    reassignments: ReassignmentReports,
}

impl ReplicationState {
    /// Frees the space in the send windows of entries that followers have acknowledged. Called
    /// after each turn of consensus.
    pub(crate) fn free_windows(&mut self, view: &View<'_>) {
        let is_in_flight = |piece: &InFlightPiece| match &piece.payload {
            RepairPayload::Entries(entries) => view.consensus.are_in_flight(piece.group, entries),
            // A piece of a segment is acknowledged by the request for the next one.
            RepairPayload::Segment => true,
        };
        self.windows.remove_finished(view.now(), is_in_flight);
    }

    /// Adapts the send windows to the disk load and the produce rate, and frees their acknowledged
    /// or expired pieces.
    pub(crate) fn tick(&mut self, view: &View<'_>, log: &Log) {
        if let Some(users) = self.yielding.end_interval(view.now()) {
            let load = log.exchange_load(users);
            self.yielding.adjust_windows(load, |node| {
                throttle::sender_count(view, &mut self.throttles, node)
            });

            // Check each waiting read again, because producers may now wait for its replica.
            self.windows.retain_waiting(|node, group| {
                self.yielding.record_repair_sent(group);
                throttle::may_yield(view, group, node)
            });
        }

        self.windows.update_produce_rate(view.now(), self.yielding.produced_during_repair_bytes());
        self.free_windows(view);
    }

    /// Updates the size of a send window before a read for `group` enters it. Returns the size in
    /// bytes if the read must yield to producers.
    pub(super) fn update_window_limit(&mut self, key: WindowKey, group: GroupId) -> Option<u64> {
        if !key.is_background {
            return None;
        }

        self.yielding.record_repair_sent(group);
        let bytes = self.yielding.window_bytes_to(key.node);
        self.windows.set_yielding_limit(key, bytes);
        bytes
    }

    /// Adds this node's producer load to a replica's outgoing message.
    pub(crate) fn with_producer_load(&self, mut message: PeerMessage) -> PeerMessage {
        message.set_load(self.yielding.local_load());
        message
    }

    /// Returns the partitions to transfer to their preferred leaders now, each with that replica's
    /// id. Called once per second.
    pub(crate) fn preferred_transfers(&mut self, view: &View<'_>) -> Vec<(GroupId, Option<u64>)> {
        self.preferred.set_maintenance(view.node, view.image.nodes_in_maintenance());
        let due = self.preferred.due_transfers(view.now(), preferred::transfer_candidates(view));
        due.into_iter().map(|(group, member)| (group, Some(member.id))).collect()
    }

    /// Lets leader transfers to `node` go on, although earlier ones have failed.
    pub(crate) fn end_transfer_backoff(&mut self, node: NodeId, now: Monotonic) {
        self.preferred.end_backoff(node, now);
    }

    /// Returns the reports of completed reassignments to send to the controller now.
    pub(crate) fn reassignment_reports(&mut self, view: &View<'_>) -> Vec<AdminRequest> {
        self.reassignments.take_due(view)
    }
}
