//! The HTTP listener: liveness, readiness, metrics and the status page, on the housekeeping thread.
//!
//! Anyone may connect, so each connection has an idle timeout, and the oldest is closed when there
//! are too many. A liveness probe therefore gets a response even during a flood of connections.
//!
//! Probes and metrics are served from the [`HttpState`], which the node updates, and not by a core.
//! So they still respond while a core is stuck, and report that it is.

mod connection;
mod guard;
mod login;
mod metrics_server;
mod origin;
mod page;
mod port;
mod server;
mod state;
mod stream_adapter;

pub(crate) use connection::{HttpResponse, ResponseBudget, SMALL_BODY_BYTES, serve_connection};
pub(crate) use guard::GuardedListener;
pub use metrics_server::serve_metrics;
pub(crate) use origin::HttpOrigin;
pub(crate) use port::establish_connection;
pub use port::{HttpPeer, HttpPort};
pub use server::{listen, serve};
pub use state::HttpState;
