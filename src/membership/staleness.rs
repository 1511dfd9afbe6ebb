//! Handles a *stale* data directory: one that was restored from a backup or snapshot.
//! [`DataDirAgeMonitor`] detects it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corelog_broker::OpenedBroker;
use corelog_host::machine::Machine;
use corelog_node_error::{Error, ExitReason};
use corelog_peers::{AgeQuorum, DataDirAgeMonitor};
use corelog_rt::Runtime;
use tokio::sync::Notify;

use crate::transport::PeerTransport;

/// The pause before a failed attempt to mark the forked logs is repeated.
const MARK_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Whether the data directory is older than what peers have received from this node. All threads of
/// the node share it.
#[derive(Default)]
pub struct DataDirStaleness {
    /// Whether the directory was found stale before the replicas started.
    is_stale_at_start: AtomicBool,
    /// Whether the node is the whole controller quorum according to its directory. It may then have
    /// served clients before it was found stale.
    is_sole_voter: AtomicBool,
    /// The signal that the directory was found stale after the replicas had started.
    detected_while_running: Notify,
}

impl DataDirStaleness {
    /// Returns whether all replicas must start as having lost their state. This is decided before
    /// any core starts them.
    pub fn is_stale(&self) -> bool {
        self.is_stale_at_start.load(Ordering::Relaxed)
    }

    /// Makes all replicas start as having lost their state.
    pub fn mark_stale(&self) {
        self.is_stale_at_start.store(true, Ordering::Relaxed);
    }

    /// Marks the logs that this stale directory may have continued on its own. Retries until it
    /// succeeds, as on a full disk.
    pub async fn mark_forks(&self, rt: &Runtime, opened: &OpenedBroker) {
        while let Err(error) =
            opened.mark_forked_logs(self.is_sole_voter.load(Ordering::Relaxed)).await
        {
            tracing::warn!("the start waits: {error}");
            rt.sleep(MARK_RETRY_DELAY).await;
        }
    }

    /// Waits until the directory is found stale while its replicas run, and then restarts the
    /// process as after a kill.
    ///
    /// The replicas' state in memory can't be trusted then. Returns only if the restart fails.
    pub async fn restart_when_detected(&self, machine: &dyn Machine) -> ExitReason {
        self.detected_while_running.notified().await;
        let reason = "the other nodes have seen a later state of this node, so it runs on a restored copy or a \
            resumed snapshot";
        tracing::warn!("{reason}: the node restarts");
        let error = machine.restart().await;
        ExitReason::Failed(Error::new(format!(
            "{reason}. It could not restart itself ({error}): start it, and the others repair it"
        )))
    }
}

/// Compares the directory's counter with a quorum of peers, and records in `staleness` whether it
/// is outdated. Then spawns the task that keeps advancing the counter. Runs on core 0.
///
/// # Errors
/// If [`DataDirAgeMonitor::check_at_startup`] fails.
pub async fn check_staleness(
    rt: &Runtime,
    opened: &OpenedBroker,
    transport: &PeerTransport,
    dir: &Path,
    quorum: AgeQuorum,
    staleness: &Arc<DataDirStaleness>,
) -> Result<(), Error> {
    staleness.is_sole_voter.store(opened.is_only_metadata_voter(), Ordering::Relaxed);

    let keeper: DataDirAgeMonitor = transport.prove_age(dir, quorum).await?;
    if keeper.was_outdated() {
        tracing::warn!(
            "the data directory is older than what the other nodes have received from this node, as a backup or a \
             snapshot is: its replicas have lost their state, and are repaired from the others. If half of the \
             controllers or more report this, all nodes wait: start these from their latest directories, or let the \
             node with the newest one continue alone with `corelog log recover`"
        );
        staleness.mark_stale();
    }

    let staleness = Arc::clone(staleness);
    rt.spawn(async move {
        if keeper.run().await {
            staleness.detected_while_running.notify_one();
        }
    });
    Ok(())
}
