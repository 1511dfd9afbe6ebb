//! Reassignments that cannot end, because the only voter is corrupt.

use crate::findings::{Finding, FindingKind, Findings, Subject};
use crate::replica::condition::Condition;
use crate::view::View;

const STUCK: FindingKind = FindingKind::problem("reassignment_stuck");

const CANCEL: &str = "corelog cluster moves --cancel {topic}:{partition}";

/// A corrupt voter that is not served at all has lost its state: `replicas.rs` names that one.
pub(super) fn find(view: &View<'_>, found: &mut Findings) {
    for (_, partition, moving) in view.image.moves() {
        let group = partition.group;
        let Some(replica) = view.replicas.get(&group) else {
            continue;
        };
        let is_only_voter = view
            .consensus
            .configuration(group)
            .is_some_and(|configuration| {
                let mut voters = configuration.voters.iter().chain(&configuration.before);
                voters.all(|voter| voter.node == view.node)
            });
        let corrupt = replica
            .upkeep
            .corrupt_above(replica.partition().log_start());
        let is_corrupt =
            view.conditions.of(group) == Condition::ReadOnly || is_only_voter && corrupt.is_some();
        if is_corrupt && moving.target.iter().any(|member| member.node != view.node) {
            let why = "the partition is being reassigned, and its new replicas cannot catch up because its only voter \
                       is corrupt. Cancel the reassignment, or give up the corrupt records";
            found.set(
                STUCK,
                Subject::Group(group),
                Finding::new(why).with_command(CANCEL),
            );
        }
    }
}
