//! One connection to one broker: its socket, API versions, login and throttling.
//!
//! Start with `connection.rs`. Nothing here chooses a broker or retries a caller's request.

#[expect(clippy::module_inception, reason = "the main type of this folder")]
mod connection;
pub(crate) mod network;
mod reply;
pub(crate) mod session;
#[cfg(test)]
mod session_test;
mod socket_tasks;
mod throttle;
mod versions;

pub(crate) use connection::API_VERSIONS_REQUEST;
pub use connection::{AnyRequest, Connection};
pub use network::{ConnectFuture, Network, Socket};
pub use reply::Reply;
pub use versions::BrokerApiVersions;
