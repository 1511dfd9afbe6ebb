//! TLS on the listeners: a listener's certificate, the limits of handshakes, and what the log says about those that fail.
//!
//! It serves the cores and the housekeeping thread, and knows no protocol above TLS.

mod complaints;
mod handshakes;
mod listener;

pub(crate) use complaints::Complaints;
pub use complaints::note_unexpected_tls;
pub(crate) use handshakes::Handshakes;
pub use listener::{Accepted, ClientNames, ListenerTls};
