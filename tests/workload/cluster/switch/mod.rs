//! The workload `switch`: the code of `corelog mirror` runs between two clusters, and clients
//! switch between them several times. A *switch* is a promotion, a failback or a failover.
//!
//! Properties:
//! - After a planned switch, clients see the same topics, settings, records and offsets as before,
//!   except for the differences that the command has reported and the operator has accepted.
//! - A failover loses only the latest changes, and no record that the standby had. It never makes
//!   aborted records visible.
//! - The mirror changes nothing at the primary, and no offset that a client has committed.
//! - A switch between healthy clusters succeeds, unless it names an *obstacle*: a topic or group
//!   that gives it a valid reason to refuse.
//!
//! Start reading in `run.rs`. `ledger.rs` has the expected state, and `checker.rs` compares the
//! primary with it. `excuses.rs` and `refusals.rs` have all that is let through.
//!
//! Each cluster has one node, except that one or both have three in a fifth of the seeds. A seed
//! has two to four switches, and each must end within 90 s if there is no fault. After a failover,
//! the source returns and becomes the standby. The workload has no Apache Kafka, ACLs, group
//! members, share groups, restored backups, chains, buckets, lost disks or `--new-offsets`.

mod checker;
mod excuses;
mod history;
mod ledger;
mod operator;
mod pair;
mod producer;
mod refusals;
mod run;
mod scripts;
mod steps;

pub use operator::SwitchCounts;
pub use run::{SwitchReport, switches};
pub use scripts::SwitchScript;
