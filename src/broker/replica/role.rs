//! A leader takes its partition to the role that the metadata names, by entries in the partition's own log.
//!
//! Batches wait while such an entry is uncommitted, and are judged by the log alone. So a leader with old metadata can't
//! splice two histories.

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

/// Takes the next step, if one is due. It must run before a new leader, or one whose transfer has failed, takes a batch.
pub(crate) fn follow_target(replica: &mut Replica, cx: &mut Cx<'_>) {
    if !replica.takes_appends() || replica.is_transferring {
        return;
    }
    let Some(target) = target(replica, cx.image) else {
        return;
    };
    if let Some(next) = replica.partition.propose_role(target) {
        let facts = latest_facts(replica).for_role(&next, cx.outside.wall());
        let sections = ControlSections {
            role: Some(next),
            facts: stores_facts(replica, cx).then_some(facts),
            hidden_below: None,
        };
        propose_control(replica, &sections, cx);
    } else if replica.partition.role().role == Role::Promoting {
        let open = replica.partition.producers().in_transaction().collect();
        abort(replica, open, cx);
    }
}

/// A role entry has committed, or a marker of a promotion.
pub(super) fn committed(replica: &mut Replica, cx: &mut Cx<'_>) {
    if let Some(feed) = &mut replica.feed {
        feed.forget_report();
    }
    // First, so that held batches don't meet a role that is outdated already. Again, because aborts wait for them.
    follow_target(replica, cx);
    replica.release(cx);
    follow_target(replica, cx);
    tell_all_readers(replica, cx);
}

pub(super) fn target<'a>(replica: &Replica, image: &'a Image) -> Option<&'a MirrorTarget> {
    image.topic(replica.assigned.key.topic)?.mirror()
}

/// The answer to a local write that the role forbids.
pub(super) fn read_only(replica: &Replica) -> Error {
    let why = match replica.partition.role().role {
        Role::Mirror => "it mirrors another cluster until `corelog mirror promote` or `failover`",
        Role::Fenced => "it is fenced, because its topic moves to another cluster",
        Role::Promoting | Role::Writable => "its promotion is under way",
    };
    Error::ReadOnly(why.to_owned())
}

#[cfg(test)]
#[path = "role_test.rs"]
mod tests;
