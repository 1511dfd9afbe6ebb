//! The shared back-off, with the times of a client.

use std::time::Duration;

use corelog_base::Pauses;

use crate::{Client, Error, Trouble};

/// Counts tries of one call until its time is up.
#[derive(Debug)]
pub(crate) struct Backoff {
    tries: corelog_connect::Backoff,
    trouble: Trouble,
}

impl Backoff {
    pub(crate) fn new(client: &Client) -> Self {
        Self::lasting(client, client.options().retry_for)
    }

    pub(crate) fn lasting(client: &Client, time: Duration) -> Self {
        let options = client.options();
        let pauses = Pauses::new(
            options.backoff_min,
            options.backoff_max,
            client.backoff_seed(),
        );
        Self {
            tries: corelog_connect::Backoff::new(pauses, time),
            trouble: client.trouble().clone(),
        }
    }

    /// See [`corelog_connect::Backoff::unknown_topic_tries`].
    pub(crate) fn unknown_topic_tries(mut self, tries: u32) -> Self {
        self.tries = self.tries.unknown_topic_tries(tries);
        self
    }

    /// See [`corelog_connect::Backoff::again`].
    pub(crate) async fn again(&mut self, error: Error) -> Result<(), Error> {
        let note = |error: Error, _: Duration| self.trouble.note(&error);
        self.tries.again(error, note).await
    }
}
