//! The status of the cluster, for the status page and for Kafka's listener.
//!
//! All of its work is done on the housekeeping thread: the history, decoding and merging reports, decompressing records.
//! Core 0 only runs errands, such as asking the other nodes. Start with `desk.rs`.

mod allowance;
mod breakdown;
mod browse;
mod description;
mod desk;
mod errand;
mod groups;
mod layout;
mod listing;
mod lookup;
mod permission;
mod readers;
mod records;
mod refusal;
mod survey;
mod topics;

pub use breakdown::{Backlog, Breakdown, PartitionLag};
pub(crate) use browse::{Position, Search};
pub use desk::Desk;
pub(crate) use listing::Listing;
pub(crate) use records::Filter;
pub(crate) use refusal::Refusal;
