//! Audits the changes that arrive at the peer listener: those of join tokens and of the certificate
//! authority.

use std::net::SocketAddr;

use corelog_base::{Principal, TimestampMs};

use super::{AuditEvent, AuditLine, AuditLog, AuditOutcome, audit_text};

impl AuditLog {
    /// The name of the peer listener in audit lines.
    pub const PEER_LISTENER: &str = "peers";

    /// Records a completed change that `principal` has requested through the peer listener.
    pub fn record_peer_change(
        &self,
        time: TimestampMs,
        address: SocketAddr,
        principal: &Principal,
        change: &str,
    ) {
        self.record(|| AuditLine {
            principal: Some(audit_text(principal.as_str())),
            address: Some(address),
            listener: Some(audit_text(Self::PEER_LISTENER)),
            change: Some(audit_text(change)),
            outcome: Some(AuditOutcome::Done),
            ..AuditLine::new(time, AuditEvent::Change)
        });
    }
}
