//! The context of a replication step, and the interface through which replication tasks use their
//! core.

use corelog_base::{GroupId, NodeId};
use corelog_log::Log;
use corelog_rt::Runtime;

use super::state::ReplicationState;
use crate::replica::{self, Replica};
use crate::step::effects::Effects;
use crate::util::fair_semaphore::FairSemaphore;
use crate::view::View;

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
