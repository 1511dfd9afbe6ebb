//! The Raft groups of one core, as a state machine. [`Consensus::step`] takes an input, and
//! [`Consensus::flush`] produces the outputs.
//!
//! The crate does no I/O and reads no clock. Its only randomness is a generator that is seeded at
//! the start. It builds on raft-rs 0.7, whose types never leave this crate. raft-rs panics on a
//! message that contradicts the local log, so each message is validated first (`validation.rs`).
//!
//! The caller must follow these rules:
//!
//! - Pass appends to the log in order, and report the log's events in order.
//! - When a journal frame is durable, report the group's last entry in it by
//!   [`ConsensusInput::Persisted`].
//! - When a proposal is refused, treat all later proposals as refused too. The next
//!   [`ConsensusOutput::Leadership`] reports where the log ends.
//! - Call [`Consensus::flush`] no later than [`Consensus::next_deadline`].
//!
//! [`Consensus::log_start_max_for_all`] returns how far the log start may advance before a member
//! needs a snapshot.
//!
//! Start with `machine.rs` (all groups of a core) and `engine.rs` (one group). Each extension to
//! plain Raft has a file:
//!
//! | file | job |
//! |---|---|
//! | `election` | campaigns before the timeout; leader transfer |
//! | `configuration`, `reconfiguration` | voters and learners; joint consensus |
//! | `force` | a forced configuration after the quorum is lost |
//! | `snapshot`, `catch_up` | rebuilding a member; reads from disk for one that lags |
//! | `lost_state`, `contradiction` | lost votes or entries; leaders that conflict with a commit |
//! | `flow`, `commit_notice` | when to resend entries; when to send the commit index |
//! | `lease` | when a quorum last confirmed the leader |
//! | `full_disk` | followers whose disks accept no records |
//! | `quiesce` | idle groups |
//! | `single_voter` | the fast path without replication |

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
#[cfg(test)]
mod random_input_test;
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

pub use api::{
    ConsensusInput, ConsensusLimits, ConsensusOutput, GroupSpec, LogSnapshot, RaftRole, RaftStatus,
    RestoredRaftState, StateLoss,
};
pub use commit_notice::CommitPolicy;
pub use configuration::Configuration;
pub use contradiction::SKIPPED_TERMS_MAX;
pub use machine::Consensus;
pub use message::{MessageDecodeError, PeerMessage};
pub use observation::{ElectionReason, FollowerLag};
pub use piggyback::ProducerLoad;
pub use reconfiguration::TargetConfiguration;
