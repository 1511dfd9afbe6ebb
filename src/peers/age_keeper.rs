//! Compares the age of the data directory at a start, and counts on afterwards. See [`crate::age`] for the rule.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_rt::{Credits, Shared, timeout};

use crate::age::{Age, Quorum, Stored, Unsaved};
use crate::age_file::{NAME, decode, encode};
use crate::peers::{Inner, Peers};
use crate::pulse::SWEEP;

/// A copy of the directory that is younger than this may go unnoticed.
const RISE_EVERY: Duration = Duration::from_secs(5);
/// Between two looks at who has compared.
const COMPARE_EVERY: Duration = Duration::from_millis(5);
/// How long a start that has its quorum waits for the other peers. One that answers later may cost a restart.
const STRAGGLERS_MAX: Duration = Duration::from_millis(500);
/// A disk that hangs holds up neither a stop nor a restart for longer.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);
/// The time for the last counter to leave, before the connections close.
const LAST_BEAT: Duration = Duration::from_millis(5);

/// Lives on core 0. All cores of the node must [`Peers::share`] their directories. Clones are the same.
pub struct AgeKeeper {
    peers: Rc<Inner>,
    path: PathBuf,
    /// One write at a time, so that the file never goes back.
    turn: Credits,
    /// The last write has failed, and the log has said so.
    fails: Shared<bool>,
    was_outdated: bool,
}

impl Clone for AgeKeeper {
    fn clone(&self) -> Self {
        Self {
            peers: Rc::clone(&self.peers),
            path: self.path.clone(),
            turn: self.turn.clone(),
            fails: self.fails.clone(),
            was_outdated: self.was_outdated,
        }
    }
}

impl AgeKeeper {
    /// Waits until this node and its peers, a quorum together, have compared. No core may send or
    /// [`Peers::attach`] before this returns.
    ///
    /// # Errors
    /// The file is there and can't be read; what to do about that.
    pub async fn prove(peers: &Peers, dir: &Path, quorum: Quorum) -> Result<Self, String> {
        let mut keeper = Self {
            peers: Rc::clone(&peers.0),
            path: dir.join(NAME),
            turn: Credits::new(1),
            fails: Shared::new(false),
            was_outdated: false,
        };
        let age = Age::new(keeper.read().await?, peers.0.me.process, quorum);
        peers.0.nodes.with(|nodes| nodes.directories.set_age(age));
        let rt = &peers.0.rt;
        while !keeper.age(|age| age.has_quorum()) {
            keeper.dial();
            rt.sleep(COMPARE_EVERY).await;
        }
        let until = rt.now() + STRAGGLERS_MAX;
        while keeper.dial().iter().any(|node| !peers.fails(*node)) && rt.now() < until {
            rt.sleep(COMPARE_EVERY).await;
        }
        keeper.was_outdated = keeper.age(Age::prove);
        if keeper.age(|age| age.has_peers()) {
            keeper.write(1).await;
        }
        Ok(keeper)
    }

    /// Whether all replicas of the directory have to start as ones that have lost their state. Each start says so again
    /// until [`AgeKeeper::hand_to_logs`].
    pub fn was_outdated(&self) -> bool {
        self.was_outdated
    }

    /// All replicas have started, and the logs of all cores are flushed: they remember a loss of state from now on.
    pub async fn hand_to_logs(&self) {
        if self.age(Age::hand_to_logs) {
            self.write(0).await;
        }
    }

    /// Counts on. Returns true if a peer shows that the directory is outdated after all, as when a virtual machine was
    /// resumed from a snapshot. No peer is let in any more then, and the process has to start again. Returns false once
    /// the peers are closed.
    pub async fn run(&self) -> bool {
        let rt = &self.peers.rt;
        let mut due = rt.now() + RISE_EVERY;
        let mut had_peers = self.age(|age| age.has_peers());
        while !self.peers.nodes.with(|nodes| nodes.closed) {
            if self.age(|age| age.is_overtaken()) {
                // Without the file, the same peer says it again.
                let _ = timeout(rt, LAST_WRITE_MAX, self.write(0)).await;
                return true;
            }
            let hears_any = self.peers.nodes.with(|nodes| nodes.directories.hears_any());
            // A single node doesn't count. So its first peer must hear a value that no backup has.
            let is_due = rt.now() >= due || hears_any && !had_peers;
            had_peers |= hears_any;
            // A snapshot that is resumed without a network must not count past what its peers have heard.
            let rises = is_due && hears_any;
            let unsaved = self.age(|age| age.unsaved());
            if rises || unsaved == Unsaved::Now || (is_due && unsaved == Unsaved::Later) {
                self.write(u64::from(rises)).await;
            }
            if is_due {
                due = rt.now() + RISE_EVERY;
            }
            rt.sleep(SWEEP).await;
        }
        false
    }

    /// Counts on a last time, before [`Peers::close`]. So each copy that was made while the node ran is outdated.
    pub async fn stop(&self) {
        let rt = &self.peers.rt;
        if self.age(|age| age.has_peers())
            && timeout(rt, LAST_WRITE_MAX, self.write(1)).await.is_ok()
        {
            rt.sleep(LAST_BEAT).await;
        }
    }

    fn age<O>(&self, visit: impl FnOnce(&mut Age) -> O) -> O {
        let visited = self.peers.age(visit);
        visited.expect("it is set before a keeper is given out")
    }

    /// Asks for a connection with each known peer that has not compared, and gives those peers.
    fn dial(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.peers.nodes.with(|nodes| {
            let placed = nodes.nodes.iter().filter(|(_, node)| node.place.is_some());
            placed.map(|(id, _)| *id).collect()
        });
        self.age(|age| nodes.retain(|node| !age.has_compared(*node)));
        nodes.iter().for_each(|node| self.peers.look_for(*node));
        nodes
    }

    /// Without a sound file the counter is 0. That is safe: any peer that remembers more shows the directory outdated.
    /// But all replicas lose their state by it. So an error that may pass, such as a wrong owner, ends the start instead.
    async fn read(&self) -> Result<Stored, String> {
        let path = self.path.display();
        match self.peers.rt.read_small(&self.path).await {
            Ok(bytes) => Ok(decode(self.peers.me.cluster, &bytes).unwrap_or_else(|| {
                tracing::warn!(
                    "the data directory can't prove its age: read {path}: it is corrupt"
                );
                Stored::default()
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Stored::default()),
            Err(error) => Err(format!(
                "read {path}: {error}. Make the file readable. If that is impossible, delete it: this node's replicas \
                 then lose their state, and are repaired from the other nodes"
            )),
        }
    }

    /// Writes the file with a counter that is higher by `rise`, and then tells the peers.
    async fn write(&self, rise: u64) {
        let _turn = self.turn.take(1).await;
        let stored = self.age(|age| age.save(rise));
        let bytes = encode(self.peers.me.cluster, &stored);
        let written = self.peers.rt.write_small(&self.path, bytes).await;
        let failed_before = self
            .fails
            .with(|fails| std::mem::replace(fails, written.is_err()));
        if let Err(error) = written {
            self.age(Age::not_saved);
            if !failed_before {
                let path = self.path.display();
                tracing::warn!(
                    "a restored copy of this directory may go unnoticed: write {path}: {error}"
                );
            }
            return;
        }
        self.age(|age| age.saved(stored.counter));
        if rise > 0 {
            let pulses = self.peers.nodes.with(|nodes| nodes.pulses());
            pulses.iter().for_each(|(_, pulse)| pulse.beat_now());
        }
    }
}
