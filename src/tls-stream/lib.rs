//! TLS over any [`corelog_rt::Stream`]: on the cores, on the housekeeping thread and in the
//! simulator.
//!
//! [`accept`] and [`connect`] perform the handshake and return a [`MaybeTls`], which is itself a
//! stream. Records are encrypted on the caller's thread. The steps of a handshake always run on
//! another thread: see [`HandshakeHost`].
//!
//! This crate never decides whom to trust. The configurations of `corelog-tls` do that.

mod engine;
mod establish;
mod handshake;
mod host;
mod layer;
mod maybe_tls;
mod sniffed;
mod stream;

#[cfg(test)]
mod stream_test;

pub use establish::{accept, connect};
pub use host::HandshakeHost;
pub use layer::StreamLayer;
pub use maybe_tls::MaybeTls;
pub use sniffed::{SniffedStream, sniff};
pub use stream::TlsStream;
