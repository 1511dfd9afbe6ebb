//! What a node does whose data directory is a restored copy. [`AgeKeeper`] finds that out.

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

const MARK_AGAIN: Duration = Duration::from_secs(5);

/// All threads of the node share it.
#[derive(Default)]
pub(crate) struct Staleness {
    at_start: AtomicBool,
    /// The directory decides on the metadata alone, so it may have served before it knew.
    is_own_quorum: AtomicBool,
    later: Notify,
}

impl Staleness {
    /// Whether all replicas start as ones that have lost their state. Known before any core starts them.
    pub(crate) fn is_set(&self) -> bool {
        self.at_start.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self) {
        self.at_start.store(true, Ordering::Relaxed);
    }

    /// Marks the logs that this directory may have continued alone. A full disk is waited out.
    pub(crate) async fn mark_forks(&self, rt: &Runtime, opened: &Opened) {
        while let Err(why) = opened
            .mark_forks(self.is_own_quorum.load(Ordering::Relaxed))
            .await
        {
            tracing::warn!("the start waits: {why}");
            rt.sleep(MARK_AGAIN).await;
        }
    }

    /// Waits until the directory is found outdated while its replicas run. Nothing that they remember can be trusted
    /// then, so this process becomes a new one, as after a kill. Returns only if that fails.
    pub(crate) async fn restart(&self, machine: &dyn Machine) -> End {
        self.later.notified().await;
        let why = "the other nodes have heard from a later state of this node, so it runs on a restored copy or a \
            resumed snapshot";
        tracing::warn!("{why}: it starts again");
        let error = machine.restart().await;
        End::Failed(Error::new(format!(
            "{why}. It could not start again by itself ({error}): start it, and the others repair it"
        )))
    }
}

/// On core 0: compares with a quorum, and counts on from then on.
///
/// # Errors
/// As [`AgeKeeper::prove`].
pub(crate) async fn compare(
    rt: &Runtime,
    (opened, transport): (&Opened, &Transport),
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
            "the data directory is older than what the other nodes have heard from this node, as a backup or a \
             snapshot is: its replicas have lost their state, and are repaired from the others. If half of the \
             controllers or more say this, all nodes wait: start these from their latest directories, or let the \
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
