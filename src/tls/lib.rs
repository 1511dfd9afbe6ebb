//! Certificates and keys: key stores, the configurations of rustls, and the cluster's certificate authority.
//!
//! [`Stores`] says where keys are, and reads an [`Identity`] and a [`Trust`] from there. An [`Acceptor`] or a
//! [`Connector`] is made of these, and is what a handshake needs.
//!
//! It never owns a socket.

mod acceptor;
pub mod authority;
mod certificate;
mod connector;
mod error;
mod failure;
mod formats;
mod identity;
mod java_pattern;
mod principal_rules;
mod protocol;
mod provider;
mod stores;
pub mod testing;
mod trust;
mod trust_entry;
mod verifiers;

pub use acceptor::{Acceptor, ClientAuth, ServerOptions};
pub use certificate::{Certificate, date, now};
pub use connector::{ClientOptions, Connector, HostNameCheck, server_name};
pub use error::{Error, ErrorKind};
pub use failure::{explain, is_alert, is_tls_error, starts_handshake};
pub use identity::Identity;
pub use principal_rules::PrincipalRules;
pub use protocol::Protocol;
pub use provider::{Versions, provider};
pub use rustls;
pub use secrecy::{ExposeSecret, SecretString};
pub use stores::Stores;
pub use trust::Trust;
