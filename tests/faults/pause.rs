//! Deliberate pauses in tests.

use std::time::Duration;

/// Sleeps, for example to let a load run before a fault, or a fault last before it is healed. A
/// test never assumes that something has happened only because time has passed.
pub async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Blocks the thread between two polls of a condition, to leave the CPU to the brokers.
pub fn poll_pause() {
    #[expect(clippy::disallowed_methods, reason = "the harness has its own thread")]
    std::thread::sleep(Duration::from_millis(40));
}
