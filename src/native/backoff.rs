//! The exponential back-off of `corelog_connect`, configured from a client's options.

use std::time::Duration;

use corelog_base::{JitteredBackoff, entropy};

use crate::Error;
use crate::options::{ClientOptions, UNKNOWN_TOPIC_TRIES};

/// The retry state of one call: growing pauses, until `retry_for` has passed.
#[derive(Debug)]
pub(crate) struct Backoff(corelog_connect::Backoff);

/// Returns a new series of randomised pauses, which grow from `backoff_min` to `backoff_max`.
pub(crate) fn retry_pauses(options: &ClientOptions) -> JitteredBackoff {
    JitteredBackoff::new(options.backoff_min, options.backoff_max, entropy())
}

impl Backoff {
    pub(crate) fn new(options: &ClientOptions) -> Self {
        let backoff = corelog_connect::Backoff::new(retry_pauses(options), options.retry_for);
        Self(backoff.unknown_topic_tries(UNKNOWN_TOPIC_TRIES))
    }

    /// Sleeps before the next attempt, or returns `error` if it is not to be retried. See
    /// [`corelog_connect::Backoff::wait_for_retry`].
    pub(crate) async fn wait_before_retry(&mut self, error: Error) -> Result<(), Error> {
        let log_retry = |error: Error, pause: Duration| {
            tracing::debug!(%error, ?pause, "trying again");
        };
        self.0.wait_for_retry(error, log_retry).await
    }
}
