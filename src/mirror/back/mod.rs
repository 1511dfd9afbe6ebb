//! Reverse mirroring to Apache Kafka, which lets no client choose an offset.
//!
//! The offsets stay equal as long as exactly one record or marker is appended for each offset of
//! corelog. So a write with an unknown outcome is never retried: Kafka's log determines where to
//! resume. Nothing here deletes a record.
//!
//! `digest`, `lease`, `rebatch` and `position` contain the rules, and do no I/O.

mod follower/*>supervisor*/;
mod history/*>digest*/;
mod hold/*>lease*/;
mod kafka;
#[cfg(test)]
mod model_test;
mod new_offsets;
mod partition;
mod piece/*>rebatch*/;
mod position;
mod reader;
mod writer;

pub use follower::follow;
pub use kafka::check;
pub use new_offsets::copy_with_new_offsets;
