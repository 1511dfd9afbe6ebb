//! Connection setup for clients: TLS, SASL logins, `client.properties`, pools and back-off.
//!
//! The Kafka client, the native client and the benchmark share this crate. It runs on the caller's
//! thread, and owns the keys, the credentials and the current token. It implements neither
//! protocol, so each client transports the messages of a login itself. It never puts a secret into
//! an error.

mod address;
mod backoff;
mod config_providers;
mod error;
mod keys;
mod login;
mod mismatch;
mod pool;
mod properties;
mod sasl_exchange;
mod security;
mod shared_lookups;
mod tls;
mod tokens;

#[cfg(test)]
mod security_test;

pub use address::parse_address;
pub use backoff::{Backoff, RetriableError};
pub use error::{ConnectError, SecurityError};
pub use login::Login;
pub use mismatch::Mismatch;
pub use pool::{SharedConnection, SharedConnectionPool};
pub use properties::Properties;
pub use sasl_exchange::SaslExchange;
pub use security::Security;
pub use shared_lookups::SharedLookups;
pub use tls::Tls;
