//! What a step of replication works with, and what its tasks need of their core.

use corelog_base::{GroupId, NodeId};
use corelog_log::Log;
use corelog_rt::Runtime;

use super::state::Replication;
use crate::replica::{self, Replica};
use crate::step::effects::Effects;
use crate::util::turns::Turns;
use crate::view::View;

pub(crate) struct Cx<'a> {
    pub(crate) view: View<'a>,
    pub(crate) state: &'a mut Replication,
    pub(crate) fx: &'a mut Effects,
}

/// The core that runs a task. None of these calls may be made inside a step.
pub(crate) trait Driver {
    fn rt(&self) -> &Runtime;

    fn log(&self) -> &Log;

    fn is_stopping(&self) -> bool;

    /// Turns for disk reads on behalf of other replicas, by their nodes. Clients have their own.
    fn replication_turns(&self) -> &Turns<NodeId>;

    /// Runs one step, and then carries out its effects.
    fn replicate<O>(&self, step: impl FnOnce(&mut Cx<'_>) -> O) -> O;

    /// Runs one step of each of these replicas that is still on the core.
    fn step_replicas(&self, groups: &[GroupId], step: impl Fn(&mut Replica, &mut replica::Cx<'_>));
}
