//! Authentication: both sides of each SASL mechanism, as state machines without I/O.
//!
//! A client runs a [`ClientLogin`] and a listener runs a [`ServerLogin`]. The caller transports
//! their messages. Only [`DocumentUrl`], [`HttpEndpoint`], [`TokenEndpoint`], [`read_text_file`]
//! and [`read_value_file`] access files or the network. The crate stores no users, and never
//! decides what a principal may do.

mod bearer;
mod client;
mod credential;
mod error;
mod fetch;
mod http_header;
mod jaas;
mod jwt;
mod key_set;
mod mechanism;
mod plain;
mod properties;
mod scram;
mod secret_text;
mod server;
pub mod testing;
mod token_endpoint;
mod users;

#[cfg(test)]
mod fetch_test;
#[cfg(test)]
mod jwt_test;
#[cfg(test)]
mod login_test;

pub use client::{ClientCredentials, ClientLogin, ClientStep};
pub use credential::{
    ITERATIONS_MAX, ITERATIONS_MIN, SALT_BYTES, ScramHash, StoredCredential, random_password,
    random_salt, salted_password,
};
pub use error::{Error, ErrorKind};
pub use fetch::{DocumentUrl, HttpEndpoint, HttpRequest};
pub use http_header::AuthorizationHeader;
pub use jaas::{JaasConfig, LoginModule};
pub use jwt::{TokenRules, TokenVerifier};
pub use key_set::KeySet;
pub use mechanism::SaslMechanism;
pub use properties::{Property, parse_properties};
pub use scram::NONCE_BYTES;
pub use secrecy::{ExposeSecret, SecretSlice, SecretString};
pub use secret_text::{describe_stray_characters, read_text_file, read_value_file};
pub use server::{CredentialCheck, CredentialVerifiers, ServerLogin, ServerStep};
pub use token_endpoint::{AccessToken, TokenEndpoint};
pub use users::{AuthenticatedUser, ConfiguredPasswords, UserStore};
