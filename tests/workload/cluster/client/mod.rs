//! Simulated Kafka clients, which behave as real ones do.
//!
//! Each client is a task on the clients' host, and records its operations in the history. All
//! requests use Kafka's protocol, and pass through the product's listener and handlers. Only a
//! partition's leader is read directly from a node's memory.

mod consumer;
mod context;
mod coordinator;
mod intruder;
mod lane/*>batch_queue*/;
#[cfg(test)]
mod lane_test/*>batch_queue_test*/;
mod offsets;
mod plain/*>plain_producer*/;
mod producer/*>idempotent_producer*/;
mod sender;
mod sessions;
mod sharer/*>share_consumer*/;
mod transactor/*>transactional_producer*/;
mod trimmer;

pub(super) use consumer::{Records, consume, log_start, read_all};
pub(super) use context::Context;
pub(super) use intruder::intrude;
pub(super) use offsets::commit;
pub(super) use plain::produce;
pub(super) use producer::produce_idempotently;
pub(super) use sharer::{Deliveries, share};
pub(super) use transactor::transact;
pub(super) use trimmer::trim;
