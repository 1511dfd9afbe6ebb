//! The share coordinator (KIP-932), which tracks the delivery of records to share groups.
//!
//! A *share partition* is the state of one group in one partition. It lives in one partition of
//! `__share_group_state`, together with its members' locks. So a record is acquired and
//! acknowledged in one place. Completed records and delivery counts are stored in Kafka's format
//! before an acknowledgement gets its reply. Locks are not stored, so a crash releases them.
//!
//! A group may have a dead-letter topic (KIP-1191). Then a record that is rejected or reaches the
//! delivery limit takes three steps:
//!
//! | step | the next coordinator, after a crash or a new leader |
//! |---|---|
//! | 1. It is stored as *archiving*, and is no longer delivered | writes the dead letter |
//! | 2. The host writes the dead letter | writes the dead letter again |
//! | 3. It is stored as complete | has nothing to do |

mod archiving;
mod dead_letter_queue;
#[cfg(test)]
mod dead_letters_test;
#[cfg(test)]
mod long_steps_test;
mod partition;
#[cfg(test)]
mod random_test;
mod records;
#[cfg(test)]
mod shares_test;
mod snapshot;
mod state;
mod tenure;
#[cfg(test)]
mod testing;
mod throttle;

pub use crate::api::shares::*;
pub use state::ShareCoordinator;
