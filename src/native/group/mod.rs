//! A consumer that is a member of a group (KIP-848).
//!
//! One background task (`session.rs`) sends the heartbeats, finds where new partitions start, and
//! commits automatically. The handle reads, and learns of changes from one flag that it checks
//! before each record. A poll never waits for the coordinator, so it can be cancelled anywhere.
//! `membership.rs` has the state that the two sides share.

mod builder;
mod commits;
mod handle;
mod heartbeats;
mod polls;
mod session;
mod starts;

pub use builder::{Commit, GroupConsumerBuilder};
pub use handle::{Event, GroupConsumer};
