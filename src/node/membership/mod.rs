//! How a node forms a cluster, joins one, or rejoins after it has lost its disk, and how a member
//! keeps track of the others.
//!
//! A node is *blank* until its data directory belongs to a cluster. Nodes find each other with two
//! messages. A *query* requests a peer's `Introduction`. An *announcement* is a query that also
//! carries the sender's name, so that the peer can query it back.
//!
//! Start reading at `bootstrap.rs`. `formation.rs` and `replacement.rs` decide, and do no I/O.
//! Everything runs on the housekeeping thread, except `transport.rs`, `staleness.rs` and one end of
//! `metadata_link.rs`, which run on cores.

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
pub(crate) mod raising;
pub(crate) mod reclamation;
mod relocation;
pub(crate) mod rendezvous;
mod replacement;
pub(crate) mod responder;
pub(crate) mod secession;
mod sightings;
pub(crate) mod split_brain;
pub(crate) mod staleness;
pub(crate) mod transport;
