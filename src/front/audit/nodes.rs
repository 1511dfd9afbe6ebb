//! Changes that come by the port for peers: join tokens, and the authority.

use std::net::SocketAddr;

use corelog_base::{Principal, TimestampMs};

use super::{Audit, Event, Line, Outcome, text};

impl Audit {
    /// The name of the port for peers in the audit log.
    pub const PEERS: &str = "peers";

    pub fn change_by_peer(
        &self,
        time: TimestampMs,
        address: SocketAddr,
        by: &Principal,
        change: &str,
    ) {
        self.put(|| Line {
            principal: Some(text(by.as_str())),
            address: Some(address),
            listener: Some(text(Self::PEERS)),
            change: Some(text(change)),
            outcome: Some(Outcome::Done),
            ..Line::new(time, Event::Change)
        });
    }
}
