//! Encodes and decodes Kafka's protocol and the native one. It has no I/O and no state, and runs on
//! any core.
//!
//! Decoding borrows from the received bytes and allocates nothing. Encoding produces a list of
//! buffers, so that record bytes are never copied. Nothing here panics on untrusted input, or
//! allocates by a count that the input declares.

mod error;
pub mod kafka;
pub mod native;

pub use error::{Error, ErrorKind};
