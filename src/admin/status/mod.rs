//! The status of the cluster, for the status page and for Kafka's listener.
//!
//! The work is done outside the cores, from the housekeeping thread: keeping the history, decoding
//! and merging reports, and decompressing records. Core 0 only executes the requests that need the
//! broker, such as queries to other nodes.
//!
//! A *viewer* is a client of the status page or of `corelog top`. Start reading at
//! [`StatusService`].

mod audited_reads;
mod breakdown;
mod browse;
mod collector;
mod decoded_search;
mod decoding;
mod error;
mod field_search;
mod findings;
mod group_snapshot;
mod groups;
mod health;
mod listing;
mod log_extents;
mod lookup;
mod newest;
mod permission;
mod quotas;
mod record_ages;
mod record_field;
mod records;
mod scrapes;
mod service;
mod topics;
mod topology;
mod transactions;

pub use breakdown::{ConsumerLag, PartitionBreakdown, PartitionLag};
pub(crate) use browse::{RecordSearch, SearchStart};
pub(crate) use decoding::SchemaDecoding;
pub use decoding::{DecodedField, EncodedField, FieldDecoder, FieldResult};
pub(crate) use error::StatusError;
pub(crate) use field_search::SearchTerm;
pub(crate) use listing::ListQuery;
pub use record_ages::BatchTimestamps;
pub(crate) use records::RecordSearchFilter;
pub use service::StatusService;
