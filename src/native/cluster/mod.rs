//! What a client knows of its cluster, and how it stays up to date.
//!
//! Up to three nodes push their changes (`watcher.rs`). `routes.rs` merges what they say of the topics that producers and
//! consumers follow, and `nodes.rs` what they say of each other. A broker from before 0.2.0 pushes nothing, so it is asked
//! after each failure.
//!
//! Nothing here decides whether a record is written or read twice. A wrong route costs a refusal and another try.

mod answer;
#[allow(clippy::module_inception)]
mod cluster;
mod front;
mod nodes;
mod pool;
mod routes;
mod watcher;

pub(crate) use answer::Answer;
pub(crate) use cluster::{Cluster, Followed};
pub(crate) use front::Front;
pub(crate) use pool::Pool;
pub(crate) use routes::Told;
pub(crate) use watcher::Watchers;
