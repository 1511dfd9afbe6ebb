//! TLS on the listeners: certificates, the limits on handshakes, and the logging of failed ones.
//!
//! Both the cores and the housekeeping thread use this module. It knows no protocol above TLS.

mod handshakes;
mod listener;
mod log_limiter;

pub(crate) use handshakes::HandshakeLimiter;
pub use listener::{AcceptedStream, CertificateAuth, ListenerTls};
pub(crate) use log_limiter::LogRateLimiter;
pub use log_limiter::warn_unexpected_tls;
