//! A caching DNS resolver for the names of peers, shared by all cores.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_config::{normalize_lookup, prefer_non_loopback};
use corelog_rt::Runtime;
use corelog_rt::backend::Boxed;

/// The time for which the result of a lookup is reused. All cores resolve the same name at about
/// the same time, so one lookup serves them all.
const RESULT_TTL: Duration = Duration::from_millis(500);
/// The time after its last lookup at which a name is evicted from the cache.
const ENTRY_TTL: Duration = Duration::from_secs(600);

/// A function that resolves a host name. Tests replace it.
type LookupFn = dyn Fn(&Runtime, &str) -> Boxed<io::Result<Vec<IpAddr>>> + Send + Sync;

/// A caching DNS resolver. Clones share the cache, and at most one lookup per name is in flight.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<LookupFn>,
    /// The time for which the result of a lookup is reused.
    result_ttl: Duration,
    hosts: Arc<Mutex<BTreeMap<String, HostEntry>>>,
}

/// The cached result and the pending requests for one host name.
#[derive(Default)]
struct HostEntry {
    /// The time and the addresses of the latest lookup. An empty list means that the lookup failed,
    /// which has been logged.
    last_result: Option<(Monotonic, Vec<IpAddr>)>,
    /// The callers that wait for the lookup in flight. Empty if there is none.
    waiters: Vec<flume::Sender<Vec<IpAddr>>>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self::with_lookup(RESULT_TTL, Runtime::resolve)
    }
}

impl Resolver {
    /// Creates a resolver that calls `lookup`, and reuses each result for `result_ttl`.
    pub(crate) fn with_lookup(
        result_ttl: Duration,
        lookup: impl Fn(&Runtime, &str) -> Boxed<io::Result<Vec<IpAddr>>> + Send + Sync + 'static,
    ) -> Self {
        Self { lookup: Arc::new(lookup), result_ttl, hosts: Arc::default() }
    }

    /// Creates a resolver whose lookups complete immediately, for tests.
    pub fn with_immediate_lookup(
        result_ttl: Duration,
        lookup: impl Fn() -> Vec<IpAddr> + Send + Sync + 'static,
    ) -> Self {
        Self::with_lookup(result_ttl, move |_, _| Box::pin(std::future::ready(Ok(lookup()))))
    }

    /// Returns the addresses on which the node with this host name may listen. If the name doesn't
    /// resolve, returns an empty list and logs the reason.
    pub async fn addresses(&self, rt: &Runtime, name: &str) -> Vec<IpAddr> {
        let (sender, receiver) = flume::bounded(1);
        let is_first = self.with_entry(rt, name, |host| match &host.last_result {
            Some((resolved_at, cached)) if rt.now().since(*resolved_at) < self.result_ttl => {
                drop(sender.send(cached.clone()));
                false
            }
            _ => {
                host.waiters.push(sender);
                host.waiters.len() == 1
            }
        });

        if is_first {
            let resolver = self.clone();
            let host = name.to_owned();
            let core = rt.clone();
            // The lookup is a task of its own, so it completes for the other waiters even if this
            // caller is cancelled.
            rt.spawn(async move {
                let result = normalize_lookup((resolver.lookup)(&core, &host).await);
                resolver.complete_lookup(&core, &host, result.map(prefer_non_loopback));
            });
        }

        receiver.recv_async().await.unwrap_or_default()
    }

    /// Caches the result of a lookup, and sends it to all waiters.
    fn complete_lookup(&self, rt: &Runtime, name: &str, result: Result<Vec<IpAddr>, String>) {
        let addresses = result.clone().unwrap_or_default();
        let (previous, waiters) = self.with_entry(rt, name, |host| {
            let previous = host.last_result.replace((rt.now(), addresses.clone()));
            (previous, std::mem::take(&mut host.waiters))
        });

        // Log only the first of consecutive failures.
        if let Err(reason) = result
            && previous.is_none_or(|(_, previous)| !previous.is_empty())
        {
            tracing::warn!(host = name, "look up a node: {reason}");
        }

        for waiter in waiters {
            // The core may have stopped.
            drop(waiter.send(addresses.clone()));
        }
    }

    /// Evicts expired entries, then calls `visit` under the lock with the entry for `name`, which
    /// is created if needed.
    fn with_entry<O>(
        &self,
        rt: &Runtime,
        name: &str,
        visit: impl FnOnce(&mut HostEntry) -> O,
    ) -> O {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.retain(|_, host| {
            let is_recent =
                |(resolved_at, _): &(Monotonic, _)| rt.now().since(*resolved_at) < ENTRY_TTL;
            !host.waiters.is_empty() || host.last_result.as_ref().is_some_and(is_recent)
        });
        visit(hosts.entry(name.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicU8, Ordering};

    use futures_lite::future::poll_once;

    use super::*;

    const LOOPBACK: [IpAddr; 1] = [IpAddr::V4(std::net::Ipv4Addr::LOCALHOST)];

    #[tokio::test(flavor = "local")]
    async fn an_address_and_a_name_of_this_machine_are_found() {
        let rt = &Runtime::housekeeping();
        let resolver = Resolver::default();
        assert_eq!(resolver.addresses(rt, "127.0.0.1").await, LOOPBACK);
        assert_eq!(resolver.addresses(rt, "localhost").await[..1], LOOPBACK);
    }

    /// Resolves one name twice and another name once. Each lookup returns a new address.
    async fn check(rt: &Runtime, result_ttl: Duration, expected: [u8; 3]) {
        let lookups = AtomicU8::new(0);
        let next = move || IpAddr::from([10, 0, 0, lookups.fetch_add(1, Ordering::Relaxed)]);
        let resolver = Resolver::with_immediate_lookup(result_ttl, move || vec![next()]);

        for (host, last) in ["a", "a", "b"].into_iter().zip(expected) {
            assert_eq!(resolver.addresses(rt, host).await, [IpAddr::from([10, 0, 0, last])]);
        }
    }

    #[tokio::test(flavor = "local")]
    async fn a_recent_result_is_reused() {
        let rt = &Runtime::housekeeping();
        check(rt, Duration::MAX, [0, 0, 1]).await;
        check(rt, Duration::ZERO, [0, 1, 2]).await;
    }

    #[tokio::test(flavor = "local")]
    async fn a_name_that_hangs_delays_no_other_one() {
        let rt = &Runtime::housekeeping();
        let (release, released) = flume::bounded(1);
        let resolver = Resolver::with_lookup(Duration::ZERO, move |_, host| {
            let hangs = host == "hangs";
            let released = released.clone();
            Box::pin(async move {
                if hangs {
                    released.recv_async().await.unwrap()
                }
                Ok(LOOPBACK.to_vec())
            })
        });

        let mut first = pin!(resolver.addresses(rt, "hangs"));
        let mut second = pin!(resolver.addresses(rt, "hangs"));
        assert_eq!(poll_once(&mut first).await, None);
        assert_eq!(poll_once(&mut second).await, None);
        assert_eq!(resolver.addresses(rt, "b").await, LOOPBACK);

        // One look-up serves both.
        release.send(()).unwrap();
        assert_eq!([first.await, second.await], [LOOPBACK; 2]);
    }
}
