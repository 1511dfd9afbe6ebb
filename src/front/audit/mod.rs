//! The audit log: logins, authorization decisions and metadata changes, as one JSON object per
//! line.
//!
//! The cores and the housekeeping thread put lines into bounded queues, and a dedicated thread
//! writes them. No caller waits for the disk: if a queue is full, the line is dropped and counted.

mod backlog;
mod file;
mod line;
mod nodes/*>peer_changes*/;
mod queue;
mod sums/*>summarizer*/;

#[cfg(test)]
mod audit_test;

pub(crate) use backlog::Fate;
pub use line::Login;
pub(crate) use line::{Event, Line, Outcome, Verdict, cut, text};
pub use queue::{Audit, Reader};
