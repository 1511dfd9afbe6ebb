//! Moves a partition to the mirror role that the metadata names, by entries in the partition's own
//! log.
//!
//! Batches wait while a role entry is uncommitted, and only the role in the log decides whether
//! they are accepted. So a leader with stale metadata can't splice two histories.
//!
//! In a fenced partition, the marker of a transaction that is not open there succeeds and takes no
//! offset. A retry of a stored batch still gets its offset. Dead letters wait while a role refuses
//! them.
//!
//! A log that becomes a mirror notes its own producers as forgotten, so they may continue with any
//! sequence after a failback. The entry that completes a promotion forgets all producers, and keeps
//! the aborted transactions. A checkpoint that is cut back to before that entry has the role
//! `Promoting`, so a promotion whose entries are lost is repeated.

use corelog_base::{MirrorRole, MirrorTarget};
use corelog_cluster::MetadataImage;
use corelog_partition::ControlSections;

use crate::Error;
use crate::replica::{Replica, ReplicaContext};

impl Replica {
    /// Proposes the next step towards the topic's target mirror role, if one is due: a role entry,
    /// or the abort markers of a promotion.
    ///
    /// Must run before a new leader, or one whose transfer has failed, accepts a batch.
    ///
    /// A target that is older than the role in the log changes nothing.
    pub(crate) fn advance_mirror_role(&mut self, cx: &mut ReplicaContext<'_>) {
        if !self.may_propose() {
            return;
        }
        let Some(target) = self.mirror_target(cx.image) else {
            return;
        };

        if let Some(next_role) = self.partition.propose_role(target) {
            let facts = self.latest_mirror_facts().for_role(&next_role, cx.env.wall());
            let sections = ControlSections {
                role: Some(next_role),
                facts: Some(facts),
                ..ControlSections::default()
            };
            self.propose_control(&sections, cx);
        } else if self.partition.role().role == MirrorRole::Promoting {
            let open_transactions = self.partition.producers().with_open_transaction().collect();
            self.abort_transactions(open_transactions, cx);
        }
    }

    /// Continues a change of mirror role after a role entry or a promotion's abort marker has
    /// committed, and resumes the waiting requests.
    pub(in crate::replica) fn handle_role_commit(&mut self, cx: &mut ReplicaContext<'_>) {
        self.mirroring.clear_report();

        // Advance before the held batches are retried, so that they don't meet an outdated role.
        // Advance again afterwards, because no abort marker is written while batches are held.
        self.advance_mirror_role(cx);
        self.retry_held_batches(cx);
        self.advance_mirror_role(cx);
    }

    /// Returns the mirror target of the replica's topic, if the metadata has one.
    pub(super) fn mirror_target<'a>(&self, image: &'a MetadataImage) -> Option<&'a MirrorTarget> {
        image.topic(self.assignment.key.topic)?.mirror()
    }

    /// Returns whether the metadata calls for reverse mirroring of the replica's topic.
    pub(super) fn is_mirrored_in_reverse(&self, image: &MetadataImage) -> bool {
        self.mirror_target(image).is_some_and(|target| target.reverse)
    }

    /// Returns the error for a local write that the partition's mirror role forbids.
    pub(in crate::replica) fn read_only_error(&self) -> Error {
        let reason = match self.partition.role().role {
            MirrorRole::Mirror => {
                "it mirrors another cluster until `corelog mirror promote` or `failover`"
            }
            MirrorRole::Fenced => "it is fenced, because its topic moves to another cluster",
            MirrorRole::Promoting | MirrorRole::Writable => "its promotion is under way",
        };
        Error::ReadOnly(reason.to_owned())
    }
}

#[cfg(test)]
#[path = "role_test.rs"]
mod tests;
