//! Workloads that run the product's nodes with clients, under faults of processes, disks, clocks
//! and the network.
//!
//! Property: the history has no anomaly ([`corelog_history`]), and no two nodes lead a partition in
//! the same epoch. After all faults are healed, every partition accepts and serves records again.
//!
//! A *guarded* workload injects only the faults that a cluster must survive without an operator.
//! Start reading at `run.rs`.

mod absence;
mod acls;
mod bulk;
mod changes;
mod client;
mod client_mix;
mod cut;
mod degraded;
mod final_checks;
mod guarded;
mod hang;
mod logging;
mod nemesis;
mod node;
mod operator;
mod pause/*>outage*/;
mod permits;
mod repair;
mod run;
mod settings;
mod short_lived/*>topic_churn*/;
mod steady/*>steady_load*/;
mod switch;
mod tail/*>tail_latency*/;
mod testbed;
mod topics;
mod unguarded;
mod yielding;

pub use absence::absence;
pub use bulk::bulk_percent;
pub use cut::cut;
pub use degraded::{Answers, Endured, LASTING_FAULTS, degraded};
pub use hang::hang;
pub use nemesis::Fault;
pub use pause::{Loss, pause};
pub use permits::{Cleanup, Delusion, WaitEnds, compaction_without_a_replica, permits};
pub use repair::{Repair, Repaired, repair};
pub use run::{Changed, Report, Setting, run};
pub use steady::Felt;
pub use switch::{SwitchCounts, SwitchReport, switches};
pub use tail::tail;
pub use testbed::Harm;
pub use unguarded::{Ending, Feeders, Mirrored, Survived, mirrored, unguarded, unguarded_plan};
pub use yielding::{Copied, Copying, yielding};
