//! What a handshake needs beside its socket.

use std::io;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_rt::Runtime;

/// The part of a [`Runtime`] that a thread without one can offer too.
pub trait Host {
    /// As [`Runtime::crypto`].
    fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>>;
    /// As [`Runtime::sleep`].
    fn pause(&self, duration: Duration) -> impl Future<Output = ()>;
    /// Certificates are checked against it.
    fn wall_clock(&self) -> TimestampMs;
}

impl Host for Runtime {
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
