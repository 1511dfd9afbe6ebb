//! A replica's part in a leader transfer. Requests that arrive during the transfer wait until the
//! new leader is known. So clients are redirected at once, and no batch has an unknown outcome.

use super::cx::{ReplicaContext, ReplicaEvent};
use super::replica::Replica;

impl Replica {
    /// Starts a leader transfer: new batches are held until [`Self::end_transfer`].
    pub(crate) fn begin_transfer(&mut self) {
        self.is_transferring = true;
    }

    /// Returns whether no request waits for a commit, so that a leader transfer leaves no outcome
    /// unknown.
    pub(crate) fn is_drained(&self) -> bool {
        self.batches.has_none_in_flight() && self.pending_trims.is_empty()
    }

    /// Ends a leader transfer. Waiting requests are redirected if another replica leads, and
    /// otherwise continue here.
    pub(crate) fn end_transfer(&mut self, cx: &mut ReplicaContext<'_>) {
        if std::mem::take(&mut self.is_transferring) {
            self.advance_mirror_role(cx);
            self.retry_held_batches(cx);
        }
    }

    /// Returns whether the replica has stepped down in a leader transfer, and the new leader is
    /// still unknown.
    pub(super) fn awaits_new_leader(&self) -> bool {
        let is_leader = self.partition.leading_epoch().is_some();
        self.is_transferring && !is_leader && self.leadership.leader.is_none()
    }

    /// Unloads the partition's coordinator when a leader transfer has no known successor yet. The
    /// coordinator can't wait as requests do, because it would miss the successor's writes.
    pub(super) fn detach_coordinator(&mut self, cx: &mut ReplicaContext<'_>) {
        if self.coordinator_instance.is_some() {
            self.set_coordinator(None);
            cx.emit(ReplicaEvent::CoordinatorDetached);
        }
    }
}
