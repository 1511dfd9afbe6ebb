//! Lookups by name that concurrent callers share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OnceCell;

/// The lookups that are under way, each with an outcome `T`. An outcome is not cached: only the
/// callers that have waited for it get it.
#[derive(Debug)]
pub struct SharedLookups<T>(Mutex<BTreeMap<String, Arc<OnceCell<T>>>>);

impl<T> Default for SharedLookups<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> SharedLookups<T> {
    /// Returns the outcome of the lookup of `name` that is under way, or else of `lookup`. If the
    /// call that runs a lookup is cancelled, the next caller runs its own.
    pub async fn join_or_run(&self, name: &str, lookup: impl Future<Output = T>) -> T {
        let outcome = Arc::clone(self.running().entry(name.to_owned()).or_default());
        let run = async || {
            let outcome = lookup.await;
            self.running().remove(name);
            outcome
        };
        outcome.get_or_init(run).await.clone()
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, Arc<OnceCell<T>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::task::yield_now;

    use super::*;

    async fn slowly(outcome: i32) -> i32 {
        yield_now().await;
        outcome
    }

    #[tokio::test]
    async fn only_concurrent_lookups_of_one_name_share_an_outcome() {
        let lookups = SharedLookups::default();
        let outcomes = tokio::join!(
            lookups.join_or_run("a", slowly(1)),
            lookups.join_or_run("a", slowly(2)),
            lookups.join_or_run("b", slowly(3)),
        );

        assert_eq!(outcomes, (1, 1, 3));
        assert_eq!(lookups.join_or_run("a", ready(4)).await, 4);
        assert!(lookups.running().is_empty());
    }

    #[tokio::test]
    async fn a_waiting_caller_takes_over_from_a_cancelled_one() {
        let lookups = SharedLookups::default();
        let cancelled = async {
            tokio::select! {
                biased;
                _ = lookups.join_or_run("a", pending()) => unreachable!("it never ends"),
                () = yield_now() => {}
            }
        };

        let ((), outcome) = tokio::join!(cancelled, lookups.join_or_run("a", ready(2)));
        assert_eq!(outcome, 2);
    }
}
