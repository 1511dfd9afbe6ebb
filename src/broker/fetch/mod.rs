//! What one consumer's fetches know of its partitions, and the decisions that follow from it: which
//! partitions to read, how much of each, and how long to wait.
//!
//! It lives on the core of the consumer's connection. It sends nothing and never waits:
//! `handle/fetch.rs` does both.
//!
//! | file | job |
//! |---|---|
//! | `cursor` | one partition: the position, the last read, and the watch |
//! | `cursor_set` | all partitions of a consumer, and those that have changed |
//! | `budget` | divides a response's size among the partitions |
//! | `allowance` | the memory for a response's records |
//! | `record_memory` | the interface through which a listener supplies that memory |

mod allowance;
mod budget;
mod cursor;
mod cursor_set;
#[cfg(test)]
mod cursor_set_test;
mod record_memory;

pub(crate) use allowance::ReadAllowance;
pub(crate) use cursor_set::{CursorSet, NoticeOutcome, PlannedRead, WaitDecision};
pub use record_memory::{RecordMemory, UNRESERVED_RESPONSE_BYTES_MAX};
