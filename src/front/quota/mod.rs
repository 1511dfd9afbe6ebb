//! What clients have used of their quotas, and how long they wait for it. Nothing here knows a protocol or reads a clock.
//!
//! A quota holds per node. The clients that share one share a *bucket*, which is one atomic number. A connection's
//! [`Account`] finds its buckets in the node's [`Ledger`] once. From then on, it charges them without a lock.

mod account;
mod bucket;
mod connections;
mod ledger;

pub use account::Account;
pub(crate) use account::{Admission, CLIENT_ID_BYTES_MAX};
pub(crate) use connections::ConnectionRates;
pub use ledger::Ledger;
