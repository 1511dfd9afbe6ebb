//! How a node forms a cluster, joins one, or rejoins after it has lost its disk, and how a member
//! keeps track of the others.
//!
//! A node is *blank* until its data directory belongs to a cluster. Nodes find each other with two
//! messages. A *query* requests a peer's `Introduction`. An *announcement* is a query that also
//! carries the sender's name, so that the peer can query it back.
//!
//! Start reading at `bootstrap.rs`. `formation.rs` and `replacement.rs` decide, and do no I/O.
//! Everything runs on the housekeeping thread, except `transport.rs`, `staleness.rs` and one end of
//! `metadata_link.rs`, which run on cores. Every Raft frame passes `transport.rs`, so a release
//! compiles this crate for speed.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod admission;
pub mod blank_members;
pub mod bootstrap;
mod decision;
pub mod discovery;
pub mod duplicate;
mod events;
mod formation;
pub mod formation_driver;
pub mod metadata_link;
pub mod monitor;
#[cfg(debug_assertions)]
pub mod planted;
pub mod query;
pub mod raising;
pub mod reclamation;
mod relocation;
pub mod rendezvous;
mod replacement;
pub mod responder;
pub mod secession;
mod sightings;
pub mod split_brain;
pub mod staleness;
pub mod transport;
