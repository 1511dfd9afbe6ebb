//! The interfaces for operators and their tools: Kafka's administrative APIs, the status of the
//! cluster, and the HTTP listener with the status page.
//!
//! This crate is not on the path of produce or fetch requests, so it is optimized for size, which
//! more than halves its compile time. Connections, logins and ACL checks come from `corelog-front`.
//!
//! Tests that need a broker are in `tests/simkafka/tests/listeners`.

mod core_calls;
pub mod http;
mod kafka;
mod status;

pub use core_calls::{CoreCallError, CoreCallQueue};
pub use kafka::KAFKA_APIS;
pub use status::{
    BatchTimestamps, ConsumerLag, DecodedField, EncodedField, FieldDecoder, FieldResult,
    PartitionBreakdown, PartitionLag, StatusService,
};
