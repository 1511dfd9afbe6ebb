//! What the handlers of one core share.

use std::time::Duration;

use corelog_broker::Broker;
use corelog_wire::native::Api;

use super::board::Board;
use crate::access::Access;
use crate::connection::{ApiId, Meter, Session};
use crate::operation::{Memory, RollCalls};
use crate::quota::Ledger;

/// Where clients reach the cores of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    pub host: String,
    /// Of core 0; the others have the ports after it.
    pub port: u16,
}

impl Address {
    /// The port of each core.
    pub(super) fn ports(&self, cores: u16) -> Vec<u16> {
        // A start with fewer ports than cores was refused.
        (0..cores)
            .map(|core| self.port.saturating_add(core))
            .collect()
    }
}

/// One a core, shared by its connections.
pub(super) struct Context {
    pub(super) access: Access,
    pub(super) board: Board,
    pub(super) broker: Broker,
    pub(super) meter: Meter,
    pub(super) address: Address,
    pub(super) ledger: Ledger,
    pub(super) roll_calls: RollCalls,
    /// The largest payload; decompressed batches are bounded by it too.
    pub(super) payload_bytes_max: u32,
    /// After so much silence a subscription sends an empty frame, so that both sides learn of a dead
    /// peer, and the connection is not taken for an idle one.
    pub(super) silence_max: Duration,
}

const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Less where idle connections are closed sooner.
pub(super) fn silence_max(idle_max: Option<Duration>) -> Duration {
    idle_max.map_or(SILENCE_MAX, |idle| (idle / 2).min(SILENCE_MAX))
}

impl Context {
    /// The API of a response, and its first error code.
    pub(super) fn count_outcome(&self, (api, code): (Api, i16)) {
        self.meter.outcome(ApiId::native(api.number()), code);
    }

    pub(super) fn memory<'a>(&'a self, session: &'a Session) -> Memory<'a> {
        Memory {
            broker: &self.broker,
            records: &session.pools().records,
        }
    }
}
