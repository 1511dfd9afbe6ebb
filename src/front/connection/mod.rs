//! What a connection is at every listener: frames out of a socket, their order, their deadlines, and
//! the responses' way back.
//!
//! It lives on every core, once per listener. It owns sockets, and knows no protocol: a listener says how its
//! frames are told apart ([`Framing`]) and what becomes of one ([`Service`]).

mod budget;
#[expect(clippy::module_inception, reason = "the main type of this folder")]
mod connection;
mod door;
mod frames;
mod hurry;
mod lane;
mod limits;
mod meter;
mod options;
mod pause;
mod places;
mod pushes;
mod sampler;
mod service;
mod session;
mod stopwatch;
mod ticket;

#[cfg(test)]
mod connection_test;
#[cfg(test)]
mod deadlines_test;
#[cfg(test)]
mod shares_test;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tls_test;

pub use budget::Budget;
pub(crate) use door::Services;
pub use door::{Counters, Door};
pub(crate) use frames::{Framing, Prefix};
pub use limits::Census;
pub use meter::{ApiId, ClientCost, ClientName, Meter, RequestTime, RequestsSample};
pub use options::Options;
pub(crate) use options::{HEAD_BYTES, LOGIN_FRAME_BYTES_MAX};
pub(crate) use pushes::Pushes;
pub(crate) use service::{Aside, Frame, Order, Response, Service};
pub use service::{Reply, Started, Task};
pub(crate) use session::Session;
pub(crate) use stopwatch::Labels;
