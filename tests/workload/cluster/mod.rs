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
mod crashes;
mod cut;
mod degraded;
mod final_checks;
mod guarded;
mod hang;
mod logging;
mod nemesis;
mod node;
mod operator;
mod outage;
mod permits;
mod repair;
mod retry;
mod run;
mod settings;
mod steady_load;
mod switch;
mod tail_latency;
mod testbed;
pub mod tiered;
mod topic_churn;
mod topics;
mod unguarded;
mod yielding;

pub use absence::run_absence;
pub use bulk::bulk_percent;
pub use cut::measure_cut_recovery;
pub use degraded::{DegradedReport, HealthVerdictCounts, LASTING_FAULTS, degraded};
pub use hang::measure_disk_hang;
pub use nemesis::Fault;
pub use outage::{OutageKind, measure_outages};
pub use permits::{
    CleanupKind, CompactionWaitEnd, DeletionHazard, check_deletion_permits,
    compaction_beside_a_short_absence, compaction_without_a_replica,
};
pub use repair::{RepairLimit, RepairReport, measure_repair};
pub use run::{ChangeCounts, ClusterReport, ClusterRunOptions, run};
pub use steady_load::ProduceLatency;
pub use switch::{SwitchCounts, SwitchReport, SwitchScript, switches};
pub use tail_latency::measure_tail_latency;
pub use testbed::FaultCounts;
pub use unguarded::{
    FeederMode, LimitScript, MirrorCounts, TierCounts, UnguardedOutcome, UnguardedReport,
    UnguardedScript, has_bucket, mirrored, recoveries, unguarded, unguarded_plan, unguarded_script,
};
pub use yielding::{TransferReport, TransferScenario, measure_yielding};
