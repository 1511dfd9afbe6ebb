//! Reverse mirroring to Apache Kafka, which lets no client choose an offset.
//!
//! The offsets stay equal as long as exactly one record or marker is appended for each offset of
//! corelog. So a write with an unknown outcome is never retried: Kafka's log determines where to
//! resume. Nothing here deletes a record.
//!
//! `digest`, `lease`, `rebatch` and `position` contain the rules, and do no I/O.

mod digest;
mod kafka;
mod lease;
#[cfg(test)]
mod model_test;
mod new_offsets;
mod partition;
mod position;
mod reader;
mod rebatch;
mod supervisor;
mod writer;

pub use kafka::check_write_permissions;
pub use new_offsets::copy_with_new_offsets;
pub use supervisor::mirror_to_kafka;
