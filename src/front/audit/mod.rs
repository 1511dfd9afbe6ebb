//! The audit log: who did what from where, allowed or refused, as one JSON object per line.
//!
//! Cores and the housekeeping thread put lines into bounded queues. A thread of its own writes them.
//! Nobody ever waits for the disk: a line that finds its queue full is dropped and counted.

mod backlog;
mod file;
mod line;
mod nodes;
mod queue;
mod sums;

#[cfg(test)]
mod audit_test;

pub(crate) use backlog::Fate;
pub use line::Login;
pub(crate) use line::{Event, Line, Outcome, Verdict, cut, text};
pub use queue::{Audit, Reader};
