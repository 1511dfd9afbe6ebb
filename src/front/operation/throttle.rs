//! Quotas as both protocols enforce them: what a request is charged, and how long its connection waits then.

use std::future::poll_fn;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::Broker;
use corelog_cluster::QuotaKind;

use crate::connection::{Aside, Session, Started, Task};
use crate::quota::Ledger;

/// Request time is measured in a request's handler. This is added for its socket, and for the cores that own its
/// partitions.
const REQUEST_OVERHEAD: Duration = Duration::from_micros(10);
/// A throttled client is looked at so often, because its quota may have been raised.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Of one connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Throttle {
    broker: Broker,
    ledger: Ledger,
    session: Session,
}

/// The reads of a subscription. It waits for its quota by itself, so the other requests of its connection go on.
pub(crate) struct Pacer {
    throttle: Throttle,
    next_read: Monotonic,
}

impl Throttle {
    pub(crate) fn new(broker: &Broker, ledger: &Ledger, session: &Session) -> Self {
        Self {
            broker: broker.clone(),
            ledger: ledger.clone(),
            session: session.clone(),
        }
    }

    /// False in a cluster without quotas. This is all that a request costs there.
    pub(crate) fn is_on(&self) -> bool {
        self.session.account().is_limited() || self.broker.image(|i| !i.quotas().is_empty())
    }

    /// Charges a request that starts. `uses` is the quota of bytes or partitions that it needs, if any.
    pub(crate) fn charge(&self, uses: Option<QuotaKind>, frame_bytes: usize) {
        let account = self.session.account();
        let now = self.update();
        if uses == Some(QuotaKind::Produce) {
            account.charge(now, QuotaKind::Produce, frame_bytes as f64);
        }
        account.charge(now, QuotaKind::Request, REQUEST_OVERHEAD.as_secs_f64());
    }

    /// How long the next request waits before it asks again. Zero if it may start.
    pub(crate) fn pause(&self, uses: Option<QuotaKind>) -> Duration {
        let account = self.session.account();
        let now = self.update();
        account.queue_up(now, QuotaKind::Request);
        if let Some(kind) = uses {
            account.queue_up(now, kind);
        }
        account.delay(now).min(LOOK_EVERY)
    }

    /// Charges the time for which a request holds this core. Waiting for records or for a commit is free.
    pub(crate) fn timed(&self, request: Task<Started>) -> Task<Started> {
        if !self.session.account().has(QuotaKind::Request) {
            return request;
        }
        let throttle = self.clone();
        Box::pin(async move {
            match throttle.clone().time(request).await {
                Started::Later(rest) => Started::Later(Box::pin(throttle.time(rest))),
                done => done,
            }
        })
    }

    /// The same for a request that has no place in the order.
    pub(crate) fn timed_aside(&self, request: Aside) -> Aside {
        match request {
            Aside::Later(task) if self.session.account().has(QuotaKind::Request) => {
                Aside::Later(Box::pin(self.clone().time(task)))
            }
            other => other,
        }
    }

    async fn time<T>(self, mut task: Task<T>) -> T {
        let rt = self.broker.runtime();
        let account = self.session.account();
        poll_fn(|cx| {
            let start = rt.now();
            let polled = task.as_mut().poll(cx);
            let now = rt.now();
            account.charge(now, QuotaKind::Request, now.since(start).as_secs_f64());
            polled
        })
        .await
    }

    /// Brings the account up to date, and gives the time.
    fn update(&self) -> Monotonic {
        let account = self.session.account();
        let now = self.broker.runtime().now();
        let principal = self.session.principal();
        self.broker
            .image(|image| account.update(now, image.quotas(), &self.ledger, principal));
        now
    }
}

impl Pacer {
    /// A new subscription waits for the debt that there is. Otherwise subscribing again would end each wait.
    pub(crate) fn new(throttle: Throttle) -> Self {
        let now = throttle.broker.runtime().now();
        let next_read = now + throttle.session.account().debt(now, QuotaKind::Fetch);
        Self {
            throttle,
            next_read,
        }
    }

    /// Waits until the last read is paid for, and says how many bytes the next one may have. Cancel-safe.
    pub(crate) async fn ready(&self) -> u64 {
        let rt = self.throttle.broker.runtime();
        let account = self.throttle.session.account();
        while self.throttle.is_on() {
            let now = self.throttle.update();
            // A quota that has changed has no debt.
            let debt = account.debt(now, QuotaKind::Fetch);
            let wait = self.next_read.since(now).min(debt).min(LOOK_EVERY);
            if wait.is_zero() {
                break;
            }
            rt.sleep(wait).await;
            account.note_wait(QuotaKind::Fetch, wait);
        }
        account.fetch_bytes_max()
    }

    pub(crate) fn charge(&mut self, bytes: u64) {
        let account = self.throttle.session.account();
        if account.is_limited() {
            let now = self.throttle.broker.runtime().now();
            self.next_read = now + account.charge_quietly(now, QuotaKind::Fetch, bytes as f64);
        }
    }
}
