//! Simulated Kafka clients, which behave as real ones do.
//!
//! Each client is a task on the clients' host, and records its operations in the history. All
//! requests use Kafka's protocol, and pass through the product's listener and handlers. Only a
//! partition's leader is read directly from a node's memory.

mod batch_queue;
#[cfg(test)]
mod batch_queue_test;
mod consumer;
mod context;
mod coordinator;
mod idempotent_producer;
mod intruder;
mod offsets;
mod plain_producer;
mod sender;
mod sessions;
mod share_consumer;
mod transactional_producer;
mod trimmer;

pub(super) use consumer::{DecodedFetch, consume, consume_from_commits, final_read};
pub(super) use context::ClientContext;
pub(super) use idempotent_producer::produce_idempotently;
pub(super) use intruder::run_intruder;
pub(super) use offsets::commit_offsets;
pub(super) use plain_producer::produce;
pub(super) use share_consumer::{ShareDeliveries, run_share_consumer};
pub(super) use transactional_producer::produce_transactionally;
pub(super) use trimmer::run_trimmer;
