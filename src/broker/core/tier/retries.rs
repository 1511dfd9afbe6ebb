//! Repeats requests to the bucket, because a store fails a few even while it is well.

use std::time::Duration;

use corelog_tier::{Bucket, BucketFuture, Error, ErrorKind, Result};

use crate::core::core::Core;

/// The pauses before the second and the third attempt.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(400)];
/// The time after which a client's read fails instead of being retried.
const READ_RETRY_TIME_MAX: Duration = Duration::from_secs(2);

/// Sends a request, and repeats it while the bucket is unavailable.
pub(super) async fn with_retries<T>(core: &Core, send: impl Fn() -> BucketFuture<T>) -> Result<T> {
    retry_if(core, |error| error.kind == ErrorKind::Unavailable, send).await
}

/// Runs a client's read on the current bucket, and repeats it unless the object is lost.
pub(super) async fn read_with_retries<T>(
    core: &Core,
    read: impl AsyncFn(&dyn Bucket) -> Result<T>,
) -> Result<T> {
    let deadline = core.rt.now() + READ_RETRY_TIME_MAX;
    let may_retry = |error: &Error| !error.is_object_lost() && core.rt.now() < deadline;

    retry_if(core, may_retry, || async {
        let Some(bucket) = core.bucket() else {
            let message = "the metadata names no bucket";
            return Err(Error::new(ErrorKind::Unavailable, message));
        };
        read(&*bucket).await
    })
    .await
}

/// Makes up to three attempts.
async fn retry_if<T, F: Future<Output = Result<T>>>(
    core: &Core,
    may_retry: impl Fn(&Error) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T> {
    for pause in PAUSES {
        match attempt().await {
            Err(error) if may_retry(&error) && !core.is_shutting_down() => {
                core.rt.sleep(pause).await;
            }
            outcome => return outcome,
        }
    }

    attempt().await
}
