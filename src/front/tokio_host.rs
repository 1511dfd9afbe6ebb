//! Supports TLS handshakes in tokio tasks, which must be `Send` and so can't hold a
//! [`corelog_rt::Runtime`].

use std::io;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_tls_stream::HandshakeHost;

/// Provides timers, the clock and the crypto threads to a TLS handshake that runs in a tokio task.
pub struct TokioTlsHost;

impl HandshakeHost for TokioTlsHost {
    fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        corelog_rt::on_crypto_thread(work)
    }

    fn pause(&self, duration: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(duration)
    }

    fn wall_clock(&self) -> TimestampMs {
        corelog_tls::now()
    }
}
