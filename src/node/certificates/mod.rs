//! Loads the node's certificates, reloads them when their files change, and warns before they
//! expire.
//!
//! This module runs on the housekeeping thread. Once the node serves HTTP, other threads do the
//! file I/O. It never issues a certificate.

mod expiry;
mod source;
mod watch;

#[cfg(test)]
mod watch_test;

pub(crate) use watch::CertificateWatcher;
