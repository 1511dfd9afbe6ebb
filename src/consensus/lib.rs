//! The Raft groups of one core, as a machine: `step(now, in)` and `flush(now) -> out`.
//!
//! No I/O, no clock, no randomness but a generator seeded at start; on raft-rs 0.7, which never
//! leaves this crate. The engine ends the process where a message contradicts what a replica holds,
//! so it only sees messages that were validated (`validation.rs`).
//!
//! The rules that whoever drives it keeps: appends go to the log in their order, and the log's
//! events come back in theirs; `Persisted` for a frame names the group's last entry in it; a
//! proposal that was refused takes all that were proposed after it with it, and the next
//! `Leadership` says where the log ends; `flush` is called when it is [`due`](Consensus::due).
//!
//! [`compactable`](Consensus::compactable) says how far the log may be cut without making a member
//! need a snapshot.
//!
//! Start with `machine.rs` (all groups of a core) and `engine.rs` (one group). Each addition to plain Raft has a file:
//!
//! | file | job |
//! |---|---|
//! | `election` | campaigns before the timeout; leader transfer |
//! | `configuration`, `reconfiguration` | voters and learners; joint consensus |
//! | `force` | a forced configuration after the quorum is lost |
//! | `snapshot`, `catch_up` | rebuilding a member; reads from disk for one that lags |
//! | `lost_state`, `contradiction` | replicas that have lost votes or entries; leaders that disagree with a commit |
//! | `full_disk` | followers whose disks take no records |
//! | `quiesce` | idle groups |
//! | `single_voter` | the fast path without replication |

#[cfg(test)]
mod any_test;
mod api;
mod catch_up;
mod commit_notice;
mod configuration;
mod contradiction;
mod durability;
mod election;
mod engine;
mod flow;
mod force;
mod full_disk;
mod lease;
mod lost_state;
mod machine;
#[cfg(test)]
mod machine_test;
mod members;
mod message;
#[cfg(test)]
mod message_test;
mod observation;
#[cfg(test)]
mod peers_test;
mod piggyback;
#[cfg(debug_assertions)]
pub mod planted;
mod proposals;
#[cfg(test)]
mod proposals_test;
mod queries;
mod quiesce;
mod ready;
mod reconfiguration;
#[cfg(test)]
mod reconfiguration_test;
#[cfg(test)]
mod recorded_test;
#[cfg(test)]
mod scenario_test;
#[cfg(test)]
mod simulated_node_test;
#[cfg(test)]
mod simulation_test;
mod single_voter;
mod snapshot;
mod store;
#[cfg(test)]
mod stuck_test;
mod validation;

pub use api::{In, Limits, LogSnapshot, Out, Restored, Role, Spec, Standing, StateLoss};
pub use configuration::Configuration;
pub use contradiction::SKIPPED_TERMS_MAX;
pub use machine::Consensus;
pub use message::{MessageError, PeerMessage};
pub use observation::{ElectionReason, FollowerLag};
pub use piggyback::Strain;
pub use reconfiguration::TargetConfiguration;
