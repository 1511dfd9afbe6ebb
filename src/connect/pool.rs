//! Shared connections, each opened when it is first needed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

/// A pool of shared connections, with one [`SharedConnection`] per key.
#[derive(Debug)]
pub struct SharedConnectionPool<K, C, E>(Mutex<BTreeMap<K, SharedConnection<C, E>>>);

/// Holds one lazily opened connection `C`, whose opening may fail with `E`. Clones share the
/// connection.
#[derive(Clone, Debug)]
pub struct SharedConnection<C, E>(Arc<AsyncMutex<OpenState<C, E>>>);

/// The result of the last attempt to open a shared connection.
#[derive(Debug)]
enum OpenState<C, E> {
    /// There was no attempt, or the last one has not finished.
    Empty,
    Open(C),
    /// The attempt has failed at this time.
    Failed(Instant, E),
}

impl<K, C, E> Default for SharedConnectionPool<K, C, E> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, C: Clone, E: Clone> SharedConnectionPool<K, C, E> {
    /// Returns the entry for `key`, and creates an unopened one if there is none.
    pub fn slot(&self, key: K) -> SharedConnection<C, E> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slots.entry(key).or_default().clone()
    }
}

impl<C, E> Default for SharedConnection<C, E> {
    fn default() -> Self {
        Self(Arc::new(AsyncMutex::new(OpenState::Empty)))
    }
}

impl<C: Clone, E: Clone> SharedConnection<C, E> {
    /// Returns the connection that was opened last, if that needs no waiting. It may have closed.
    pub fn try_get(&self) -> Option<C> {
        match &*self.0.try_lock().ok()? {
            OpenState::Open(connection) => Some(connection.clone()),
            OpenState::Empty | OpenState::Failed(..) => None,
        }
    }

    /// Returns the connection if it is usable, or else opens a new one. Callers that arrive
    /// meanwhile share the outcome of `open`. If this call is cancelled, the next caller tries.
    ///
    /// # Errors
    /// If `open` fails.
    pub async fn get_or_open<F: Future<Output = Result<C, E>>>(
        &self,
        is_usable: impl Fn(&C) -> bool,
        open: impl FnOnce() -> F,
    ) -> Result<C, E> {
        let called_at = Instant::now();
        let mut state = self.0.lock().await;
        match &*state {
            OpenState::Open(connection) if is_usable(connection) => return Ok(connection.clone()),
            // Share a failure that happened during the wait for the lock. Otherwise, if a broker
            // hangs, the callers would time out one after the other.
            OpenState::Failed(failed_at, error) if *failed_at >= called_at => {
                return Err(error.clone());
            }
            _ => {}
        }

        // Drop the unusable connection now, because `open` may take long or be cancelled.
        *state = OpenState::Empty;
        let opened = open().await;
        *state = match opened.clone() {
            Ok(connection) => OpenState::Open(connection),
            Err(error) => OpenState::Failed(Instant::now(), error),
        };
        opened
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Gets a connection whose opening takes a second. Connection 0 is not usable.
    async fn get(slot: SharedConnection<u8, u8>, outcome: Result<u8, u8>) -> Result<u8, u8> {
        let open = || async move {
            sleep(SECOND).await;
            outcome
        };
        slot.get_or_open(|connection| *connection != 0, open).await
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_try_and_a_usable_connection() {
        let pool = SharedConnectionPool::default();
        let both = tokio::join!(get(pool.slot('a'), Err(1)), get(pool.slot('a'), Err(2)));
        assert_eq!(both, (Err(1), Err(1)));

        sleep(SECOND).await;
        // Connection 0 counts as unusable, so the next caller opens another one.
        assert_eq!(get(pool.slot('a'), Ok(0)).await, Ok(0));

        let cancelled = timeout(SECOND / 2, get(pool.slot('a'), Ok(3)));
        assert!(cancelled.await.is_err());

        assert_eq!(get(pool.slot('a'), Ok(4)).await, Ok(4));
        assert_eq!(get(pool.slot('a'), Ok(5)).await, Ok(4));
        assert_eq!(get(pool.slot('b'), Ok(6)).await, Ok(6));
    }
}
