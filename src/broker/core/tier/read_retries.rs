//! Repeats a read from the bucket, so that a single failed request reaches no client.

use std::time::Duration;

use corelog_tier::{Bucket, Error, ErrorKind, Result};

use crate::core::core::Core;

/// The pauses before the second and the third attempt.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(400)];
/// The time after which a failure is reported instead of retried.
const RETRY_TIME_MAX: Duration = Duration::from_secs(2);

/// Runs `read` up to three times. A missing or corrupt object is reported at once.
pub(super) async fn read_with_retries<T>(
    core: &Core,
    read: impl AsyncFn(&dyn Bucket) -> Result<T>,
) -> Result<T> {
    let deadline = core.rt.now() + RETRY_TIME_MAX;
    let mut pauses = PAUSES.into_iter();
    loop {
        let outcome = match core.bucket() {
            Some(bucket) => read(&*bucket).await,
            None => Err(Error::new(
                ErrorKind::Unavailable,
                "the metadata names no bucket",
            )),
        };
        let may_retry = outcome.as_ref().is_err_and(|error| !error.is_object_lost())
            && core.rt.now() < deadline
            && !core.is_shutting_down();
        match pauses.next() {
            Some(pause) if may_retry => core.rt.sleep(pause).await,
            _ => return outcome,
        }
    }
}
