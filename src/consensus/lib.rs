//! The Raft groups of one core, as a machine: `step(now, in)` and `flush(now) -> out`.
//!
//! No I/O, no clock, no randomness but a generator seeded at start; on raft-rs 0.7, which never
//! leaves this room. The engine ends the process where a message contradicts what a replica holds,
//! so it only sees messages that were judged (`judge.rs`).
//!
//! The rules that whoever drives it keeps: appends go to the log in their order, and the log's
//! events come back in theirs; `Persisted` for a frame names the group's last entry in it; a
//! proposal that was refused takes all that were proposed after it with it, and the next
//! `Leadership` says where the log ends; `flush` is called when it is [`due`](Consensus::due).
//!
//! [`compactable`](Consensus::compactable) says how far the log may be cut without making a member
//! begin anew.

mod alone;
#[cfg(test)]
mod any_test;
mod api;
mod begin;
mod change;
#[cfg(test)]
mod changing_test;
mod contradiction;
mod durable;
mod engine;
mod fetch;
mod judge;
mod machine;
#[cfg(test)]
mod machine_test;
mod members;
mod memory;
mod message;
#[cfg(test)]
mod message_test;
#[cfg(test)]
mod peers_test;
#[cfg(feature = "planted")]
pub mod planted;
mod ready;
mod rest;
mod roster;
#[cfg(test)]
mod scenario_test;
#[cfg(test)]
mod simulated_node_test;
#[cfg(test)]
mod simulation_test;
mod stand;
mod store;
#[cfg(test)]
mod stuck_test;
mod survive;
mod tell;

pub use api::{Beginning, Forgot, In, Limits, Out, Restored, Role, Spec, Standing};
pub use change::Wish;
pub use machine::Consensus;
pub use message::{MessageError, PeerMessage};
pub use roster::Roster;
