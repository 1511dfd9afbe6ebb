//! The wait of a request for its client's quotas.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;

use super::lane::Lane;
use super::service::Service;

/// Of one connection. A request that waits here holds only the connection's own memory.
#[derive(Clone, Copy)]
pub(super) struct Pause<'a> {
    pub(super) rt: &'a Runtime,
    pub(super) lane: &'a Lane,
    pub(super) service: &'a dyn Service,
}

impl Pause<'_> {
    /// How long the request with these first bytes waits before it asks again.
    pub(super) fn left(self, head: &[u8]) -> Duration {
        let until = self.lane.muted_until();
        let left = self.service.pause(head);
        if until == Monotonic::default() {
            left
        } else {
            left.max(until.since(self.rt.now()))
        }
    }

    /// Waits until that request may start. Cancel-safe.
    pub(super) async fn over(self, head: &[u8]) {
        loop {
            let left = self.left(head);
            if left.is_zero() {
                return;
            }
            self.lane.note_active();
            self.rt.sleep(left).await;
        }
    }
}
