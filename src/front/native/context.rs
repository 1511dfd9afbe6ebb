//! The state that the native handlers of one core share.

use std::time::Duration;

use corelog_broker::Broker;
use corelog_wire::native::Outbound;

use super::route_cache::RouteCache;
use crate::access::AccessControl;
use crate::connection::{ApiId, CheckLender, RequestMeter};
use crate::operation::{LivenessProbe, SchemaVerifier};
use crate::quota::QuotaLedger;

/// The advertised address of this node's native listener, which has one port per core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NativeAddress {
    pub host: String,
    /// The port of core 0. The other cores have the following ports.
    pub port: u16,
}

impl NativeAddress {
    /// Returns the port of each core.
    pub(super) fn ports(&self, cores: u16) -> Vec<u16> {
        // The sum never saturates: a node refuses to start if its ports would not fit.
        (0..cores).map(|core| self.port.saturating_add(core)).collect()
    }
}

/// The state that all connections of the native listener share on one core.
pub(super) struct NativeContext {
    pub(super) access: AccessControl,
    pub(super) route_cache: RouteCache,
    pub(super) broker: Broker,
    /// Lends the checks of large compressed batches to other cores.
    pub(super) lender: CheckLender,
    /// Checks the schemas of batches for topics that validate them.
    pub(super) schemas: SchemaVerifier,
    pub(super) meter: RequestMeter,
    /// The address that is advertised to clients.
    pub(super) address: NativeAddress,
    pub(super) ledger: QuotaLedger,
    /// Checks that the other nodes are alive before a client is directed to one.
    pub(super) liveness_probe: LivenessProbe,
    /// The size limit of a request's payload, and of a decompressed batch.
    pub(super) payload_bytes_max: u32,
    /// The time without frames after which a subscription sends an empty one. So both sides detect
    /// a dead peer, and the connection is not closed as idle.
    pub(super) keepalive_interval: Duration,
}

/// The longest time that a subscription goes without sending a frame.
const KEEPALIVE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The shortest keepalive interval. A connection may be silent for a second, however short the idle
/// timeout is.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Returns the keepalive interval of subscriptions: half of the idle timeout, from
/// [`KEEPALIVE_INTERVAL_MIN`] to [`KEEPALIVE_INTERVAL_MAX`].
pub(super) fn keepalive_interval(idle_max: Option<Duration>) -> Duration {
    idle_max.map_or(KEEPALIVE_INTERVAL_MAX, |idle| {
        (idle / 2).clamp(KEEPALIVE_INTERVAL_MIN, KEEPALIVE_INTERVAL_MAX)
    })
}

impl NativeContext {
    /// Counts the first error code of a response in the metrics.
    pub(super) fn count_outcome(&self, message: &impl Outbound) {
        let (api, code) = message.api_and_error();
        self.meter.count_error(ApiId::native(api.number()), code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keepalive_interval_is_half_of_the_idle_timeout_within_bounds() {
        for (idle_ms, expected_ms) in [(0, 500), (3_000, 1_500), (600_000, 30_000)] {
            let interval = keepalive_interval(Some(Duration::from_millis(idle_ms)));
            assert_eq!(interval, Duration::from_millis(expected_ms));
        }
    }
}
