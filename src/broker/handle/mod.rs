//! What the listeners call, one file an operation: plan by owning core, ask, gather.

mod admin;
mod broker;
mod coordinate;
mod elections;
mod fetch;
mod file;
mod health;
mod leaderless;
mod mirror;
mod produce;
mod repair;
mod routing;
mod sample;
mod scatter;
mod status;
mod transactions;

pub use broker::{Broker, Stats};
pub use elections::LEADER_WAIT_MAX;
pub use mirror::SubmittedMirror;
pub use produce::SubmittedProduce;
