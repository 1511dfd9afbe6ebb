//! Slow clients, clients that close early, and the witness that works beside them.
//!
//! They speak both protocols, and get sockets and time through [`Network`]. So the tests on
//! simulated nodes in `tests/simkafka` include this folder, and run the same clients. It uses
//! nothing else of this crate.

mod client;
mod early_closer;
mod pace;
mod requests;
mod slow_client;
mod witness;

pub(crate) use client::{Network, Socket};
pub(crate) use early_closer::LastRequests;
pub(crate) use pace::{BYTES_PER_SECOND_MIN, Pace};
pub(crate) use requests::{Protocol, Topic};
pub(crate) use slow_client::{SlowClient, Transfer, fill_backlog};
pub(crate) use witness::Witness;
