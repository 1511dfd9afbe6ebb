//! Waiting on purpose.

use std::time::Duration;

/// Lets time pass: how long a load lasts before a fault, or a fault before it is healed. Nothing is
/// ever taken to have happened because time has passed.
pub async fn pause(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Blocks between two looks at what a test waits for, so that the waiting leaves the CPU to the brokers.
pub fn poll_pause() {
    std::thread::sleep(Duration::from_millis(40));
}
