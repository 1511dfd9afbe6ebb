//! The workload `unguarded`: the nemesis and the operator may do anything to a cluster, even
//! destroy a majority of its disks.
//!
//! Properties:
//! 1. corelog never destroys an acknowledged record that some disk still holds, unless a committed
//!    setting or an operator's command permits it. This is checked at each unlink and truncation,
//!    and before each destructive fault ([`audit`]).
//! 2. In the end each replica serves all owed records, and each partition accepts writes
//!    ([`verdict`]).
//! 3. If a quorum's disks stayed intact, the cluster gets there without a command. Otherwise a
//!    partition may wait if health names a command, and must recover after that command.
//! 4. No process on an intact disk exits with an error, and no second cluster accepts records
//!    (`split_brain.rs`).
//! 5. No offset is assigned twice, no consumer skips a record, and all replicas have the same
//!    records, once and in order ([`read_checks`]).
//!
//! A record is *owed* if it was acknowledged, and no fault, setting or command excuses its loss.
//! Committed offsets are owed like records ([`groups`]). In the workload [`mirror`], one topic is a
//! mirror. A third of the seeds have tiered topics ([`tiering`]). Their bucket counts as one more
//! disk.
//!
//! In the workload `recovery`, each seed has recoveries ([`quiet_recovery`]), and consumers that
//! keep their own positions ([`tailing_consumer`]). A quarter of its seeds have a mirror.
//!
//! The [`ledger`] never restricts the nemesis. It only tracks what the nemesis has done.
//!
//! The workload has one to five machines, and these limits. The only I/O error is ENOSPC, also
//! after a short write and from flushes and renames. No backup is restored across a recovery,
//! except in a scripted case. A partition that has lost files on a quorum of its replicas only has
//! to keep the rest on disk, and be named by health.
//!
//! Two histories in one term are not excused, so a rare seed with an undetected restore fails.

mod audit;
mod backup;
mod client;
mod damage;
mod exits;
mod groups;
mod lasting_producer;
mod ledger;
mod limit_scripts;
mod marks;
mod mirror;
mod mirror_feeder;
mod mirror_history;
mod mirror_source;
mod procedures;
mod quiet_recovery;
mod read_checks;
mod recovery;
mod resuming_consumer;
mod retention;
mod run;
mod scenario;
mod scripts;
mod split_brain;
mod steps;
mod tailing_consumer;
mod tier_consumer;
mod tier_restore;
mod tier_scripts;
mod tiering;
mod topics;
mod transactions;
mod verdict;

pub use limit_scripts::LimitScript;
pub use mirror::{FeederMode, MirrorCounts};
pub use run::{UnguardedOutcome, UnguardedReport, mirrored, recoveries, unguarded, unguarded_plan};
pub use scripts::{UnguardedScript, unguarded_script};
pub use tiering::{TierCounts, has_bucket};
