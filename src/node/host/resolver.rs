//! Resolves the names of nodes for the cores. A name server may take seconds, and a core's thread for cold work has
//! files to open. So each name that is being resolved has a thread of its own, and one that hangs delays no other.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::config::peer_name::addresses_of;

/// All cores ask for the same name at about the same time: one answer serves them.
const ANSWER_KEPT: Duration = Duration::from_millis(500);
/// A name that nobody has asked for since is forgotten.
const NAME_KEPT: Duration = Duration::from_secs(600);

type Find = dyn Fn(&str) -> Result<Vec<IpAddr>, String> + Send + Sync;

/// Clones share their answers. There is at most one thread per member's name.
#[derive(Clone)]
pub(crate) struct Resolver {
    find: Arc<Find>,
    kept: Duration,
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
}

#[derive(Default)]
struct Host {
    /// The latest answer and its time. If it has no address, the log has said why.
    answer: Option<(Instant, Vec<IpAddr>)>,
    /// Not empty while a thread resolves the name.
    waiting: Vec<flume::Sender<Vec<IpAddr>>>,
}

impl Resolver {
    pub(crate) fn new() -> Self {
        Self::with(ANSWER_KEPT, addresses_of)
    }

    pub(crate) fn with(
        kept: Duration,
        find: impl Fn(&str) -> Result<Vec<IpAddr>, String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            find: Arc::new(find),
            kept,
            hosts: Arc::default(),
        }
    }

    /// The addresses on which the node of this name may listen. None if the name doesn't resolve; the log says why.
    pub(crate) async fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let (answer, answered) = flume::bounded(1);
        let is_first = self.host(name, |host| match &host.answer {
            Some((at, known)) if at.elapsed() < self.kept => {
                drop(answer.send(known.clone()));
                false
            }
            _ => {
                host.waiting.push(answer);
                host.waiting.len() == 1
            }
        });
        if is_first {
            let (resolver, host) = (self.clone(), name.to_owned());
            let resolve = move || resolver.answer(&host, (resolver.find)(&host));
            let thread = std::thread::Builder::new().name("resolver".into());
            if let Err(error) = thread.spawn(resolve) {
                self.answer(name, Err(format!("start a thread: {error}")));
            }
        }
        answered.recv_async().await.unwrap_or_default()
    }

    fn answer(&self, name: &str, found: Result<Vec<IpAddr>, String>) {
        let addresses = found.clone().unwrap_or_default();
        let (before, waiting) = self.host(name, |host| {
            let before = host.answer.replace((Instant::now(), addresses.clone()));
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

    fn host<O>(&self, name: &str, visit: impl FnOnce(&mut Host) -> O) -> O {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.retain(|_, host| {
            let is_recent = |(at, _): &(Instant, _)| at.elapsed() < NAME_KEPT;
            !host.waiting.is_empty() || host.answer.as_ref().is_some_and(is_recent)
        });
        visit(hosts.entry(name.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicU8, Ordering};

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    const HERE: [IpAddr; 1] = [IpAddr::V4(std::net::Ipv4Addr::LOCALHOST)];

    #[test]
    fn an_address_and_a_name_of_this_machine_are_found() {
        let resolver = Resolver::new();
        assert_eq!(block_on(resolver.addresses("127.0.0.1")), HERE);
        assert_eq!(block_on(resolver.addresses("localhost"))[..1], HERE);
    }

    /// Asks twice for one name and once for another one. Each look-up gives another address.
    fn check(kept: Duration, expected: [u8; 3]) {
        let asked = AtomicU8::new(0);
        let next = move || IpAddr::from([10, 0, 0, asked.fetch_add(1, Ordering::Relaxed)]);
        let resolver = Resolver::with(kept, move |_| Ok(vec![next()]));
        let found = ["a", "a", "b"].map(|host| block_on(resolver.addresses(host)));
        assert_eq!(found, expected.map(|n| [IpAddr::from([10, 0, 0, n])]));
    }

    #[test]
    fn an_answer_serves_all_who_ask_soon_after() {
        check(Duration::MAX, [0, 0, 1]);
        check(Duration::ZERO, [0, 1, 2]);
    }

    #[test]
    fn a_name_that_hangs_delays_no_other_one() {
        let (release, released) = flume::bounded(1);
        let resolver = Resolver::with(Duration::ZERO, move |host| {
            if host == "hangs" {
                let released = released.recv_timeout(Duration::from_secs(120));
                released.map_err(|error| error.to_string())?;
            }
            Ok(HERE.to_vec())
        });
        let mut one = pin!(resolver.addresses("hangs"));
        let mut other = pin!(resolver.addresses("hangs"));
        assert_eq!(block_on(poll_once(&mut one)), None);
        assert_eq!(block_on(poll_once(&mut other)), None);
        assert_eq!(block_on(resolver.addresses("b")), HERE);
        // One look-up serves both.
        release.send(()).unwrap();
        assert_eq!([block_on(one), block_on(other)], [HERE; 2]);
    }
}
