//! One core of the broker: its loops, the effects of its shard's steps, its jobs, and its messages
//! to other cores and nodes.
//!
//! This module waits, sends and spawns. The decisions are made below it, in `shard`, `replica`,
//! `replication` and `repair`. Start with `loops.rs` and `inbox.rs`, where all events come in, and
//! `effects.rs`, where all results go out.

mod announce;
#[cfg(test)]
mod announce_test;
mod clock_file;
pub(crate) mod controller;
pub(crate) mod lookups;
mod peer_response;
// "Core" means a CPU core, as everywhere else.
#[allow(clippy::module_inception)]
mod core;
#[cfg(test)]
mod core_test;
mod disk_report;
mod driver;
mod effects;
#[cfg(test)]
mod findings_test;
mod forward;
pub(crate) mod health;
pub(crate) mod inbox;
pub(crate) mod inspect;
mod jobs;
mod loops;
#[cfg(test)]
mod mesh_test;
pub(crate) mod peers;
mod pending;
mod permit;
pub(crate) mod preferred_election;
mod raft_sender;
#[cfg(test)]
mod reads_test;
pub(crate) mod sampling;
#[cfg(test)]
mod sampling_test;
mod scatter;
#[cfg(test)]
mod stale_coordinator_test;
mod start;
#[cfg(test)]
pub(crate) mod testing;
mod tier;
mod transport;
mod watches;
pub(crate) mod witness;

pub(crate) use core::{Core, FetcherState};
pub(crate) use forward::call_leader;
pub(crate) use pending::PendingReply;
pub(crate) use permit::{compare_clocks, ensure_name_lease, wait_for_permit};
pub(crate) use scatter::{
    SCATTER_WAIT_MAX, remote_leader, route, scatter, store_outcomes, write_markers,
};
pub use start::{BrokerSetup, MeshEndpoint, OpenedBroker, build_mesh};
pub use tier::Tiering;
pub use transport::{BrokerTransport, FramePriority, NoPeers};
pub(crate) use watches::change_watches;
