//! Authenticates clients before any handler sees their requests.
//!
//! On a listener with SASL, an authenticating service wraps the handlers of each connection. On a
//! listener that authenticates by certificate, it does so only for clients with a node's key. Other
//! listeners don't use this module.
//!
//! The mechanisms are in `corelog-auth`, and each protocol carries their tokens in its own
//! `login.rs`. This module does no authorization.
//!
//! On a listener with SASL, only the handler of ApiVersions sees a request before the login.
//!
//! A node's key authenticates a client while that node is a member. The Kafka and native listeners
//! with SASL_SSL or `ssl.client.auth` accept the key, whatever their trust store and mapping rules.

mod http;
mod listener;
mod service;
mod state;
mod users;

#[cfg(test)]
mod http_test;

pub use http::{HttpAuthError, HttpAuthenticator};
pub(crate) use listener::ListenerLogins;
pub(crate) use service::{AuthenticatingService, LoginProtocol, LoginRoute};
pub(crate) use state::{ConnectionLogin, LoginError, SaslStep};
pub use users::derive_stored_credentials;
