//! Reassignments that cannot end, and those that the metadata has forgotten.

use crate::replica::condition::Condition;
use crate::status::findings::{Finding, FindingKind, Findings, Subject};
use crate::view::View;

const STUCK: FindingKind = FindingKind::problem("reassignment_stuck");

pub(super) const METADATA_BEHIND: FindingKind = FindingKind::warning("metadata_behind");
const CANCEL: &str = "corelog cluster moves --cancel {topic}:{partition}";

pub(super) fn find(view: &View<'_>, found: &mut Findings) {
    find_corrupt(view, found);
    find_forgotten(view, found);
}

/// A leader whose log has later members than the metadata follows no move, and serves replicas that the metadata lacks.
fn find_forgotten(view: &View<'_>, found: &mut Findings) {
    for partition in view.image.topics().flat_map(|topic| topic.partitions()) {
        let group = partition.group;
        let Some(present) = view
            .consensus
            .configuration(group)
            .filter(|_| view.leads(group))
        else {
            continue;
        };
        let is_behind = match &partition.moving {
            Some(moving) => moving.epoch < present.epoch,
            None => {
                present.voters.len() != partition.replicas.len()
                    || present
                        .voters
                        .iter()
                        .any(|voter| !partition.replicas.contains(voter))
            }
        };
        if is_behind && present.epoch > 0 {
            let why = "the partition's log names later replicas than the metadata here. If this lasts although all nodes \
                       reach each other, the metadata was restored from a backup: stop all nodes, keep their data \
                       directories, and run 'corelog log recover' on the one that has most";
            found.set(METADATA_BEHIND, Subject::Group(group), Finding::new(why));
        }
    }
}

/// A corrupt voter that is not served at all has lost its state: `replicas.rs` names that one.
fn find_corrupt(view: &View<'_>, found: &mut Findings) {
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
