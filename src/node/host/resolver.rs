//! Where the names of nodes lead, for the cores. A name server may take seconds, and a core's thread for
//! cold work has files to open. So all cores share one thread that does nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::config::peer_name::first_address;

/// All cores ask for the same name at about the same time: one answer serves them.
const ANSWER_KEPT: Duration = Duration::from_millis(500);
/// Questions that wait for the thread. Each core has one per node, and keeps it while there is no room.
const ASKED_MAX: usize = 64;

struct Asked {
    host: String,
    answer: flume::Sender<Option<IpAddr>>,
}

/// Clones ask the same thread, which ends with the last of them.
#[derive(Clone)]
pub(crate) struct Resolver(flume::Sender<Asked>);

impl Resolver {
    /// # Errors
    /// If the system has no thread for it.
    pub(crate) fn start() -> Result<Self, String> {
        Self::start_with(ANSWER_KEPT, first_address)
    }

    pub(crate) fn start_with(
        kept: Duration,
        find: impl Fn(&str) -> Result<IpAddr, String> + Send + 'static,
    ) -> Result<Self, String> {
        let (ask, asked) = flume::bounded(ASKED_MAX);
        let thread = std::thread::Builder::new().name("names".into());
        let started = thread.spawn(move || answer_all(&asked, kept, find));
        started.map_err(|e| format!("start the thread that looks names up: {e}"))?;
        Ok(Self(ask))
    }

    /// The address on which the node of this name listens. None if the name leads nowhere; the log says why.
    pub(crate) async fn address(&self, host: &str) -> Option<IpAddr> {
        let (answer, answered) = flume::bounded(1);
        let host = host.to_owned();
        self.0.send_async(Asked { host, answer }).await.ok()?;
        answered.recv_async().await.ok()?
    }
}

fn answer_all(
    asked: &flume::Receiver<Asked>,
    kept: Duration,
    find: impl Fn(&str) -> Result<IpAddr, String>,
) {
    let mut known: BTreeMap<String, (Instant, Option<IpAddr>)> = BTreeMap::new();
    // Names of nodes that lead nowhere: the log says so once.
    let mut told = BTreeSet::new();
    for Asked { host, answer } in asked {
        known.retain(|_, (found, _)| found.elapsed() < kept);
        let (_, found) = known.entry(host).or_insert_with_key(|host| {
            let found = find(host);
            match &found {
                Ok(_) => drop(told.remove(host)),
                Err(why) if told.insert(host.clone()) => {
                    tracing::warn!(host, "look up a node: {why}");
                }
                Err(_) => {}
            }
            (Instant::now(), found.ok())
        });
        // The core may have stopped.
        let _ = answer.send(*found);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use futures_lite::future::block_on;

    use super::*;

    #[test]
    fn an_address_and_a_name_of_this_machine_are_found() {
        let resolver = Resolver::start().unwrap();
        let here = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(block_on(resolver.address("127.0.0.1")), Some(here));
        assert_eq!(block_on(resolver.address("localhost")), Some(here));
    }

    /// Asks twice for one name and once for another one. Each look-up gives another address.
    fn check(kept: Duration, expected: [u8; 3]) {
        let asked = AtomicU8::new(0);
        let find = move |_: &str| Ok([10, 0, 0, asked.fetch_add(1, Ordering::Relaxed)].into());
        let resolver = Resolver::start_with(kept, find).unwrap();
        let found = ["a", "a", "b"].map(|host| block_on(resolver.address(host)));
        assert_eq!(found, expected.map(|n| Some([10, 0, 0, n].into())));
    }

    #[test]
    fn an_answer_serves_all_who_ask_soon_after() {
        check(Duration::MAX, [0, 0, 1]);
        check(Duration::ZERO, [0, 1, 2]);
    }
}
