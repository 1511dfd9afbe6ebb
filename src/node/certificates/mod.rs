//! The certificates of a running node: read at the start, read again when their files change, and watched for expiry.
//!
//! It runs on the housekeeping thread, and leaves files to other threads once the node answers HTTP. It never issues a
//! certificate.

mod expiry;
mod source;
mod watch;

#[cfg(test)]
mod watch_test;

pub(crate) use watch::Certificates;
