//! The context of a replication step, and the interface through which replication tasks use their
//! core.

use std::time::Duration;

use corelog_base::{GroupId, NodeId};
use corelog_log::Log;
use corelog_rt::Runtime;

use super::state::ReplicationState;
use crate::replica::{self, Replica};
use crate::step::effects::Effects;
use crate::util::fair_semaphore::FairSemaphore;
use crate::view::View;

/// How often a sleeping job checks whether the node is stopping.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The context of one replication step: a read-only view of the shard, the replication state, and
/// the step's effects.
pub(crate) struct ReplicationContext<'a> {
    pub(crate) view: View<'a>,
    pub(crate) state: &'a mut ReplicationState,
    pub(crate) effects: &'a mut Effects,
}

/// The interface through which an asynchronous replication task uses its core. No method may be
/// called inside a step.
pub(crate) trait ReplicationDriver {
    fn rt(&self) -> &Runtime;

    fn log(&self) -> &Log;

    fn is_stopping(&self) -> bool;

    /// Sleeps for `duration`, or until the node is stopping. A job must use this for a long pause,
    /// because a shutdown waits for all jobs.
    async fn sleep_unless_stopping(&self, duration: Duration) {
        let rt = self.rt();
        let end = rt.now() + duration;
        while rt.now() < end && !self.is_stopping() {
            rt.sleep(end.since(rt.now()).min(STOP_POLL_INTERVAL)).await;
        }
    }

    /// Returns the limiter of concurrent disk reads for other replicas, keyed by their nodes.
    /// Client reads have a separate one.
    fn replication_turns(&self) -> &FairSemaphore<NodeId>;

    /// Runs `step` on the core's replication state, and then carries out its effects.
    fn step_replication<O>(&self, step: impl FnOnce(&mut ReplicationContext<'_>) -> O) -> O;

    /// Runs `step` on the replica of each of `groups` that is still on the core.
    fn step_replicas(
        &self,
        groups: &[GroupId],
        step: impl Fn(&mut Replica, &mut replica::ReplicaContext<'_>),
    );
}
