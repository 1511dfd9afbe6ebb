//! The quota of new connections per address (KIP-612).

use std::net::IpAddr;
use std::time::Duration;

use corelog_base::{Monotonic, Principal};
use corelog_cluster::{Quota, QuotaKind};
use corelog_metrics::tallies::THROTTLED_SECONDS;

use super::bucket::BURST;
use super::ledger::{Holder, Ledger};

/// A connection that would wait longer is closed.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// One per node. It has its own ledger, so a flood of addresses takes no bucket from a user.
#[derive(Default, Debug)]
pub(crate) struct ConnectionRates(Ledger);

impl ConnectionRates {
    /// How long a new connection waits. None if it is refused, and then it doesn't count.
    pub(crate) fn admit(
        &self,
        now: Monotonic,
        address: IpAddr,
        per_second: f64,
    ) -> Option<Duration> {
        // Nobody has logged in yet, and the address takes the place of the client id.
        let quota = Quota {
            limit: per_second,
            is_per_user: false,
            is_per_client_id: true,
        };
        let holder = Holder {
            principal: &Principal::anonymous(),
            client_id: &address.to_string(),
        };
        let usage = self.0.bucket(now, QuotaKind::Connection, quota, holder);
        let cost = Duration::try_from_secs_f64(per_second.recip()).ok()?;
        if usage.all.missing(now) + cost > BURST + DELAY_MAX {
            return None;
        }
        let delay = usage.all.charge(now, cost, DELAY_MAX);
        THROTTLED_SECONDS.add(QuotaKind::Connection.key(), delay.as_secs_f64());
        Some(delay)
    }
}
