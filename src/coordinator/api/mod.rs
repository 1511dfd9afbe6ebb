//! The requests and replies of all coordinators.
//!
//! They are plain data, below the state machines: the seam in `coordinator.rs` names all of them, and each machine
//! names the seam.

pub(crate) mod groups;
pub(crate) mod mirror;
pub(crate) mod producer;
pub(crate) mod shares;
pub(crate) mod streams;
pub(crate) mod topology;
pub(crate) mod transactions;
