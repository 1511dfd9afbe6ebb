//! The HTTP listener: liveness, readiness, metrics and the status page, on the housekeeping thread.
//!
//! Anyone may connect to it, so a connection has a deadline, and the oldest gives way to one too
//! many: what asks whether the broker lives is answered under a flood too.
//!
//! Probes and metrics never touch a core: what they show is put on the [`Board`] by the node. So they
//! are answered also while a core is stuck, and say so.

mod board;
mod guard;
mod login;
mod origin;
mod page;
mod pipe;
mod port;
mod scrape;
mod server;

pub use board::Board;
pub use port::{Peer, Port};
pub use scrape::serve_metrics;
pub use server::{listen, serve};
