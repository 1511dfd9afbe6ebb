//! `corelog cluster`: reports the nodes' health, and drains, recovers and upgrades them.

pub(crate) mod command;
mod drain;
mod drain_stage;
mod findings;
mod health;
mod hints;
mod log_level;
mod may_stop;
mod moves;
mod recover;
mod upgrade;
