//! Limits the connections of one address or principal to a node, and reports refusals. Also counts
//! the connections that produce or fetch on each core.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::{CoreId, Principal};
use corelog_broker::Broker;
use corelog_cluster::{ConnectionLimits, QuotaKind};
use corelog_metrics::process_wide::CONNECTIONS_LIMITED;

use crate::quota::ConnectionRateLimiter;
use crate::tls::LogRateLimiter;

/// Counts a node's connections by address, principal and core, and tracks their creation rates. The
/// listeners of all cores share one through clones.
#[derive(Clone, Default, Debug)]
pub struct ConnectionRegistry(Arc<ConnectionCounts>);

/// The node-wide state behind a [`ConnectionRegistry`].
#[derive(Debug)]
struct ConnectionCounts {
    /// The number of open connections per owner. An entry is removed at 0, so the open connections
    /// bound the map.
    counts: Mutex<BTreeMap<ConnectionOwner, u32>>,
    rates: ConnectionRateLimiter,
    /// Rate-limits the warnings about refused connections, indexed by [`ConnectionLimitKind`].
    log_limiters: [LogRateLimiter; ConnectionLimitKind::ALL.len()],
}

/// An address, a principal or a core whose connections are counted together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum ConnectionOwner {
    Address(IpAddr),
    Principal(Principal),
    /// Only the connections that have produced or fetched count for their core.
    Core(CoreId),
}

/// A limit because of which a connection can be refused.
#[derive(Clone, Copy)]
enum ConnectionLimitKind {
    /// The number of connections per core.
    Core,
    /// The number of connections per IP address.
    Address,
    /// The number of connections per principal.
    Principal,
    /// The rate of new connections per IP address.
    Rate,
}

/// Enforces the node's connection limits on one core. A changed limit applies to new connections,
/// and closes no open one.
#[derive(Clone)]
pub(super) struct ConnectionLimiter {
    broker: Broker,
    registry: ConnectionRegistry,
}

/// Counts one connection against its address, principal or core until it is dropped.
pub(super) struct ConnectionCountGuard(ConnectionRegistry, ConnectionOwner);

/// Counts one connection among those that produce or fetch on a core, until it is dropped.
pub(super) struct CorePlacement {
    core: CoreId,
    _guard: ConnectionCountGuard,
}

impl CorePlacement {
    pub(super) fn core(&self) -> CoreId {
        self.core
    }
}

impl ConnectionLimiter {
    /// Creates a limiter that reads its limits from the broker's metadata.
    pub(super) fn new(broker: &Broker, registry: &ConnectionRegistry) -> Self {
        // Export each series from the start, before any connection is refused.
        for limit in ConnectionLimitKind::ALL {
            CONNECTIONS_LIMITED.add(limit.name(), 0.0);
        }

        Self { broker: broker.clone(), registry: registry.clone() }
    }

    /// Counts a new connection against its address. Returns `None` if the address has reached its
    /// limit.
    pub(super) fn admit_address(&self, address: IpAddr) -> Option<ConnectionCountGuard> {
        let count_max = self
            .broker
            .image(|image| image.broker_settings().connections.limit_for_address(address));
        self.admit(ConnectionOwner::Address(address), ConnectionLimitKind::Address, count_max)
    }

    /// Counts a connection against its principal. Returns `None` if the principal has reached its
    /// limit.
    pub(super) fn admit_principal(&self, principal: Principal) -> Option<ConnectionCountGuard> {
        let count_max = self.broker.image(|image| image.broker_settings().connections.per_user);
        self.admit(ConnectionOwner::Principal(principal), ConnectionLimitKind::Principal, count_max)
    }

    /// Charges a new connection to its address's rate quota. Returns how long the connection must
    /// wait, or `None` if it is refused.
    pub(super) fn charge_connection_rate(&self, address: IpAddr) -> Option<Duration> {
        let Some(rate) = self.broker.image(|image| image.quotas().connection_rate(address)) else {
            return Some(Duration::ZERO);
        };

        let delay = self.registry.0.rates.admit(self.broker.runtime().now(), address, rate);
        if delay.is_none() {
            self.report_refusal(
                &ConnectionOwner::Address(address),
                ConnectionLimitKind::Rate,
                rate,
            );
        }
        delay
    }

    /// Reports that a connection from `address` was closed, because the core has no free slot.
    pub(super) fn report_full_core(&self, address: IpAddr, count_max: u32) {
        self.report_refusal(
            &ConnectionOwner::Address(address),
            ConnectionLimitKind::Core,
            count_max.into(),
        );
    }

