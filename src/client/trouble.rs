//! What a client waits out.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;

use crate::Error;

/// The last error after which a call is tried again, for whoever wants to say why something takes long.
/// Clones share it.
#[derive(Clone, Default, Debug)]
pub struct Trouble(Arc<Mutex<Option<(Instant, Error)>>>);

impl Trouble {
    pub(crate) fn note(&self, error: &Error) {
        self.note_until(Instant::now(), error);
    }

    /// Trouble that is known to last until `end`.
    pub(crate) fn note_until(&self, end: Instant, error: &Error) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = Some((end, error.clone()));
    }

    /// None if no call has failed since then.
    pub fn since(&self, time: Instant) -> Option<Error> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, error) = last.as_ref()?;
        (*at >= time).then(|| error.clone())
    }
}
