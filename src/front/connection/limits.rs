//! The limits for the connections of one address or principal to a node, and how a refusal is told.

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

/// The connections of a node. The listeners of all its cores get clones of one.
#[derive(Clone, Default, Debug)]
pub struct Census(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// No count is 0, so the open connections bound it.
    counts: Mutex<BTreeMap<Owner, u32>>,
    rates: ConnectionRates,
    /// By [`Limit`].
    complaints: [Complaints; Limit::ALL.len()],
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Owner {
    Address(IpAddr),
    Principal(Principal),
}

#[derive(Clone, Copy)]
enum Limit {
    Core,
    Address,
    Principal,
    Rate,
}

/// Of one core. A changed limit holds for new connections, and closes no open one.
#[derive(Clone)]
pub(super) struct Limits {
    broker: Broker,
    census: Census,
}

/// One connection of an owner, until this is dropped.
pub(super) struct Counted(Census, Owner);

impl Limits {
    pub(super) fn new(broker: &Broker, census: &Census) -> Self {
        for limit in Limit::ALL {
            CONNECTIONS_LIMITED.add(limit.name(), 0.0);
        }
        Self {
            broker: broker.clone(),
            census: census.clone(),
        }
    }

    /// None if the connection is refused.
    pub(super) fn count_address(&self, address: IpAddr) -> Option<Counted> {
        let count_max = self
            .broker
            .image(|image| image.broker_settings().connections.of_address(address));
        self.count(Owner::Address(address), Limit::Address, count_max)
    }

    /// None if the connection is refused.
    pub(super) fn count_principal(&self, principal: Principal) -> Option<Counted> {
        let count_max = self
            .broker
            .image(|image| image.broker_settings().connections.per_user);
        self.count(Owner::Principal(principal), Limit::Principal, count_max)
    }

    /// How long a new connection waits for its address's quota. None if it is refused.
    pub(super) fn pace(&self, address: IpAddr) -> Option<Duration> {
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

    pub(super) fn note_full_core(&self, closed: IpAddr, count_max: u32) {
        self.tell(&Owner::Address(closed), Limit::Core, count_max.into());
    }

    fn count(&self, owner: Owner, limit: Limit, count_max: u32) -> Option<Counted> {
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

    /// A client can't be told why it is refused, so the log says it.
    fn tell(&self, owner: &Owner, limit: Limit, value: f64) {
        let name = limit.name();
        let now = self.broker.runtime().wall();
        CONNECTIONS_LIMITED.add(name, 1.0);
        let Some(skipped) = self.census.0.complaints[limit as usize].admit(now) else {
            return;
        };
        let (who, unit) = match limit {
            Limit::Core => ("this core", "connections"),
            Limit::Address | Limit::Principal => ("it", "connections"),
            Limit::Rate => ("it", "new connections per second"),
        };
        tracing::warn!(
            skipped,
            "closed a connection from {owner}: {who} has reached its limit of {value} {unit}. Look for a client \
             that leaks connections, or raise {name}"
        );
    }
}

impl Census {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<Owner, u32>> {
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

    /// Of the setting or the quota.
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
