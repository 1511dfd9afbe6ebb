//! How a node forms a cluster, joins one, or takes its place again after it has lost its disk; and how a member keeps
//! track of the others.
//!
//! Start reading at `bootstrap.rs`. `formation.rs` and `replacement.rs` decide, and do no I/O. Everything runs on the
//! housekeeping thread, except `transport.rs`, `staleness.rs` and one end of `metadata_link.rs`, which run on cores.

mod admission;
pub(crate) mod blank_members;
pub(crate) mod bootstrap;
mod decision;
pub(crate) mod discovery;
pub(crate) mod duplicate;
mod events;
mod formation;
pub(crate) mod formation_driver;
pub(crate) mod metadata_link;
pub(crate) mod monitor;
#[cfg(debug_assertions)]
pub mod planted;
pub(crate) mod query;
pub(crate) mod reclamation;
mod relocation;
pub(crate) mod rendezvous;
mod replacement;
mod responder;
pub(crate) mod secession;
mod sightings;
pub(crate) mod split_brain;
pub(crate) mod staleness;
pub(crate) mod transport;
