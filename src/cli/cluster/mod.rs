//! `corelog cluster`: reports the nodes' health, and configures, drains, recovers and upgrades
//! them. It also moves partitions and elects their leaders.

pub(crate) mod command;
mod config;
mod confirm;
mod cordon;
mod drain;
mod drain_stage;
mod elect;
mod findings;
pub(crate) mod health;
mod hints;
mod log_level;
mod maintenance;
mod may_stop;
pub(crate) mod moves;
mod node_flags;
mod partition_report;
mod partition_selection;
mod reassign;
mod recover;
pub(crate) mod recovery_advice;
mod throttle;
pub(crate) mod upgrade;
