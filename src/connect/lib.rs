//! How a client connects: TLS, logins, the `client.properties` that describes both, pools and back-off.
//!
//! The Kafka client, the native client and the benchmark share it. It runs on the caller's thread, and owns the keys, the
//! credentials and the current token. It knows neither protocol, so each client carries the messages of a login itself.
//! It never puts a secret into an error.

mod backoff;
mod error;
mod exchange;
mod keys;
mod login;
mod mismatch;
mod pool;
mod properties;
mod providers;
mod security;
mod tls;
mod tokens;

#[cfg(test)]
mod security_test;

pub use backoff::{Backoff, Failure};
pub use error::{ConnectError, SecurityError};
pub use exchange::Exchange;
pub use login::Login;
pub use mismatch::Mismatch;
pub use pool::{Pool, Slot};
pub use properties::Properties;
pub use security::Security;
pub use tls::Tls;
