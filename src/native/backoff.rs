//! The shared back-off, with the times of a client.

use std::time::Duration;

use corelog_base::{Pauses, entropy};

use crate::Error;
use crate::options::{Options, UNKNOWN_TOPIC_TRIES};

#[derive(Debug)]
pub(crate) struct Backoff(corelog_connect::Backoff);

pub(crate) fn pauses(options: &Options) -> Pauses {
    Pauses::new(options.backoff_min, options.backoff_max, entropy())
}

impl Backoff {
    pub(crate) fn new(options: &Options) -> Self {
        let tries = corelog_connect::Backoff::new(pauses(options), options.retry_for);
        Self(tries.unknown_topic_tries(UNKNOWN_TOPIC_TRIES))
    }

    /// See [`corelog_connect::Backoff::again`].
    pub(crate) async fn again(&mut self, error: Error) -> Result<(), Error> {
        let note = |error: Error, pause: Duration| {
            tracing::debug!(%error, ?pause, "trying again");
        };
        self.0.again(error, note).await
    }
}
