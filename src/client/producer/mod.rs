//! Writes records.
//!
//! `producer.rs` assigns each record to a partition, and `partition_sender.rs` batches and sends
//! them. `raw_write.rs` is for callers that build their own batches.

mod partition_sender;
#[expect(clippy::module_inception, reason = "the main type of this folder")]
mod producer;
mod raw_write;

pub use producer::{Acks, DeliveredRecord, DeliveryFuture, NewRecord, Producer, ProducerOptions};
