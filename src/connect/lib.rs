//! How a client secures its connections: TLS, a login, and the `client.properties` that describes both.
//!
//! The Kafka client, the native client and the benchmark share it. It runs on the caller's thread, and owns the keys, the
//! credentials and the current token. It knows neither protocol, so each client carries the messages of a login itself.
//! It never puts a secret into an error.

mod error;
mod keys;
mod login;
mod mismatch;
mod properties;
mod providers;
mod security;
mod tls;
mod tokens;

#[cfg(test)]
mod security_test;

pub use error::SecurityError;
pub use login::{Login, renewal_after};
pub use mismatch::Mismatch;
pub use properties::Properties;
pub use security::Security;
pub use tls::Tls;
