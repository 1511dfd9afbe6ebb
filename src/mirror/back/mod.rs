//! The way back to Apache Kafka, which lets no client choose an offset.
//!
//! The offsets stay equal while exactly one record or marker is appended for each offset of corelog. So a write with an
//! unknown outcome is never repeated: Kafka's log says where to go on. Nothing here deletes a record.
//!
//! `history`, `hold`, `piece` and `position` are the rules, and do no I/O.

mod follower;
mod history;
mod hold;
mod kafka;
#[cfg(test)]
mod model_test;
mod new_offsets;
mod partition;
mod piece;
mod position;
mod reader;
mod writer;

pub use follower::follow;
pub use kafka::check;
pub use new_offsets::copy_with_new_offsets;
