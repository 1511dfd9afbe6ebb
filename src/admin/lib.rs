//! What operators and their tools call: Kafka's administrative APIs, the status of the cluster, and
//! the HTTP listener with the status page.
//!
//! No produced or fetched record passes this crate, so it is compiled for size, which takes less
//! than half of the time. Connections, logins and the checks of ACLs are those of `corelog-front`.
//!
//! Tests that need a broker are in `tests/simkafka/tests/listeners`.

pub mod http;
mod kafka;
mod status;

pub use kafka::KAFKA_APIS;
pub use status::{Backlog, Breakdown, Desk, PartitionLag};
