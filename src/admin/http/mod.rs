//! The HTTP listener: liveness, readiness, metrics and the status page, on the housekeeping thread.
//!
//! Anyone may connect, so each connection has an idle timeout, and the oldest is closed when there
//! are too many. A liveness probe therefore gets a response even during a flood of connections.
//!
//! Probes and metrics are served from the [`Board`], which the node updates, and not by a core. So
//! they still respond while a core is stuck, and report that it is.

mod board/*>state*/;
mod guard;
mod login;
mod origin;
mod page;
mod pipe/*>stream_adapter*/;
mod port;
mod scrape/*>metrics_server*/;
mod server;

pub use board::Board;
pub use port::{Peer, Port};
pub use scrape::serve_metrics;
pub use server::{listen, serve};
