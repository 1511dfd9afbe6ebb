//! The last error that made a client wait or retry.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;

use crate::Error;

/// The last error after which a call was retried, so that a program can report why it is waiting.
/// Clones share it.
#[derive(Clone, Default, Debug)]
pub struct LastRetryError(Arc<Mutex<Option<(Instant, Error)>>>);

impl LastRetryError {
    /// Records `error` as having occurred now.
    pub(crate) fn record(&self, error: &Error) {
        self.record_until(Instant::now(), error);
    }

    /// Records an error that lasts until `end`, such as throttling.
    pub(crate) fn record_until(&self, end: Instant, error: &Error) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = Some((end, error.clone()));
    }

    /// Returns the last error, if it occurred or still lasted at `time` or later.
    pub fn since(&self, time: Instant) -> Option<Error> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (lasted_until, error) = last.as_ref()?;
        (*lasted_until >= time).then(|| error.clone())
    }
}
