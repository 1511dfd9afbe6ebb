//! Audits the changes that arrive at the peer listener: those of join tokens and of the certificate
//! authority.

use std::net::SocketAddr;

use corelog_base::{Principal, TimestampMs};

use super::{Audit, Event, Line, Outcome, text};

impl Audit {
    /// The name of the peer listener in audit lines.
    pub const PEERS/*>PEER_LISTENER*/: &str = "peers";

    /// Records a completed change that `principal` has requested through the peer listener.
    pub fn change_by_peer/*>record_peer_change*/(
        &self,
        time: TimestampMs,
        address: SocketAddr,
        principal: &Principal,
        change: &str,
    ) {
        self.put(|| Line {
            principal: Some(text(principal.as_str())),
            address: Some(address),
            listener: Some(text(Self::PEERS)),
            change: Some(text(change)),
            outcome: Some(Outcome::Done),
            ..Line::new(time, Event::Change)
        });
    }
}
