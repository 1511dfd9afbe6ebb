//! The Kafka listener, which translates between Kafka's protocol and the broker's operations.
//!
//! It runs on every core, with its own accept loop. It owns the connections, their request order
//! and their limits, and it translates requests, responses and errors. It decides nothing about
//! records: a handler decodes the request, calls the broker and encodes the response.

mod api;
mod call;
mod context;
mod error;
mod fetch_sessions;
mod first_partition;
pub mod handlers;
mod listener;
mod login;
mod quotas;
pub mod recovering;
mod refused_batches;
mod service;
pub mod share_sessions;
mod status_source;

pub use api::{ApiHandler, ApiSpec, ApiTable, MemoryEstimate, RefuseRequest};
pub use call::{ApiError, KafkaCall, MalformedRequest};
#[cfg(test)]
pub(crate) use listener::FRAMING;
pub use listener::{KafkaListenerConfig, open};
pub use quotas::over_quota_policy;
pub use status_source::StatusSource;
