//! The status of the cluster, for the status page and for Kafka's listener.
//!
//! The work is done outside the cores, from the housekeeping thread: keeping the history, decoding
//! and merging reports, and decompressing records. Core 0 only executes the requests that need the
//! broker, such as queries to other nodes.
//!
//! A *viewer* is a client of the status page or of `corelog top`. Start reading at [`Desk`].

mod allowance/*>quotas*/;
mod breakdown;
mod browse;
mod description/*>group_snapshot*/;
mod desk/*>service*/;
mod errand/*>core_requests*/;
mod groups;
mod layout/*>topology*/;
mod listing;
mod lookup;
mod permission;
mod readers/*>audited_reads*/;
mod records;
mod refusal/*>error*/;
mod survey/*>collector*/;
mod topics;

pub use breakdown::{Backlog, Breakdown, PartitionLag};
pub(crate) use browse::{Position, Search};
pub use desk::Desk;
pub(crate) use listing::Listing;
pub(crate) use records::Filter;
pub(crate) use refusal::Refusal;
