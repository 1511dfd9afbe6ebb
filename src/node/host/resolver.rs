//! Resolves the names of nodes for the cores, which share each look-up and its answer.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;
use corelog_rt::backend::Boxed;

use crate::config::peer_name::{for_others, in_order};

/// All cores ask for the same name at about the same time: one answer serves them.
const ANSWER_KEPT: Duration = Duration::from_millis(500);
/// A name that nobody has asked for since is forgotten.
const NAME_KEPT: Duration = Duration::from_secs(600);

type Find = dyn Fn(&Runtime, &str) -> Boxed<io::Result<Vec<IpAddr>>> + Send + Sync;

/// Clones share their answers. There is at most one look-up per member's name.
#[derive(Clone)]
pub(crate) struct Resolver {
    find: Arc<Find>,
    kept: Duration,
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
}

#[derive(Default)]
struct Host {
    /// The latest answer and its time. If it has no address, the log has said why.
    answer: Option<(Monotonic, Vec<IpAddr>)>,
    /// Not empty while a core resolves the name.
    waiting: Vec<flume::Sender<Vec<IpAddr>>>,
}

impl Resolver {
    pub(crate) fn new() -> Self {
        Self::with(ANSWER_KEPT, Runtime::resolve)
    }

    pub(crate) fn with(
        kept: Duration,
        find: impl Fn(&Runtime, &str) -> Boxed<io::Result<Vec<IpAddr>>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            find: Arc::new(find),
            kept,
            hosts: Arc::default(),
        }
    }

    /// A name server that answers at once.
    #[cfg(test)]
    pub(crate) fn answering(
        kept: Duration,
        find: impl Fn() -> Vec<IpAddr> + Send + Sync + 'static,
    ) -> Self {
        Self::with(kept, move |_, _| Box::pin(std::future::ready(Ok(find()))))
    }

    /// The addresses on which the node of this name may listen. None if the name doesn't resolve; the log says why.
    pub(crate) async fn addresses(&self, rt: &Runtime, name: &str) -> Vec<IpAddr> {
        let (answer, answered) = flume::bounded(1);
        let is_first = self.host(rt, name, |host| match &host.answer {
            Some((at, known)) if rt.now().since(*at) < self.kept => {
                drop(answer.send(known.clone()));
                false
            }
            _ => {
                host.waiting.push(answer);
                host.waiting.len() == 1
            }
        });
        if is_first {
            let resolver = self.clone();
            let host = name.to_owned();
            let core = rt.clone();
            rt.spawn(async move {
                let found = in_order((resolver.find)(&core, &host).await);
                resolver.answer(&core, &host, found.map(for_others));
            });
        }
        answered.recv_async().await.unwrap_or_default()
    }

    fn answer(&self, rt: &Runtime, name: &str, found: Result<Vec<IpAddr>, String>) {
        let addresses = found.clone().unwrap_or_default();
        let (before, waiting) = self.host(rt, name, |host| {
            let before = host.answer.replace((rt.now(), addresses.clone()));
            (before, std::mem::take(&mut host.waiting))
        });
        if let Err(why) = found
            && before.is_none_or(|(_, before)| !before.is_empty())
        {
            tracing::warn!(host = name, "look up a node: {why}");
        }
        for answer in waiting {
            // The core may have stopped.
            drop(answer.send(addresses.clone()));
        }
    }

    fn host<O>(&self, rt: &Runtime, name: &str, visit: impl FnOnce(&mut Host) -> O) -> O {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.retain(|_, host| {
            let is_recent = |(at, _): &(Monotonic, _)| rt.now().since(*at) < NAME_KEPT;
            !host.waiting.is_empty() || host.answer.as_ref().is_some_and(is_recent)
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

    const HERE: [IpAddr; 1] = [IpAddr::V4(std::net::Ipv4Addr::LOCALHOST)];

    #[tokio::test(flavor = "local")]
    async fn an_address_and_a_name_of_this_machine_are_found() {
        let rt = &Runtime::housekeeping();
        let resolver = Resolver::new();
        assert_eq!(resolver.addresses(rt, "127.0.0.1").await, HERE);
        assert_eq!(resolver.addresses(rt, "localhost").await[..1], HERE);
    }

    /// Asks twice for one name and once for another one. Each look-up gives another address.
    async fn check(rt: &Runtime, kept: Duration, expected: [u8; 3]) {
        let asked = AtomicU8::new(0);
        let next = move || IpAddr::from([10, 0, 0, asked.fetch_add(1, Ordering::Relaxed)]);
        let resolver = Resolver::answering(kept, move || vec![next()]);
        for (host, last) in ["a", "a", "b"].into_iter().zip(expected) {
            assert_eq!(
                resolver.addresses(rt, host).await,
                [IpAddr::from([10, 0, 0, last])]
            );
        }
    }

    #[tokio::test(flavor = "local")]
    async fn an_answer_serves_all_who_ask_soon_after() {
        let rt = &Runtime::housekeeping();
        check(rt, Duration::MAX, [0, 0, 1]).await;
        check(rt, Duration::ZERO, [0, 1, 2]).await;
    }

    #[tokio::test(flavor = "local")]
    async fn a_name_that_hangs_delays_no_other_one() {
        let rt = &Runtime::housekeeping();
        let (release, released) = flume::bounded(1);
        let resolver = Resolver::with(Duration::ZERO, move |_, host| {
            let hangs = host == "hangs";
            let released = released.clone();
            Box::pin(async move {
                if hangs {
                    released.recv_async().await.unwrap()
                }
                Ok(HERE.to_vec())
            })
        });
        let mut one = pin!(resolver.addresses(rt, "hangs"));
        let mut other = pin!(resolver.addresses(rt, "hangs"));
        assert_eq!(poll_once(&mut one).await, None);
        assert_eq!(poll_once(&mut other).await, None);
        assert_eq!(resolver.addresses(rt, "b").await, HERE);
        // One look-up serves both.
        release.send(()).unwrap();
        assert_eq!([one.await, other.await], [HERE; 2]);
    }
}
