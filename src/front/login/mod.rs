//! Authenticates clients before any handler sees their requests.
//!
//! On a listener with SASL, an authenticating service wraps the handlers of each connection. On a
//! listener that authenticates by certificate, it does so only for clients with a node's key. Other
//! listeners don't use this module.
//!
//! The mechanisms are in `corelog-auth`, and each protocol carries their tokens in its own
//! `login.rs`. This module does no authorization.

mod guarded/*>service*/;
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
