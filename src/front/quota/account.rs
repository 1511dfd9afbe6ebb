//! The quotas of one connection, and until when it is throttled.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{Monotonic, Principal};
use corelog_cluster::{Quota, QuotaKind, Quotas};
use corelog_metrics::tallies::THROTTLED_SECONDS;

use super::bucket::{BURST, Usage};
use super::ledger::{Holder, Ledger};

/// No quota names a longer client id, so the rest needn't be kept.
pub(crate) const CLIENT_ID_BYTES_MAX: usize = 4096;
/// As in Kafka. A longer pause would make consumers miss their heartbeats.
const REQUEST_DEBT_MAX: Duration = Duration::from_secs(1);
/// The metrics take a lock, so a connection adds its throttled time in steps of at least this.
const REPORT_STEP: Duration = Duration::from_millis(100);

/// One per connection.
#[derive(Default)]
pub struct Account(RefCell<State>);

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
    /// Of this principal alone. It keeps the whole debt.
    own: Arc<Usage>,
    /// Of all principals, for the quota of a client id. Anybody can use that id, so this debt is at most [`BURST`].
    common: Option<Arc<Usage>>,
    stage: Stage,
    throttled_until: Monotonic,
    unreported: Duration,
}

/// How far a connection has come with one quota.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    /// Its first request knows how long to wait.
    Queued,
    Charged,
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
    pub fn update(&self, now: Monotonic, quotas: &Quotas, ledger: &Ledger, principal: Principal) {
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
            let per_user = Quota {
                is_per_user: true,
                ..quota
            };
            let own = ledger.bucket(now, kind, per_user, holder);
            let common = (!quota.is_per_user).then(|| ledger.bucket(now, kind, quota, holder));
            // A full ledger may give the same spare bucket twice.
            let common = common.filter(|common| !Arc::ptr_eq(common, &own));
            let is_same = |meter: &mut Meter| meter.kind == kind && Arc::ptr_eq(&meter.own, &own);
            let kept = before.extract_if(.., is_same).next();
            let mut meter = kept.unwrap_or_else(|| Meter::new(kind, quota.limit, own));
            meter.common = common;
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

    /// A request wants to use this quota. If it is the connection's first, it waits for the first requests of others.
    ///
    /// A connection pauses after each request, so a client that always connects again would never pause. But if a new
    /// connection waited for the whole debt, its request could time out again and again beside busy connections.
    pub(crate) fn queue_up(&self, now: Monotonic, kind: QuotaKind) {
        self.with(kind, |meter| {
            if meter.stage == Stage::New {
                meter.stage = Stage::Queued;
                meter.throttle(now, meter.own.first_requests.debt(now));
            }
        });
    }

    /// Counts bytes, seconds of a core, or partitions. The connection waits if they exceed the quota.
    pub(crate) fn charge(&self, now: Monotonic, kind: QuotaKind, amount: f64) {
        self.with(kind, |meter| {
            let delay = meter.charge(now, amount);
            meter.throttle(now, delay);
        });
    }

    /// Charges the quota without throttling the connection. Returns the time until the amount is
    /// paid for.
    pub fn charge_quietly(&self, now: Monotonic, kind: QuotaKind, amount: f64) -> Duration {
        let delay = self.with(kind, |meter| meter.charge(now, amount));
        delay.unwrap_or_default()
    }

    /// Adds a wait that is not the whole connection's to the metrics.
    pub fn note_wait(&self, kind: QuotaKind, wait: Duration) {
        self.with(kind, |meter| meter.report(wait));
    }

    /// The connection waits until the debt of all that share this quota is paid.
    pub(crate) fn throttle_for_debt(&self, now: Monotonic, kind: QuotaKind) {
        self.with(kind, |meter| meter.throttle(now, meter.debt(now)));
    }

    /// How long it takes until all that share this quota owe nothing.
    pub fn debt(&self, now: Monotonic, kind: QuotaKind) -> Duration {
        let debt = self.with(kind, |meter| meter.debt(now));
        debt.unwrap_or_default()
    }

    /// How much may be used without a debt. It is negative while there is one, and infinite without a quota.
    pub(crate) fn balance(&self, now: Monotonic, kind: QuotaKind) -> f64 {
        let balance = self.with(kind, |meter| {
            let missing = meter.missing(now).as_secs_f64();
            (BURST.as_secs_f64() - missing) * meter.per_second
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
        let until = state.meters.iter().map(|m| m.throttled_until).max();
        until.map_or(Duration::ZERO, |until| until.since(now))
    }

    fn with<O>(&self, kind: QuotaKind, visit: impl FnOnce(&mut Meter) -> O) -> Option<O> {
        let mut state = self.0.borrow_mut();
        state.meters.iter_mut().find(|m| m.kind == kind).map(visit)
    }
}

impl Meter {
    fn new(kind: QuotaKind, limit: f64, own: Arc<Usage>) -> Self {
        Self {
            kind,
            per_second: match kind {
                QuotaKind::Request => limit / 100.0,
                _ => limit,
            },
            own,
            common: None,
            stage: Stage::New,
            throttled_until: Monotonic::default(),
            unreported: Duration::ZERO,
        }
    }

    fn charge(&mut self, now: Monotonic, amount: f64) -> Duration {
        let cost = Duration::try_from_secs_f64(amount / self.per_second);
        let debt_max = match self.kind {
            QuotaKind::Request => REQUEST_DEBT_MAX,
            _ => Duration::MAX,
        };
        let cost = cost.unwrap_or(Duration::MAX);
        if std::mem::replace(&mut self.stage, Stage::Charged) != Stage::Charged {
            self.own.first_requests.charge(now, cost, debt_max);
        }
        let common = self
            .common
            .as_ref()
            .map(|common| common.all.charge(now, cost, debt_max.min(BURST)));
        self.own
            .all
            .charge(now, cost, debt_max)
            .max(common.unwrap_or_default())
    }

    fn missing(&self, now: Monotonic) -> Duration {
        let common = self.common.as_ref().map(|common| common.all.missing(now));
        self.own.all.missing(now).max(common.unwrap_or_default())
    }

    fn debt(&self, now: Monotonic) -> Duration {
        self.missing(now).saturating_sub(BURST)
    }

    fn throttle(&mut self, now: Monotonic, delay: Duration) {
        let before = self.throttled_until.max(now);
        let until = before.max(now + delay);
        self.throttled_until = until;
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
