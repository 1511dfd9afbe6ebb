//! The state that the native handlers of one core share.

use std::time::Duration;

use corelog_broker::Broker;
use corelog_wire::native::Outbound;

use super::board::Board;
use crate::access::Access;
use crate::connection::{ApiId, Meter, Session};
use crate::operation::{Memory, RollCalls};
use crate::quota::Ledger;

/// The advertised address of this node's native listener, which has one port per core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address/*>NativeAddress*/ {
    pub host: String,
    /// The port of core 0. The other cores have the following ports.
    pub port: u16,
}

impl Address {
    /// Returns the port of each core.
    pub(super) fn ports(&self, cores: u16) -> Vec<u16> {
        // The sum never saturates: a node refuses to start if its ports would not fit.
        (0..cores)
            .map(|core| self.port.saturating_add(core))
            .collect()
    }
}

/// The state that all connections of the native listener share on one core.
pub(super) struct Context/*>NativeContext*/ {
    pub(super) access: Access,
    pub(super) board/*>route_cache*/: Board,
    pub(super) broker: Broker,
    pub(super) meter: Meter,
    /// The address that is advertised to clients.
    pub(super) address: Address,
    pub(super) ledger: Ledger,
    /// Checks that the other nodes are alive before a client is directed to one.
    pub(super) roll_calls: RollCalls,
    /// The size limit of a request's payload, and of a decompressed batch.
    pub(super) payload_bytes_max: u32,
    /// The time without frames after which a subscription sends an empty one. So both sides detect
    /// a dead peer, and the connection is not closed as idle.
    pub(super) silence_max/*>keepalive_interval*/: Duration,
}

/// The longest time that a subscription goes without sending a frame.
const SILENCE_MAX/*>KEEPALIVE_INTERVAL_MAX*/: Duration = Duration::from_secs(30);

/// Returns the keepalive interval of subscriptions: half of the idle timeout, and at most
/// [`SILENCE_MAX`].
pub(super) fn silence_max/*>keepalive_interval*/(idle_max: Option<Duration>) -> Duration {
    idle_max.map_or(SILENCE_MAX, |idle| (idle / 2).min(SILENCE_MAX))
}

impl Context {
    /// Counts the first error code of a response in the metrics.
    pub(super) fn count_outcome(&self, message: &impl Outbound) {
                let (api, code) = message.outcome();
        self.meter.outcome(ApiId::native(api.number()), code);
    }

    /// Returns the broker and the memory pool with which this session reads records.
    pub(super) fn memory/*>read_memory*/<'a>(&'a self, session: &'a Session) -> Memory<'a> {
        Memory {
            broker: &self.broker,
            records: &session.pools().records,
        }
    }
}
