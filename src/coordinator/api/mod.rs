//! The requests and replies of all coordinators.
//!
//! They are plain data, and do not depend on the state machines. The interface in `coordinator.rs`
//! refers to all of them, and each state machine implements that interface.

pub(crate) mod connection;
pub mod group_requests;
pub(crate) mod groups;
pub(crate) mod mirror;
pub(crate) mod producer;
pub(crate) mod shares;
pub(crate) mod streams;
pub(crate) mod topology;
pub(crate) mod transactions;
pub mod txn_requests;
