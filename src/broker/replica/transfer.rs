//! A replica's part in a leader transfer. Requests that arrive during the transfer wait until the
//! new leader is known. So clients are redirected at once, and no batch has an unknown outcome.

use super::cx::{ReplicaContext, ReplicaEvent};
use super::mirror_role::advance_mirror_role;
use super::replica::Replica;

/// Starts a leader transfer: new batches are held until [`end_transfer`].
pub(crate) fn begin_transfer(replica: &mut Replica) {
    replica.is_transferring = true;
}

/// Returns whether no request waits for a commit, so that a leader transfer leaves no outcome
/// unknown.
pub(crate) fn is_drained(replica: &Replica) -> bool {
    replica.batches.has_none_in_flight() && replica.pending_trims.is_empty()
}

/// Ends a leader transfer. Waiting requests are redirected if another replica leads, and otherwise
/// continue here.
pub(crate) fn end_transfer(replica: &mut Replica, cx: &mut ReplicaContext<'_>) {
    if std::mem::take(&mut replica.is_transferring) {
        advance_mirror_role(replica, cx);
        replica.retry_held_batches(cx);
    }
}

/// Returns whether the replica has stepped down in a leader transfer, and the new leader is still
/// unknown.
pub(super) fn awaits_new_leader(replica: &Replica) -> bool {
    let is_leader = replica.partition.leading_epoch().is_some();
    replica.is_transferring && !is_leader && replica.leadership.leader.is_none()
}

/// Unloads the partition's coordinator when a leader transfer has no known successor yet. The
/// coordinator can't wait as requests do, because it would miss the successor's writes.
pub(super) fn detach_coordinator(replica: &mut Replica, cx: &mut ReplicaContext<'_>) {
    if replica.coordinator_instance.is_some() {
        replica.set_coordinator(None);
        cx.emit(ReplicaEvent::CoordinatorDetached);
    }
}
