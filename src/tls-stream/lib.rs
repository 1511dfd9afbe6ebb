//! TLS over any [`corelog_rt::Stream`]: on the cores, on the housekeeping thread and in the simulator.
//!
//! [`accept`] and [`connect`] shake hands, and give a [`MaybeTls`], which is a stream again. Records are encrypted on
//! the caller's thread. The steps of a handshake never are: see [`Host`].
//!
//! It never decides whom to trust. That is in the configurations of `corelog-tls`.

mod engine;
mod handshake;
mod host;
mod maybe_tls;
mod opening;
mod sniffed;
mod stream;

#[cfg(test)]
mod stream_test;

pub use host::Host;
pub use maybe_tls::MaybeTls;
pub use opening::{accept, connect};
pub use sniffed::{Sniffed, sniff};
pub use stream::TlsStream;
