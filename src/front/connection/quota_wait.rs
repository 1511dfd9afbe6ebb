//! Delays a request until its client's quotas allow it.
//!
//! Changing or deleting a quota ends its pauses within a second. If a client disconnects, its
//! waiting request with `acks=0` is still stored. Any other request is dropped, and not charged.
//!
//! The node reads only 32 KiB of waiting requests. If a client disconnects with more unread, its
//! connection counts as open until the pause is over. The requests before its last one may then be
//! stored and charged.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;

use super::pipeline::RequestPipeline;
use super::service::RequestService;

/// Delays the requests of one throttled connection. A waiting request holds only the connection's
/// private memory.
#[derive(Clone, Copy)]
pub(super) struct QuotaWait<'a> {
    pub(super) rt: &'a Runtime,
    pub(super) pipeline: &'a RequestPipeline,
    pub(super) service: &'a dyn RequestService,
}

impl QuotaWait<'_> {
    /// Returns how long the request that begins with `head` must wait before its quotas are checked
    /// again. Zero means that it may start.
    pub(super) fn remaining(self, head: &[u8]) -> Duration {
        let muted_until = self.pipeline.muted_until();
        let delay = self.service.throttle_delay(head);
        // A connection that was never muted doesn't have to read the clock.
        if muted_until == Monotonic::default() {
            delay
        } else {
            delay.max(muted_until.since(self.rt.now()))
        }
    }

    /// Waits until the request that begins with `head` may start. Cancel-safe.
    pub(super) async fn wait(self, head: &[u8]) {
        loop {
            let delay = self.remaining(head);
            if delay.is_zero() {
                return;
            }

            self.pipeline.reset_idle_timer();
            self.rt.sleep(delay).await;
        }
    }
}
