//! TLS over any [`corelog_rt::Stream`]: on the cores, on the housekeeping thread and in the
//! simulator.
//!
//! [`accept`] and [`connect`] perform the handshake and return a [`MaybeTls`], which is itself a
//! stream. Records are encrypted on the caller's thread. The steps of a handshake always run on
//! another thread: see [`Host`].
//!
//! This crate never decides whom to trust. The configurations of `corelog-tls` do that.

mod engine;
mod handshake;
mod host;
mod maybe_tls;
mod opening/*>establish*/;
mod sniffed;
mod stream;

#[cfg(test)]
mod stream_test;

pub use host::Host;
pub use maybe_tls::MaybeTls;
pub use opening::{accept, connect};
pub use sniffed::{Sniffed, sniff};
pub use stream::TlsStream;
