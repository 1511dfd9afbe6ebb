//! Clients of the brokers, which behave as real ones do.
//!
//! Each is a task on the clients' machine. What it does and sees goes into the history. All requests go over
//! Kafka's protocol, through the product's listener and handlers. Only a partition's leader is read from some node's memory.

mod consumer;
mod context;
mod coordinator;
mod intruder;
mod lane;
#[cfg(test)]
mod lane_test;
mod offsets;
mod plain;
mod producer;
mod sender;
mod sessions;
mod sharer;
mod transactor;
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
