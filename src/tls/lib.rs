//! Certificates and keys: key stores, the configurations of rustls, and the cluster's certificate
//! authority.
//!
//! [`StoreOptions`] holds the locations of keys and certificates, and loads an [`KeyWithChain`] and
//! a [`TrustStore`] from them. These make up an [`Acceptor`] or a [`Connector`], which configures a
//! handshake.
//!
//! This crate never owns a socket.

mod acceptor;
pub mod authority;
mod certificate;
mod connector;
mod diagnosis;
mod error;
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
mod version_1;

pub use acceptor::{Acceptor, ClientAuth, TlsServerOptions, TrustWatch};
pub use certificate::{CertificateInfo, format_date, now};
pub use connector::{Connector, HostNameCheck, TlsClientOptions, server_name};
pub use diagnosis::{explain_error, is_alert, is_tls_error, starts_handshake};
pub use error::{Error, ErrorKind};
pub use identity::KeyWithChain;
pub use principal_rules::PrincipalRules;
pub use protocol::Protocol;
pub use provider::{TlsVersions, provider};
pub use rustls;
pub use secrecy::{ExposeSecret, SecretString};
pub use stores::StoreOptions;
pub use trust::TrustStore;
