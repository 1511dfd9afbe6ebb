//! Finds the broker for each request: cached metadata, connection pools, and back-off.
//!
//! Start with `client.rs`. The folders that build on this one add their own methods to its
//! `Client`.

pub(crate) mod all_brokers;
pub(crate) mod backoff;
mod client;
mod cross_check;
mod last_retry_error;
pub(crate) mod leader_calls;
mod metadata;
pub(crate) mod metadata_request;
pub(crate) mod pool;

pub use client::Client;
pub use last_retry_error::LastRetryError;
pub use metadata::{Broker, Metadata, PartitionMetadata, TopicFilter, TopicMetadata};
