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

pub use connection::{HttpResponse, ResponseBudget, SMALL_BODY_BYTES, serve_connection};
pub use guard::{GuardedListener, GuardedStream};
pub use metrics_server::serve_metrics;
pub use origin::HttpOrigin;
pub use port::establish_connection;
pub use port::{HttpPeer, HttpPort};
pub use server::{listen, serve};
pub use state::HttpState;
pub use stream_adapter::StreamAdapter;
