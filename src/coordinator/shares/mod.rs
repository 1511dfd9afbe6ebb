//! Where share groups (KIP-932) stand in partitions: which records are delivered to whom, how often,
//! and which are done with.
//!
//! The state of one group in one partition lives in one partition of `__share_group_state`, with the
//! locks that its members hold; so a record is acquired and acknowledged in one place. What is done
//! with, and how often the rest was delivered, is stored in Kafka's own records before it is
//! answered; locks are not, for after a crash nobody holds what he has not acknowledged.
//!
//! A group may have a dead-letter topic (KIP-1191). Then a record that is rejected or given up takes three steps:
//!
//! | step | a crash or a new leader after it leaves |
//! |---|---|
//! | 1. It is stored as *archiving*, and delivered no more | the next coordinator writes the dead letter |
//! | 2. The host writes the dead letter | the next coordinator writes the dead letter again |
//! | 3. It is stored as done with | nothing to do |

mod archiving;
#[cfg(test)]
mod dead_letters_test;
mod partition;
mod portion;
#[cfg(test)]
mod random_test;
#[cfg(test)]
mod shares_test;
mod snapshot;
mod state;
mod stored;
mod tenure;
#[cfg(test)]
mod testing;
mod writes;

pub use crate::api::shares::*;
pub use state::Shares;
