//! What a TLS handshake needs in a task of tokio that is `Send`, and so can't hold a [`corelog_rt::Runtime`].

use std::io;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_tls_stream::Host;

/// For tasks of tokio.
pub struct Housekeeping;

impl Host for Housekeeping {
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