    /// Counts a connection if its owner has fewer than `count_max`. Otherwise reports the refusal
    /// and returns `None`.
    fn admit(
        &self,
        owner: ConnectionOwner,
        limit: ConnectionLimitKind,
        count_max: u32,
    ) -> Option<ConnectionCountGuard> {
        let mut counts = self.registry.lock_counts();
        let count = counts.get(&owner).copied().unwrap_or(0);
        if count < count_max {
            counts.insert(owner.clone(), count + 1);
            return Some(ConnectionCountGuard(self.registry.clone(), owner));
        }

        // Unlock before the log line, because all cores share this lock.
        drop(counts);
        self.report_refusal(&owner, limit, count_max.into());
        None
    }

    /// Counts a refused connection in the metrics, and logs a rate-limited warning. The log is the
    /// only place for the reason, which can't be sent to the client.
    fn report_refusal(&self, owner: &ConnectionOwner, limit: ConnectionLimitKind, value: f64) {
        let name = limit.name();
        let now = self.broker.runtime().wall();
        CONNECTIONS_LIMITED.add(name, 1.0);

        let Some(skipped) = self.registry.0.log_limiters[limit as usize].admit(now) else {
            return;
        };

        let (subject, unit) = match limit {
            ConnectionLimitKind::Core => ("this core", "connections"),
            ConnectionLimitKind::Address | ConnectionLimitKind::Principal => ("it", "connections"),
            ConnectionLimitKind::Rate => ("it", "new connections per second"),
        };
        tracing::warn!(
            skipped,
            "closed a connection from {owner}: {subject} has reached its limit of {value} {unit}. Look for a client \
             that leaks connections, or raise {name}"
        );
    }
}

impl ConnectionRegistry {
    /// Counts a connection on the core with the fewest that produce or fetch. Among equal cores, it
    /// takes `preferred`, or else `current` or the next one after it.
    ///
    /// It chooses and counts under one lock, so simultaneous connections get different cores.
    pub(super) fn place(
        &self,
        current: CoreId,
        core_count: u16,
        preferred: Option<CoreId>,
    ) -> CorePlacement {
        let mut counts = self.lock_counts();
        let others = (current.0..core_count).chain(0..current.0).map(CoreId);
        let cores = preferred.into_iter().chain(others);
        let least_loaded = cores.min_by_key(|core| counts.get(&ConnectionOwner::Core(*core)));
        self.count_placement(&mut counts, least_loaded.unwrap_or(current))
    }

    /// Counts a connection among those that produce or fetch on `core`.
    pub(super) fn place_on(&self, core: CoreId) -> CorePlacement {
        self.count_placement(&mut self.lock_counts(), core)
    }

    /// Adds a connection to a core's entry in the locked counts.
    fn count_placement(
        &self,
        counts: &mut BTreeMap<ConnectionOwner, u32>,
        core: CoreId,
    ) -> CorePlacement {
        let owner = ConnectionOwner::Core(core);
        *counts.entry(owner.clone()).or_default() += 1;
        CorePlacement { core, _guard: ConnectionCountGuard(self.clone(), owner) }
    }

    /// Locks the connection counts, even if the mutex is poisoned.
    fn lock_counts(&self) -> MutexGuard<'_, BTreeMap<ConnectionOwner, u32>> {
        self.0.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for ConnectionCounts {
    fn default() -> Self {
        Self {
            counts: Mutex::default(),
            rates: ConnectionRateLimiter::default(),
            log_limiters: ConnectionLimitKind::ALL.map(|_| LogRateLimiter::new()),
        }
    }
}

impl ConnectionLimitKind {
    const ALL: [Self; 4] = [Self::Core, Self::Address, Self::Principal, Self::Rate];

    /// Returns the name of the setting or quota that configures this limit.
    fn name(self) -> &'static str {
        match self {
            Self::Core => "kafka.connections_max",
            Self::Address => ConnectionLimits::PER_ADDRESS,
            Self::Principal => ConnectionLimits::PER_USER,
            Self::Rate => QuotaKind::Connection.key(),
        }
    }
}

impl fmt::Display for ConnectionOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::Principal(principal) => write!(f, "{}", principal.as_str().escape_debug()),
            Self::Core(core) => write!(f, "core {core}"),
        }
    }
}

impl Drop for ConnectionCountGuard {
    fn drop(&mut self) {
        let mut counts = self.0.lock_counts();
        match counts.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&self.1),
        }
    }
}
