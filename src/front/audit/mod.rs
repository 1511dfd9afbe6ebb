//! The audit log: who did what from where, allowed or refused, as one JSON object per line.
//!
//! Cores and the housekeeping thread put lines into one bounded queue. A thread of its own encodes and writes them.
//! Nobody ever waits for the log: a line that finds the queue full is dropped and counted.

mod file;
mod line;
mod queue;

#[cfg(test)]
mod audit_test;

pub use line::Login;
pub(crate) use line::{Event, Line, Outcome, Verdict, text};
pub use queue::{Audit, Reader};
