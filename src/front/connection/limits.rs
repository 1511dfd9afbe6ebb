//! Limits the connections of one address or principal to a node, and reports refusals.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::Principal;
use corelog_broker::Broker;
use corelog_cluster::{ConnectionLimits, QuotaKind};
use corelog_metrics::tallies::CONNECTIONS_LIMITED;

use crate::quota::ConnectionRates;
use crate::tls::Complaints;

/// Counts a node's connections by address and principal, and tracks their creation rates. The
/// listeners of all cores share one through clones.
#[derive(Clone, Default, Debug)]
pub struct Census/*>ConnectionRegistry*/(Arc<Inner>);

/// The node-wide state behind a [`Census`].
#[derive(Debug)]
struct Inner/*>ConnectionCounts*/ {
    /// The number of open connections per owner. An entry is removed at 0, so the open connections
    /// bound the map.
    counts: Mutex<BTreeMap<Owner, u32>>,
    rates: ConnectionRates,
    /// Rate-limits the warnings about refused connections, indexed by [`Limit`].
    complaints/*>log_limiters*/: [Complaints; Limit::ALL.len()],
}

/// An address or a principal whose connections are counted together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Owner/*>ConnectionOwner*/ {
    Address(IpAddr),
    Principal(Principal),
}

/// A limit because of which a connection can be refused.
#[derive(Clone, Copy)]
enum Limit/*>ConnectionLimitKind*/ {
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
pub(super) struct Limits/*>ConnectionLimiter*/ {
    broker: Broker,
    census/*>registry*/: Census,
}

/// Counts one connection against its address or principal until it is dropped.
pub(super) struct Counted/*>ConnectionCountGuard*/(Census, Owner);

impl Limits {
    /// Creates a limiter that reads its limits from the broker's metadata.
    pub(super) fn new(broker: &Broker, registry: &Census) -> Self {
        // Export each series from the start, before any connection is refused.
        for limit in Limit::ALL {
            CONNECTIONS_LIMITED.add(limit.name(), 0.0);
        }
        Self {
            broker: broker.clone(),
            census: registry.clone(),
        }
    }

    /// Counts a new connection against its address. Returns `None` if the address has reached its
    /// limit.
    pub(super) fn count_address/*>admit_address*/(&self, address: IpAddr) -> Option<Counted> {
        let count_max = self
            .broker
            .image(|image| image.broker_settings().connections.of_address(address));
        self.count(Owner::Address(address), Limit::Address, count_max)
    }

    /// Counts a connection against its principal. Returns `None` if the principal has reached its
    /// limit.
    pub(super) fn count_principal/*>admit_principal*/(&self, principal: Principal) -> Option<Counted> {
        let count_max = self
            .broker
            .image(|image| image.broker_settings().connections.per_user);
        self.count(Owner::Principal(principal), Limit::Principal, count_max)
    }

    /// Charges a new connection to its address's rate quota. Returns how long the connection must
    /// wait, or `None` if it is refused.
    pub(super) fn pace/*>charge_connection_rate*/(&self, address: IpAddr) -> Option<Duration> {
        let Some(rate) = self
            .broker
            .image(|image| image.quotas().connection_rate(address))
        else {
            return Some(Duration::ZERO);
        };
        let delay = self
            .census
            .0
            .rates
            .admit(self.broker.runtime().now(), address, rate);
        if delay.is_none() {
            self.tell(&Owner::Address(address), Limit::Rate, rate);
        }
        delay
    }

    /// Reports that a connection from `address` was closed, because the core has no free slot.
    pub(super) fn note_full_core/*>report_full_core*/(&self, address: IpAddr, count_max: u32) {
        self.tell(&Owner::Address(address), Limit::Core, count_max.into());
    }

    /// Counts a connection if its owner has fewer than `count_max`. Otherwise reports the refusal
    /// and returns `None`.
    fn count/*>admit*/(&self, owner: Owner, limit: Limit, count_max: u32) -> Option<Counted> {
        let mut counts = self.census.counts();
        let count = counts.get(&owner).copied().unwrap_or(0);
        if count < count_max {
            counts.insert(owner.clone(), count + 1);
            return Some(Counted(self.census.clone(), owner));
        }
        drop(counts);
        self.tell(&owner, limit, count_max.into());
        None
    }

    /// Counts a refused connection in the metrics, and logs a rate-limited warning. The log is the
    /// only place for the reason, which can't be sent to the client.
    fn tell/*>report_refusal*/(&self, owner: &Owner, limit: Limit, value: f64) {
        let name = limit.name();
        let now = self.broker.runtime().wall();
        CONNECTIONS_LIMITED.add(name, 1.0);
        let Some(skipped) = self.census.0.complaints[limit as usize].admit(now) else {
            return;
        };
        let (subject, unit) = match limit {
            Limit::Core => ("this core", "connections"),
            Limit::Address | Limit::Principal => ("it", "connections"),
            Limit::Rate => ("it", "new connections per second"),
        };
        tracing::warn!(
            skipped,
            "closed a connection from {owner}: {subject} has reached its limit of {value} {unit}. Look for a client \
             that leaks connections, or raise {name}"
        );
    }
}

impl Census {
    /// Locks the connection counts, even if the mutex is poisoned.
    fn counts/*>lock_counts*/(&self) -> MutexGuard<'_, BTreeMap<Owner, u32>> {
        self.0.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            counts: Mutex::default(),
            rates: ConnectionRates::default(),
            complaints: Limit::ALL.map(|_| Complaints::new()),
        }
    }
}

impl Limit {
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

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::Principal(principal) => write!(f, "{}", principal.as_str().escape_debug()),
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        match counts.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&self.1),
        }
    }
}
