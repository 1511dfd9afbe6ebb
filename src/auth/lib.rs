//! Authentication: both sides of each SASL mechanism, as state machines without I/O.
//!
//! A client runs a [`ClientLogin`] and a listener runs a [`ServerLogin`]. The caller transports
//! their messages. Only [`Url`], [`TokenEndpoint`] and [`read_saved_text`] access files or the
//! network. The crate stores no users, and never decides what a principal may do.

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
mod pasted/*>secret_text*/;
mod plain;
mod properties;
mod scram;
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

pub use client::{ClientLogin, ClientStep, Credentials};
pub use credential::{
    Credential, Hash, ITERATIONS_MAX, ITERATIONS_MIN, SALT_BYTES, random_password, random_salt,
    salted_password,
};
pub use error::{Error, ErrorKind};
pub use fetch::Url;
pub use http_header::Authorization;
pub use jaas::{Jaas, LoginModule};
pub use jwt::{TokenRules, TokenVerifier};
pub use key_set::KeySet;
pub use mechanism::Mechanism;
pub use pasted::{read_saved_text, stray_characters};
pub use properties::{Property, properties, read_as_latin1};
pub use scram::NONCE_BYTES;
pub use secrecy::{ExposeSecret, SecretSlice, SecretString};
pub use server::{Check, ServerLogin, ServerStep, Verifiers};
pub use token_endpoint::{Token, TokenEndpoint};
pub use users::{Identity, Passwords, Users};
