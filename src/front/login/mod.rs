//! Logins: who a client is, before any handler sees its requests.
//!
//! On a listener with SASL, `Guarded` stands between each connection and its handlers. Where certificates name the
//! clients, it does so only for a node's key. Other listeners have none of this.
//!
//! The mechanisms are in `corelog-auth`, and each protocol carries their tokens in its own `login.rs`. Nothing
//! here decides what a principal may do.

mod guarded;
mod http;
mod listener;
mod state;
mod users;

#[cfg(test)]
mod http_test;

pub(crate) use guarded::{Dialect, Guarded, Route};
pub use http::{HttpLogins, HttpRefusal};
pub(crate) use listener::Logins;
pub(crate) use state::{Login, Refusal, Step};
pub use users::stored_credentials;
