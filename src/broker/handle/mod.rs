//! The operations that the listeners call, one per file. Most group their partitions by owning
//! core, send one request to each core, and gather the replies.

mod admin;
mod broker;
mod coordinate;
mod elections;
mod fetch;
mod file/*>config_file*/;
mod health;
mod leaderless;
mod mirror;
mod produce;
mod repair;
mod routing;
mod sample;
mod scatter/*>partitions*/;
mod status;
mod transactions;

pub use broker::{Broker, Stats};
pub use elections::LEADER_WAIT_MAX;
pub use mirror::SubmittedMirror;
pub use produce::SubmittedProduce;
