//! Handles a *stale* data directory: one that was restored from a backup or snapshot. [`AgeKeeper`]
//! detects it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corelog_broker::Opened;
use corelog_peers::{AgeKeeper, Quorum};
use corelog_rt::Runtime;
use tokio::sync::Notify;

use crate::end::End;
use crate::error::Error;
use crate::host::machine::Machine;
use crate::membership::transport::Transport;

/// The pause before a failed attempt to mark the forked logs is repeated.
const MARK_AGAIN/*>MARK_RETRY_DELAY*/: Duration = Duration::from_secs(5);

/// Whether the data directory is older than what peers have received from this node. All threads of
/// the node share it.
#[derive(Default)]
pub(crate) struct Staleness/*>DataDirStaleness*/ {
    /// Whether the directory was found stale before the replicas started.
    at_start/*>is_stale_at_start*/: AtomicBool,
    /// Whether the node is the whole controller quorum according to its directory. It may then have
    /// served clients before it was found stale.
    is_own_quorum/*>is_sole_voter*/: AtomicBool,
    /// The signal that the directory was found stale after the replicas had started.
    later/*>detected_while_running*/: Notify,
}

impl Staleness {
    /// Returns whether all replicas must start as having lost their state. This is decided before
    /// any core starts them.
    pub(crate) fn is_set/*>is_stale*/(&self) -> bool {
        self.at_start.load(Ordering::Relaxed)
    }

    /// Makes all replicas start as having lost their state.
    pub(crate) fn set/*>mark_stale*/(&self) {
        self.at_start.store(true, Ordering::Relaxed);
    }

    /// Marks the logs that this stale directory may have continued on its own. Retries until it
    /// succeeds, as on a full disk.
    pub(crate) async fn mark_forks(&self, rt: &Runtime, opened: &Opened) {
        while let Err(error) = opened
            .mark_forks(self.is_own_quorum.load(Ordering::Relaxed))
            .await
        {
            tracing::warn!("the start waits: {error}");
            rt.sleep(MARK_AGAIN).await;
        }
    }

    /// Waits until the directory is found stale while its replicas run, and then restarts the
    /// process as after a kill.
    ///
    /// The replicas' state in memory can't be trusted then. Returns only if the restart fails.
    pub(crate) async fn restart/*>restart_when_detected*/(&self, machine: &dyn Machine) -> End {
        self.later.notified().await;
        let reason = "the other nodes have seen a later state of this node, so it runs on a restored copy or a \
            resumed snapshot";
        tracing::warn!("{reason}: it starts again");
        let error = machine.restart().await;
        End::Failed(Error::new(format!(
            "{reason}. It could not start again by itself ({error}): start it, and the others repair it"
        )))
    }
}

/// Compares the directory's counter with a quorum of peers, and records in `staleness` whether it
/// is outdated. Then spawns the task that keeps advancing the counter. Runs on core 0.
///
/// # Errors
/// If [`AgeKeeper::prove`] fails.
pub(crate) async fn compare/*>check_staleness*/(
    rt: &Runtime,
    opened: &Opened,
    transport: &Transport,
    dir: &Path,
    quorum: Quorum,
    staleness: &Arc<Staleness>,
) -> Result<(), Error> {
    staleness
        .is_own_quorum
        .store(opened.is_own_quorum(), Ordering::Relaxed);
    let keeper: AgeKeeper = transport.prove_age(dir, quorum).await?;
    if keeper.was_outdated() {
        tracing::warn!(
            "the data directory is older than what the other nodes have received from this node, as a backup or a \
             snapshot is: its replicas have lost their state, and are repaired from the others. If half of the \
             controllers or more report this, all nodes wait: start these from their latest directories, or let the \
             node with the newest one go on alone with `corelog log recover`"
        );
        staleness.set();
    }
    let staleness = Arc::clone(staleness);
    rt.spawn(async move {
        if keeper.run().await {
            staleness.later.notify_one();
        }
    });
    Ok(())
}
