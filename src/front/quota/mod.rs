//! Tracks the quota usage of clients, and computes their throttle times. This module knows no
//! protocol and reads no clock.
//!
//! A quota applies per node. The clients that share a quota share a *bucket*, which is one atomic
//! number. A connection's [`QuotaAccount`] looks up its buckets in the node's [`QuotaLedger`] once,
//! and then charges them without a lock.

mod account;
mod bucket;
mod connection_rate;
mod ledger;

pub use account::QuotaAccount;
pub(crate) use account::{CLIENT_ID_BYTES_MAX, QuotaAdmission};
pub(crate) use connection_rate::ConnectionRateLimiter;
pub use ledger::QuotaLedger;
