//! The quotas of one connection, and until when it is throttled.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{Monotonic, Principal};
use corelog_cluster::{QuotaKind, Quotas};
use corelog_metrics::tallies::THROTTLED_SECONDS;

use super::bucket::Bucket;
use super::ledger::{Holder, Ledger};

/// No quota names a longer client id, so the rest needn't be kept.
const CLIENT_ID_BYTES_MAX: usize = 4096;
/// As in Kafka. A longer pause would make consumers miss their heartbeats.
const REQUEST_DEBT_MAX: Duration = Duration::from_secs(1);
/// A connection is throttled after its request. So a client that connects again for each request would never wait, and
/// it is refused once its debt exceeds this. Clients' requests time out after as long.
const NEW_CONNECTION_DEBT_MAX: Duration = Duration::from_secs(30);
/// The metrics take a lock, so a connection adds its throttled time in steps of at least this.
const REPORT_STEP: Duration = Duration::from_millis(100);

/// One per connection.
#[derive(Default)]
pub(crate) struct Account(RefCell<State>);

#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Admitted,
    Refused,
}

#[derive(Default)]
struct State {
    client_id: String,
    /// The revision of the quotas, and the principal, for which the meters were found.
    found_for: Option<(u64, Principal)>,
    /// One for each kind of quota that applies.
    meters: Vec<Meter>,
}

struct Meter {
    kind: QuotaKind,
    /// In bytes, in seconds of a core, or in partitions.
    per_second: f64,
    bucket: Arc<Bucket>,
    /// None until this connection has been charged.
    throttled_until: Option<Monotonic>,
    unreported: Duration,
}

impl Account {
    pub(crate) fn set_client_id(&self, client_id: &str) {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        let mut state = self.0.borrow_mut();
        if state.client_id != client_id {
            client_id.clone_into(&mut state.client_id);
            state.found_for = None;
        }
    }

    pub(crate) fn client_id(&self) -> String {
        self.0.borrow().client_id.clone()
    }

    /// Finds the quotas that apply, if they or the client's names have changed.
    pub(crate) fn update(
        &self,
        now: Monotonic,
        quotas: &Quotas,
        ledger: &Ledger,
        principal: Principal,
    ) {
        let state = &mut *self.0.borrow_mut();
        let current = (quotas.revision(), principal);
        if state.found_for.as_ref() == Some(&current) {
            return;
        }
        let holder = Holder {
            principal: &current.1,
            client_id: &state.client_id,
        };
        let found = quotas.resolve(holder.principal.name(), holder.client_id);
        let mut before = std::mem::take(&mut state.meters);
        for (kind, quota) in QuotaKind::ALL.into_iter().zip(found) {
            let Some(quota) = quota else { continue };
            let bucket = ledger.bucket(now, kind, quota, holder);
            let is_same =
                |meter: &mut Meter| meter.kind == kind && Arc::ptr_eq(&meter.bucket, &bucket);
            let kept = before.extract_if(.., is_same).next();
            let meter = kept.unwrap_or_else(|| Meter::new(kind, quota.limit, bucket));
            state.meters.push(meter);
        }
        state.found_for = Some(current);
    }

    /// Whether any quota applied at the last update.
    pub(crate) fn is_limited(&self) -> bool {
        !self.0.borrow().meters.is_empty()
    }

    pub(crate) fn has(&self, kind: QuotaKind) -> bool {
        self.with(kind, |_| ()).is_some()
    }

    /// Whether a request that will use this quota may start.
    pub(crate) fn admit(&self, now: Monotonic, kind: QuotaKind) -> Admission {
        let is_refused = |meter: &mut Meter| {
            meter.throttled_until.is_none() && meter.bucket.debt(now) > NEW_CONNECTION_DEBT_MAX
        };
        match self.with(kind, is_refused) {
            Some(true) => Admission::Refused,
            _ => Admission::Admitted,
        }
    }

    /// Counts bytes, seconds of a core, or partitions. The connection waits if they exceed the quota.
    pub(crate) fn charge(&self, now: Monotonic, kind: QuotaKind, amount: f64) {
        self.with(kind, |meter| {
            let delay = meter.charge(now, amount);
            meter.throttle(now, delay);
        });
    }

