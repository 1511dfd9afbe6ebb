//! Lookups by name that concurrent callers share.
//!
//! Each lookup runs in a task of its own. If a caller ran it, its timeout would pass the lookup on
//! to the oldest waiter, which has the least time left, and no lookup might ever finish.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::runtime::Handle;
use tokio::sync::watch;

/// The outcome of a lookup, which is `None` while it is under way.
type Outcome<T> = watch::Receiver<Option<T>>;

/// The lookups that are under way, each with an outcome `T`. An outcome is not cached: only the
/// callers that have waited for it get it. Clones share the lookups.
#[derive(Clone, Debug)]
pub struct SharedLookups<T>(Arc<Mutex<BTreeMap<String, Outcome<T>>>>);

impl<T> Default for SharedLookups<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + Sync + 'static> SharedLookups<T> {
    /// Waits for the lookup of `name`, and first spawns `lookup` if none is under way. A lookup
    /// goes on if its callers are cancelled. Returns `None` if its runtime has shut down.
    pub async fn join_or_spawn(
        &self,
        name: &str,
        runtime: &Handle,
        lookup: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (sender, new_outcome) = watch::channel(None);
        let mut outcome = self.running().entry(name.to_owned()).or_insert(new_outcome).clone();

        // The receiver is gone if another lookup was there.
        if !sender.is_closed() {
            let (lookups, name) = (self.clone(), name.to_owned());
            runtime.spawn(async move {
                let found = lookup.await;
                lookups.running().remove(&name);
                sender.send_replace(Some(found));
            });
        }

        outcome.wait_for(Option::is_some).await.ok()?.clone()
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, Outcome<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn only_concurrent_lookups_of_one_name_share_an_outcome() {
        let (lookups, runtime) = (SharedLookups::default(), Handle::current());
        let outcomes = tokio::join!(
            lookups.join_or_spawn("a", &runtime, ready(1)),
            lookups.join_or_spawn("a", &runtime, ready(2)),
            lookups.join_or_spawn("b", &runtime, ready(3)),
        );

        assert_eq!(outcomes, (Some(1), Some(1), Some(3)));
        assert_eq!(lookups.join_or_spawn("a", &runtime, ready(4)).await, Some(4));
        assert!(lookups.running().is_empty());
    }

    #[tokio::test]
    async fn a_lookup_outlives_the_caller_that_has_started_it() {
        let (lookups, runtime) = (SharedLookups::default(), Handle::current());
        let (sender, response) = oneshot::channel();
        let first = lookups.join_or_spawn("a", &runtime, async { response.await.unwrap() });
        timeout(Duration::ZERO, first).await.unwrap_err();

        sender.send(1).unwrap();
        assert_eq!(lookups.join_or_spawn("a", &runtime, ready(2)).await, Some(1));
    }
}
