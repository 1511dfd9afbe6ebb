//! Connection handling that all listeners share: reading frames, ordering requests, enforcing
//! deadlines, and sending responses.
//!
//! It runs on every core, once per listener. It owns the sockets and knows no protocol: a listener
//! supplies a [`Framing`] that delimits the frames, and a [`Service`] that handles them.

mod budget;
#[expect(clippy::module_inception, reason = "the main type of this folder")]
mod connection;
mod door/*>listener*/;
mod frames/*>frame_reader*/;
mod hurry/*>urgent_requests*/;
mod lane/*>pipeline*/;
mod limits;
mod meter;
mod options;
mod pause/*>quota_wait*/;
mod places/*>slots*/;
mod pushes/*>push_sender*/;
mod sampler;
mod service;
mod session;
mod stopwatch/*>request_timer*/;
mod ticket/*>permit*/;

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
