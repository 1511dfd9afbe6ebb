//! The status of the cluster, for the status page and for Kafka's listener.
//!
//! All of its work is done on the housekeeping thread: the history, decoding and merging reports, decompressing records.
//! Core 0 only runs errands, such as asking the other nodes. Start with `desk.rs`.

mod allowance;
mod browse;
mod desk;
mod errand;
mod layout;
mod permission;
mod readers;
mod records;
mod refusal;
mod survey;

pub(crate) use browse::{Position, Search};
pub use desk::Desk;
pub(crate) use records::Filter;
pub(crate) use refusal::Refusal;
