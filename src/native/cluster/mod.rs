//! A client's view of its cluster, and how that view stays up to date.
//!
//! Up to three nodes push their changes (`watcher.rs`). `routes.rs` merges their reports on the
//! topics that producers and consumers watch, and `nodes.rs` their reports on each other. While no
//! node pushes, the client requests metadata after each failure.
//!
//! Nothing here decides whether a record is written or read twice. A wrong route only costs an
//! error response and a retry.

#[allow(clippy::module_inception)]
mod cluster;
mod home;
mod metadata_update;
mod nodes;
mod pool;
mod routes;
mod watcher;

pub(crate) use cluster::{ClusterView, WatchedTopic};
pub(crate) use home::HomeConnection;
pub(crate) use metadata_update::MetadataUpdate;
pub(crate) use pool::ConnectionPool;
pub(crate) use routes::TopicMetadata;
pub(crate) use watcher::MetadataWatcher;
