//! Enforces client quotas for both protocols: charges each request, and delays its connection.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::Broker;
use corelog_cluster::QuotaKind;
use corelog_rt::Runtime;

use crate::connection::{ClientSession, Started, Task};
use crate::quota::QuotaLedger;

/// The fixed time that each request is charged in addition to the measured time of its handler. It
/// covers the socket, and the cores that own the partitions.
const REQUEST_OVERHEAD: Duration = Duration::from_micros(10);
/// How often the quota of a throttled client is checked, because it may have been raised.
const QUOTA_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Charges the requests of one connection to its quotas, and computes their delays. Clones share
/// the same account.
#[derive(Clone)]
pub(crate) struct ConnectionThrottle {
    broker: Broker,
    /// The node's quota buckets, which all cores share.
    ledger: QuotaLedger,
    session: ClientSession,
}

/// Paces the reads of one subscription by the fetch quota. Only the subscription waits, so the
/// other requests of its connection continue.
pub(crate) struct SubscriptionPacer {
    throttle: ConnectionThrottle,
    /// The time at which the last read is paid for, and the next one may start.
    next_read_at: Monotonic,
}

impl ConnectionThrottle {
    pub(crate) fn new(broker: &Broker, ledger: &QuotaLedger, session: &ClientSession) -> Self {
        Self { broker: broker.clone(), ledger: ledger.clone(), session: session.clone() }
    }

    /// Whether any quota may apply. In a cluster without quotas, this check is their only cost per
    /// request.
    pub(crate) fn is_enabled(&self) -> bool {
        self.session.account().is_limited() || self.broker.image(|image| !image.quotas().is_empty())
    }

    /// Charges a starting request: its fixed overhead, and its frame if it produces. `quota` is the
    /// byte or mutation quota that the request uses, if any.
    pub(crate) fn charge(&self, quota: Option<QuotaKind>, frame_bytes: usize) {
        let account = self.session.account();
        let now = self.refresh_account();
        if quota == Some(QuotaKind::Produce) {
            account.charge(now, QuotaKind::Produce, frame_bytes as f64);
        }
        account.charge(now, QuotaKind::Request, REQUEST_OVERHEAD.as_secs_f64());
    }

    /// Returns how long the next request must wait before the quotas are checked again, or zero if
    /// it may start.
    pub(crate) fn next_delay(&self, quota: Option<QuotaKind>) -> Duration {
        let account = self.session.account();
        let now = self.refresh_account();

        account.throttle_first_request(now, QuotaKind::Request);
        if let Some(kind) = quota {
            account.throttle_first_request(now, kind);
        }

        account.remaining_throttle(now).min(QUOTA_RECHECK_INTERVAL)
    }

    /// Runs a stage of a request, and charges the time for which it occupies this core to the
    /// request quota. Waiting for records or for a commit is free.
    pub(crate) fn charge_polls<F: Future + Unpin>(
        &self,
        mut stage: F,
    ) -> impl Future<Output = F::Output> {
        let account = self.session.account();
        let is_charged = account.has_quota(QuotaKind::Request);

        poll_fn(move |cx| {
            let mut poll = || Pin::new(&mut stage).poll(cx);
            if !is_charged {
                return poll();
            }

            let (polled, Range { start, end }) = time_step(self.broker.runtime(), poll);
            account.charge(end, QuotaKind::Request, end.since(start).as_secs_f64());
            polled
        })
    }

    /// Starts a request like [`ConnectionThrottle::charge_polls`]. If the request is deferred, its
    /// submission is charged too.
    pub(crate) async fn charge_start<S: 'static>(
        &self,
        start: impl Future<Output = Started<S>> + Unpin,
    ) -> Started<S> {
        match self.charge_polls(start).await {
            Started::Deferred(submit) => Started::Deferred(self.charge_task(submit)),
            started => started,
        }
    }

    /// Wraps a task that outlives its caller in [`ConnectionThrottle::charge_polls`].
    pub(crate) fn charge_task<T: 'static>(&self, task: Task<T>) -> Task<T> {
        let throttle = self.clone();
        Box::pin(async move { throttle.charge_polls(task).await })
    }

    /// Updates the connection's account with the current quotas and principal. Returns the current
    /// time.
    fn refresh_account(&self) -> Monotonic {
        let account = self.session.account();
        let now = self.broker.runtime().now();
        let principal = self.session.principal();
        self.broker.image(|image| account.update(now, image.quotas(), &self.ledger, principal));
        now
    }
}

impl SubscriptionPacer {
    /// Creates a pacer whose first read waits for the client's existing debt. Otherwise a client
    /// could end each wait by subscribing again.
    pub(crate) fn new(throttle: ConnectionThrottle) -> Self {
        let now = throttle.broker.runtime().now();
        let next_read_at = now + throttle.session.account().debt(now, QuotaKind::Fetch);
        Self { throttle, next_read_at }
    }

    /// Waits until the last read is paid for, and returns the size limit of the next read in bytes.
    /// Cancel-safe.
    pub(crate) async fn ready(&self) -> u64 {
        let rt = self.throttle.broker.runtime();
        let account = self.throttle.session.account();
        while self.throttle.is_enabled() {
            let now = self.throttle.refresh_account();
            // A change of the quota clears the debt, which ends the wait early.
            let debt = account.debt(now, QuotaKind::Fetch);
            let wait = self.next_read_at.since(now).min(debt).min(QUOTA_RECHECK_INTERVAL);
            if wait.is_zero() {
                break;
            }

            rt.sleep(wait).await;
            account.record_throttle_time(QuotaKind::Fetch, wait);
        }

        account.fetch_bytes_max()
    }

    /// Charges a read to the fetch quota, and delays the next read until this one is paid for.
    pub(crate) fn charge(&mut self, bytes: u64) {
        let account = self.throttle.session.account();
        if account.is_limited() {
            let now = self.throttle.broker.runtime().now();
            self.next_read_at =
                now + account.charge_without_throttling(now, QuotaKind::Fetch, bytes as f64);
        }
    }
}

/// Runs `step`, and returns its output with the real times of its start and end. The turn time
/// would charge a client for the tasks before its own.
fn time_step<T>(rt: &Runtime, step: impl FnOnce() -> T) -> (T, Range<Monotonic>) {
    let start = rt.now();
    let output = step();
    (output, start..rt.now())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::testing::TestRuntime;

    #[test]
    fn a_client_is_charged_for_its_own_step_and_not_for_the_rest_of_the_turn() {
        let clock = TestRuntime::new();
        let own_work = std::time::Duration::from_millis(3);
        clock.spend(10 * own_work);

        let ((), step) = time_step(&clock.handle(), || clock.spend(own_work));
        assert_eq!(step.end.since(step.start), own_work);
    }
}
