//! The Kafka listener: sockets on one side, the broker's operations on the other.
//!
//! It lives on every core, with its own accept loop. It owns connections, their order, their caps
//! and the translation of requests, answers and errors. It decides nothing about records: a
//! handler decodes, asks the broker and encodes.

mod api;
mod call;
mod context;
mod door;
mod error;
pub mod handlers;
mod login;
mod quotas;
pub mod recovering;
mod refused_batches;
mod requests;
mod sessions;
pub mod share_sessions;
mod status_source;

pub use api::{Api, ApiTable, Estimate, RefuseRequest};
pub use call::{Call, Fault, Malformed};
#[cfg(test)]
pub(crate) use door::FRAMING;
pub use door::{Listener, open};
pub use quotas::excess;
pub use status_source::StatusSource;
