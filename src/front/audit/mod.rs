//! The audit log: logins, authorization decisions and metadata changes, as one JSON object per
//! line.
//!
//! The cores and the housekeeping thread put lines into bounded queues, and a dedicated thread
//! writes them. No caller waits for the disk: if a queue is full, the line is dropped and counted.
//!
//! Health warns for ten minutes after a line was dropped. If that line was for an allowed
//! operation, it is written when the connection repeats the operation.
//!
//! An operation that is logged once per connection and resource is logged again after the ACLs
//! change. Beyond about 3,000 resources, a connection gets a line per request. Each `change` is
//! also an INFO line in the node's log, with or without ACLs.

mod backlog;
mod file;
mod line;
mod peer_changes;
mod queue;
mod summarizer;

#[cfg(test)]
mod audit_test;

pub(crate) use backlog::EnqueueOutcome;
pub(crate) use line::{AuditEvent, AuditLine, AuditVerdict, audit_text, truncate_text};
pub use line::{AuditOutcome, AuditedLogin};
pub use queue::{AuditLog, AuditReceiver};
