//! Checks the age of the data directory at startup, and increments its counter afterwards.
//! [`crate::age`] has the rule.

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

/// How often the age counter is incremented. A backup that is younger than this may go undetected.
const RISE_EVERY/*>INCREMENT_INTERVAL*/: Duration = Duration::from_secs(5);
/// How often startup checks which peers have compared ages.
const COMPARE_EVERY/*>COMPARE_POLL_INTERVAL*/: Duration = Duration::from_millis(5);
/// How long startup waits for the remaining peers once it has a quorum. A peer that responds later
/// may cause a restart.
const STRAGGLERS_MAX/*>STRAGGLER_WAIT_MAX*/: Duration = Duration::from_millis(500);
/// How long a stop or a restart waits for the last write of the file, in case the disk hangs.
const LAST_WRITE_MAX/*>FINAL_WRITE_TIMEOUT*/: Duration = Duration::from_secs(2);
/// How long a stop waits for the last counter to be sent, before the connections close.
const LAST_BEAT/*>FINAL_HEARTBEAT_WAIT*/: Duration = Duration::from_millis(5);

/// Maintains the file `age`, by which a node detects that its data directory is a restored backup.
///
/// It lives on core 0. All cores of the node must have called [`Peers::share`]. Clones share their
/// state.
pub struct AgeKeeper/*>DataDirAgeMonitor*/ {
    peers: Rc<Inner>,
    path: PathBuf,
    /// Allows one write at a time, so that the file never goes back to an older state.
    turn/*>write_lock*/: Credits,
    /// Whether the last write has failed. Only the first failure in a row is logged.
    fails/*>is_failing*/: Shared<bool>,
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
    /// Loads the file `age`, and waits until a quorum, including this node, has compared counters.
    /// No core may send or call [`Peers::attach`] before this returns.
    ///
    /// # Errors
    /// If the file exists and can't be read. The message includes the remedy.
    pub async fn prove/*>check_at_startup*/(peers: &Peers, dir: &Path, quorum: Quorum) -> Result<Self, String> {
        let mut monitor = Self {
            peers: Rc::clone(&peers.0),
            path: dir.join(NAME),
            turn: Credits::new(1),
            fails: Shared::new(false),
            was_outdated: false,
        };
        let age = Age::new(monitor.read().await?, peers.0.me.process, quorum);
        peers.0.nodes.with(|nodes| nodes.directories.set_age(age));
        let rt = &peers.0.rt;
        while !monitor.age(|age| age.has_quorum()) {
            monitor.dial();
            rt.sleep(COMPARE_EVERY).await;
        }
        let deadline = rt.now() + STRAGGLERS_MAX;
        while monitor.dial().iter().any(|node| !peers.fails(*node)) && rt.now() < deadline {
            rt.sleep(COMPARE_EVERY).await;
        }
        monitor.was_outdated = monitor.age(Age::prove);
        if monitor.age(|age| age.has_peers()) {
            monitor.write(1).await;
        }
        Ok(monitor)
    }

    /// Returns whether all replicas must start as having lost their state. This stays true across
    /// restarts until [`AgeKeeper::hand_to_logs`] is called.
    pub fn was_outdated(&self) -> bool {
        self.was_outdated
    }

    /// Clears the outdated flag in the file. Call it once all replicas have started and all logs
    /// are flushed, because the logs then record the lost state.
    pub async fn hand_to_logs/*>clear_outdated*/(&self) {
        if self.age(Age::hand_to_logs) {
            self.write(0).await;
        }
    }

    /// Increments and saves the counter periodically. Returns false once the transport is closed.
    ///
    /// Returns true if a peer shows that the directory is outdated after all, as when a virtual
    /// machine is resumed from a snapshot. All peers are then refused, and the process must
    /// restart.
    pub async fn run(&self) -> bool {
        let rt = &self.peers.rt;
        let mut due = rt.now() + RISE_EVERY;
        let mut had_peers = self.age(|age| age.has_peers());
        while !self.peers.nodes.with(|nodes| nodes.closed) {
            if self.age(|age| age.is_overtaken()) {
                // If this write fails, the same peer reports it again after the restart.
                let _ = timeout(rt, LAST_WRITE_MAX, self.write(0)).await;
                return true;
            }
            let is_connected = self.peers.nodes.with(|nodes| nodes.directories.hears_any());
            // A node without peers doesn't increment. So increment at once for the first peer,
            // which must see a value that no backup has.
            let is_due = rt.now() >= due || is_connected && !had_peers;
            had_peers |= is_connected;
            // A snapshot that is resumed without a network must not count past what its peers have
            // seen.
            let increments = is_due && is_connected;
            let urgency = self.age(|age| age.unsaved());
            if increments || urgency == Unsaved::Now || (is_due && urgency == Unsaved::Later) {
                self.write(u64::from(increments)).await;
            }
            if is_due {
                due = rt.now() + RISE_EVERY;
            }
            rt.sleep(SWEEP).await;
        }
        false
    }

    /// Increments the counter a last time, which outdates every backup made while the node ran.
    /// Call it before [`Peers::close`].
    pub async fn stop(&self) {
        let rt = &self.peers.rt;
        if self.age(|age| age.has_peers())
            && timeout(rt, LAST_WRITE_MAX, self.write(1)).await.is_ok()
        {
            rt.sleep(LAST_BEAT).await;
        }
    }

    /// Calls `visit` with the age state that all cores share.
    fn age/*>with_tracker*/<O>(&self, visit: impl FnOnce(&mut Age) -> O) -> O {
        let visited = self.peers.age(visit);
        visited.expect("the age is set at the start of the startup check")
    }

    /// Requests a connection to each known peer that has not compared ages yet, and returns those
    /// peers.
    fn dial/*>dial_pending_peers*/(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.peers.nodes.with(|nodes| {
            let located = nodes.nodes.iter().filter(|(_, node)| node.place.is_some());
            located.map(|(id, _)| *id).collect()
        });
        self.age(|age| nodes.retain(|node| !age.has_compared(*node)));
        nodes.iter().for_each(|node| self.peers.look_for(*node));
        nodes
    }

    /// Reads the file. If it is missing or corrupt, the counter is 0. That is safe, because any
    /// peer that has seen more shows the directory outdated. But all replicas then lose their
    /// state, so an error that can be fixed, such as a wrong owner, fails the start instead.
    async fn read/*>load*/(&self) -> Result<Stored, String> {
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

    /// Writes the file with the counter raised by `increment`, and then sends the counter to the
    /// peers.
    async fn write/*>save*/(&self, increment: u64) {
        let _guard = self.turn.take(1).await;
        let stored = self.age(|age| age.save(increment));
        let bytes = encode(self.peers.me.cluster, &stored);
        let written = self.peers.rt.write_small(&self.path, bytes).await;
        let failed_before = self
            .fails
            .with(|is_failing| std::mem::replace(is_failing, written.is_err()));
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
        if increment > 0 {
            let connections = self.peers.nodes.with(|nodes| nodes.pulses());
            connections.iter().for_each(|(_, liveness)| liveness.beat_now());
        }
    }
}
