//! Moves a partition to the mirror role that the metadata names, by entries in the partition's own
//! log.
//!
//! Batches wait while a role entry is uncommitted, and only the role in the log decides whether
//! they are accepted. So a leader with stale metadata can't splice two histories.

use corelog_base::{MirrorTarget, Role};
use corelog_cluster::Image;
use corelog_partition::ControlSections;

use super::commit::propose_control;
use super::cx::Cx;
use super::leadership::tell_all_readers;
use super::mirror_facts::{latest_facts, stores_facts};
use super::replica::Replica;
use super::upkeep::abort;
use crate::Error;

/// Proposes the next step towards the topic's target mirror role, if one is due: a role entry, or
/// the abort markers of a promotion.
///
/// Must run before a new leader, or one whose transfer has failed, accepts a batch.
pub(crate) fn follow_target/*>advance_mirror_role*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    if !replica.takes_appends() || replica.is_transferring {
        return;
    }
    let Some(target) = target(replica, cx.image) else {
        return;
    };
    if let Some(next_role) = replica.partition.propose_role(target) {
        let facts = latest_facts(replica).for_role(&next_role, cx.outside.wall());
        let sections = ControlSections {
            role: Some(next_role),
            facts: stores_facts(replica, cx).then_some(facts),
            hidden_below: None,
        };
        propose_control(replica, &sections, cx);
    } else if replica.partition.role().role == Role::Promoting {
        let open_transactions = replica.partition.producers().in_transaction().collect();
        abort(replica, open_transactions, cx);
    }
}

/// Continues a change of mirror role after a role entry or a promotion's abort marker has
/// committed, and resumes the waiting requests.
pub(super) fn committed/*>handle_role_commit*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    if let Some(session) = &mut replica.feed {
        session.forget_report();
    }
    // Advance before the held batches are retried, so that they don't meet an outdated role.
    // Advance again afterwards, because no abort marker is written while batches are held.
    follow_target(replica, cx);
    replica.release(cx);
    follow_target(replica, cx);
    tell_all_readers(replica, cx);
}

/// Returns the mirror target of the replica's topic, if the metadata has one.
pub(super) fn target/*>mirror_target*/<'a>(replica: &Replica, image: &'a Image) -> Option<&'a MirrorTarget> {
    image.topic(replica.assigned.key.topic)?.mirror()
}

/// Returns the error for a local write that the partition's mirror role forbids.
pub(super) fn read_only/*>read_only_error*/(replica: &Replica) -> Error {
    let reason = match replica.partition.role().role {
        Role::Mirror => "it mirrors another cluster until `corelog mirror promote` or `failover`",
        Role::Fenced => "it is fenced, because its topic moves to another cluster",
        Role::Promoting | Role::Writable => "its promotion is under way",
    };
    Error::ReadOnly(reason.to_owned())
}

#[cfg(test)]
#[path = "role_test.rs"]
mod tests;
