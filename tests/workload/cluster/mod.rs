//! Nodes of the broker's own code, with clients, under every fault that leaves the disks whole.
//!
//! Property: the history has no anomaly ([`corelog_history`]), no two nodes lead a partition in one
//! epoch, and once everything is healed, every partition takes and gives records again.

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
mod pause;
mod permits;
mod repair;
mod run;
mod settings;
mod short_lived;
mod steady;
mod switch;
mod tail;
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
