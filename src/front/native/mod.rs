//! The listener for corelog's native protocol, which translates its requests into the broker's
//! operations.
//!
//! It runs on every core, and each core has its own port. So a client connects to the core that
//! owns a partition, and its batches reach the shard without crossing cores.
//!
//! This module owns only the protocol, since all listeners share the handling of connections.
//! Archives are validated and read in place, and batches are split from their frame without a copy.
//! It makes no decisions about records.

mod call;
mod context;
mod handlers;
mod listener;
mod login;
mod recovering;
mod required_acls;
mod route_cache;
mod routes;
mod service;
mod subscriptions;

pub use context::NativeAddress;
pub use listener::open;
pub use recovering::NativeRecoveryListener;
