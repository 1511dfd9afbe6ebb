//! Reads records.
//!
//! Start with `consumer.rs`, which returns decoded records. `raw_fetch.rs` is for callers that need
//! the batches as they are stored.

mod assignment;
#[expect(clippy::module_inception, reason = "the main type of this folder")]
mod consumer;
mod cursor;
mod fetch_request;
mod fetched_batches;
mod raw_fetch;

pub use assignment::{Assignment, ConsumerOptions, ConsumerStart, OffsetResetPolicy};
pub use consumer::Consumer;
pub use fetch_request::{FetchLimits, PartitionToFetch};
pub use fetched_batches::ConsumedRecord;
pub use raw_fetch::RawPartitionData;
