//! The Kafka listener, which translates between Kafka's protocol and the broker's operations.
//!
//! It runs on every core, with its own accept loop. It owns the connections, their request order
//! and their limits, and it translates requests, responses and errors. It decides nothing about
//! records: a handler decodes the request, calls the broker and encodes the response.

mod api;
mod call;
mod context;
mod door/*>listener*/;
mod error;
pub mod handlers;
mod login;
mod quotas;
pub mod recovering;
mod refused_batches;
mod requests/*>service*/;
mod sessions/*>fetch_sessions*/;
pub mod share_sessions;
mod status_source;

pub use api::{Api, ApiTable, Estimate, RefuseRequest};
pub use call::{Call, Fault, Malformed};
#[cfg(test)]
pub(crate) use door::FRAMING;
pub use door::{Listener, open};
pub use quotas::excess;
pub use status_source::StatusSource;
