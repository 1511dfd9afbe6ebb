//! The services that a TLS handshake needs in addition to its socket.

use std::io;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_rt::Runtime;

/// Provides a TLS handshake with a worker thread, a timer and a clock. A thread without a
/// [`Runtime`] can implement it too.
pub trait HandshakeHost {
    /// Runs CPU-heavy `work` on another thread, like [`Runtime::crypto`].
    fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>>;
    /// Waits for `duration`, like [`Runtime::sleep`].
    fn pause(&self, duration: Duration) -> impl Future<Output = ()>;
    /// Returns the current time, against which certificates are validated.
    fn wall_clock(&self) -> TimestampMs;
}

impl HandshakeHost for Runtime {
    fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        self.crypto(work)
    }

    fn pause(&self, duration: Duration) -> impl Future<Output = ()> {
        self.sleep(duration)
    }

    fn wall_clock(&self) -> TimestampMs {
        self.wall()
    }
}
