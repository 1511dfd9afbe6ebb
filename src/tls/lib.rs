//! Certificates and keys: key stores, the configurations of rustls, and the cluster's certificate
//! authority.
//!
//! [`Stores`] holds the locations of keys and certificates, and loads an [`Identity`] and a
//! [`Trust`] from them. These make up an [`Acceptor`] or a [`Connector`], which configures a
//! handshake.
//!
//! This crate never owns a socket.

mod acceptor;
pub mod authority;
mod certificate;
mod connector;
mod error;
mod failure/*>diagnosis*/;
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
