//! Leader transfer: another replica is about to lead, and requests that come meanwhile wait until it does. So producers and
//! consumers are told at once where to go, and nothing that was appended here is in doubt.

use super::cx::{Cx, News};
use super::leadership::tell_all_readers;
use super::replica::Replica;
use super::role::follow_target;

/// New batches wait from now on, until [`end_transfer`].
pub(crate) fn begin_transfer(replica: &mut Replica) {
    replica.is_transferring = true;
}

/// Nobody waits for a commit here: the leadership can go without a doubt about anything.
pub(crate) fn is_quiet(replica: &Replica) -> bool {
    replica.batches.are_settled() && replica.trims.is_empty()
}

/// Another replica leads, or none has taken over: those who wait are told, or go on here.
pub(crate) fn end_transfer(replica: &mut Replica, cx: &mut Cx<'_>) {
    if std::mem::take(&mut replica.is_transferring) {
        follow_target(replica, cx);
        replica.release(cx);
        tell_all_readers(replica, cx);
    }
}

/// It has handed over, and doesn't know to whom yet.
pub(super) fn awaits_leader(replica: &Replica) -> bool {
    let is_led_here = replica.partition.leading().is_some();
    replica.is_transferring && !is_led_here && replica.leadership.leader.is_none()
}

/// The leadership has gone to a replica that is not known yet. The coordinator ends all the same: it couldn't know what
/// the next one does.
pub(super) fn let_go(replica: &mut Replica, cx: &mut Cx<'_>) {
    if replica.coordinator.is_some() {
        replica.host(None);
        cx.tell(News::Unhosted);
    }
}
