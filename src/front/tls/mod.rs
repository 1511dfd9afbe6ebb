//! TLS on the listeners: certificates, the limits on handshakes, and the logging of failed ones.
//!
//! Both the cores and the housekeeping thread use this module. It knows no protocol above TLS.

mod complaints/*>log_limiter*/;
mod handshakes;
mod listener;

pub(crate) use complaints::Complaints;
pub use complaints::note_unexpected_tls;
pub(crate) use handshakes::Handshakes;
pub use listener::{Accepted, ClientNames, ListenerTls};
