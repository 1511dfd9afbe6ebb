//! The back-off of `corelog_connect`, configured from a client's options.

use std::time::Duration;

use corelog_base::Pauses;

use crate::{Client, Error, Trouble};

/// Paces the retries of one call, until its time limit has passed.
#[derive(Debug)]
pub(crate) struct Backoff {
    tries/*>inner*/: corelog_connect::Backoff,
    trouble/*>last_retry_error*/: Trouble,
}

impl Backoff {
    /// Creates a back-off that retries for [`Options::retry_for`](crate::Options::retry_for).
    pub(crate) fn new(client: &Client) -> Self {
        Self::lasting(client, client.options().retry_for)
    }

    /// Creates a back-off that starts no retry later than `time_limit` from now.
    pub(crate) fn lasting/*>with_time_limit*/(client: &Client, time_limit: Duration) -> Self {
        let options = client.options();
        let pauses = Pauses::new(
            options.backoff_min,
            options.backoff_max,
            client.backoff_seed(),
        );
        Self {
            tries: corelog_connect::Backoff::new(pauses, time_limit),
            trouble: client.trouble().clone(),
        }
    }

    /// Limits the attempts that may fail with `UNKNOWN_TOPIC_OR_PARTITION`.
    pub(crate) fn unknown_topic_tries(mut self, tries: u32) -> Self {
        self.tries = self.tries.unknown_topic_tries(tries);
        self
    }

    /// Records `error` as the client's last retried error, and sleeps until the next attempt.
    ///
    /// # Errors
    /// Returns `error` at once if it is not retriable, or if the retries are used up.
    pub(crate) async fn again/*>wait_to_retry*/(&mut self, error: Error) -> Result<(), Error> {
        let record = |error: Error, _: Duration| self.trouble.note(&error);
        self.tries.again(error, record).await
    }
}
