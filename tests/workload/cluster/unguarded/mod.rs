//! A cluster under a nemesis and an operator who may do anything, also destroy a majority of the disks.
//!
//! Properties:
//! 1. corelog never destroys an acknowledged record that some disk still holds, unless a committed setting or an
//!    operator's command permits it. This is checked at each unlink and truncation, and before each fault that
//!    destroys something ([`audit`]).
//! 2. In the end each replica serves all that is owed, and each partition takes records ([`verdict`]).
//! 3. That needs no command while a quorum's disks were intact. Otherwise a partition may wait if health names a
//!    command, and goes on after that command.
//! 4. No process on a sound disk exits with an error, and no second cluster takes records ([`rivals`]).
//!
//! Committed offsets are owed like records ([`groups`]). In the workload [`mirror`], one topic is a mirror.
//!
//! The nemesis never asks the [`ledger`] what it may do. It only tells what it has done.

mod audit;
mod backup;
mod client;
mod damage;
mod groups;
mod ledger;
mod marks;
mod mirror;
mod mirror_feeder;
mod mirror_history;
mod mirror_source;
mod procedures;
mod recovery;
mod retention;
mod rivals;
mod run;
mod scene;
mod steps;
mod topics;
mod transactions;
mod verdict;

pub use mirror::{Feeders, Mirrored};
pub use run::{Ending, Survived, mirrored, unguarded, unguarded_plan};
