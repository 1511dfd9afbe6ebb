//! The Kafka listener: sockets on one side, the broker's operations on the other.
//!
//! It lives on every core, with its own accept loop. It owns connections, their order, their caps
//! and the translation of requests, answers and errors. It decides nothing about records: a
//! handler decodes, asks the broker and encodes.

mod api;
mod call;
mod checkpoint;
mod context;
mod door;
mod error;
mod handlers;
mod login;
mod quotas;
pub mod recovering;
mod sessions;
mod share_sessions;
mod stranded;

#[cfg(test)]
pub(crate) mod client;
#[cfg(test)]
mod login_test;
#[cfg(test)]
mod protocol_test;
#[cfg(test)]
mod rights_cases_test;
#[cfg(test)]
mod rights_effects_test;
#[cfg(test)]
mod rights_test;

#[cfg(test)]
pub(crate) use door::FRAMING;
pub use door::{Listener, open};
