//! Tracks the quota usage of clients, and computes their throttle times. This module knows no
//! protocol and reads no clock.
//!
//! A quota applies per node. The clients that share a quota share a *bucket*, which is one atomic
//! number. A connection's [`Account`] looks up its buckets in the node's [`Ledger`] once, and then
//! charges them without a lock.

mod account;
mod bucket;
mod connections/*>connection_rate*/;
mod ledger;

pub use account::Account;
pub(crate) use account::{Admission, CLIENT_ID_BYTES_MAX};
pub(crate) use connections::ConnectionRates;
pub use ledger::Ledger;