    /// Counts as [`Account::charge`] does, but the connection goes on. Says how long it takes until the amount is paid for.
    pub(crate) fn charge_quietly(&self, now: Monotonic, kind: QuotaKind, amount: f64) -> Duration {
        let delay = self.with(kind, |meter| meter.charge(now, amount));
        delay.unwrap_or_default()
    }

    /// Adds a wait that is not the whole connection's to the metrics.
    pub(crate) fn note_wait(&self, kind: QuotaKind, wait: Duration) {
        self.with(kind, |meter| meter.report(wait));
    }

    /// The connection waits until the debt of all that share this quota is paid.
    pub(crate) fn throttle_for_debt(&self, now: Monotonic, kind: QuotaKind) {
        self.with(kind, |meter| meter.throttle(now, meter.bucket.debt(now)));
    }

    /// How long it takes until all that share this quota owe nothing.
    pub(crate) fn debt(&self, now: Monotonic, kind: QuotaKind) -> Duration {
        let debt = self.with(kind, |meter| meter.bucket.debt(now));
        debt.unwrap_or_default()
    }

    /// How much may be used without a debt. It is negative while there is one, and infinite without a quota.
    pub(crate) fn balance(&self, now: Monotonic, kind: QuotaKind) -> f64 {
        let balance = self.with(kind, |meter| {
            let missing = meter.bucket.missing(now).as_secs_f64();
            (super::bucket::BURST.as_secs_f64() - missing) * meter.per_second
        });
        balance.unwrap_or(f64::INFINITY)
    }

    /// The most that one response carries: what the quota gives in a second, so that the pauses are short. The first
    /// batch of a response comes even if it is larger.
    pub(crate) fn fetch_bytes_max(&self) -> u64 {
        let bytes = self.with(QuotaKind::Fetch, |meter| meter.per_second as u64);
        bytes.unwrap_or(u64::MAX)
    }

    /// How long the connection still waits.
    pub(crate) fn delay(&self, now: Monotonic) -> Duration {
        let state = self.0.borrow();
        let until = state.meters.iter().filter_map(|m| m.throttled_until).max();
        until.map_or(Duration::ZERO, |until| until.since(now))
    }

    fn with<O>(&self, kind: QuotaKind, visit: impl FnOnce(&mut Meter) -> O) -> Option<O> {
        let mut state = self.0.borrow_mut();
        state.meters.iter_mut().find(|m| m.kind == kind).map(visit)
    }
}

impl Meter {
    fn new(kind: QuotaKind, limit: f64, bucket: Arc<Bucket>) -> Self {
        Self {
            kind,
            per_second: match kind {
                QuotaKind::Request => limit / 100.0,
                _ => limit,
            },
            bucket,
            throttled_until: None,
            unreported: Duration::ZERO,
        }
    }

    fn charge(&self, now: Monotonic, amount: f64) -> Duration {
        let cost = Duration::try_from_secs_f64(amount / self.per_second);
        let debt_max = match self.kind {
            QuotaKind::Request => REQUEST_DEBT_MAX,
            _ => Duration::MAX,
        };
        let cost = cost.unwrap_or(Duration::MAX);
        self.bucket.charge(now, cost, debt_max)
    }

    fn throttle(&mut self, now: Monotonic, delay: Duration) {
        let before = self.throttled_until.unwrap_or(now).max(now);
        let until = before.max(now + delay);
        self.throttled_until = Some(until);
        self.report(until.since(before));
    }

    fn report(&mut self, throttled: Duration) {
        self.unreported = self.unreported.saturating_add(throttled);
        if self.unreported >= REPORT_STEP {
            self.flush();
        }
    }

    fn flush(&mut self) {
        let seconds = std::mem::take(&mut self.unreported).as_secs_f64();
        THROTTLED_SECONDS.add(self.kind.key(), seconds);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if !self.unreported.is_zero() {
            self.flush();
        }
    }
}
