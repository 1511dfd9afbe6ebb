//! Tracks the quota usage of clients, and computes their throttle times. This module knows no
//! protocol and reads no clock.
//!
//! A quota applies per node. The clients that share a quota share a *bucket*, which is one atomic
//! number. A connection's [`QuotaAccount`] looks up its buckets in the node's [`QuotaLedger`] once,
//! and then charges them without a lock.
//!
//! A produce is charged when its frame is read. So pipelined requests wait too, and `acks=0` needs
//! no response. A fetch is charged when its response is encoded, and the throttle time is then
//! written into that response. A frame of a subscription is charged when it is pushed, and only the
//! subscription waits. Request time is charged after each poll of the handler. Partitions are
//! charged once the controller has responded, so refused changes are free.
//!
//! Request time is the time in the handler plus 10 µs. Refused requests count. Replication doesn't,
//! nor do topics that the broker creates for itself or for dead letters. A native client's id is
//! the name in its Hello.

mod account;
mod bucket;
mod connection_rate;
mod ledger;

pub use account::QuotaAccount;
pub(crate) use account::{CLIENT_ID_BYTES_MAX, QuotaAdmission};
pub(crate) use connection_rate::ConnectionRateLimiter;
pub use ledger::QuotaLedger;
