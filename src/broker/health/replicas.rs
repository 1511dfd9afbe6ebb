//! Findings about replicas that need an operator's intervention.

use corelog_base::GroupId;
use corelog_metrics::{Finding, FindingKind, FindingSubject, Findings};

use crate::view::View;

/// The problem that a replica has lost its state, and has no leader to repair it.
const LOST_STATE: FindingKind = FindingKind::problem("lost_state");
/// The problem that a leader's log differs from the committed entries of a replica.
const CONTRADICTED: FindingKind = FindingKind::problem("contradicted");

/// Adds a problem for each local replica that has lost its state and has no leader, or that a
/// leader contradicts.
pub(super) fn add_findings(view: &View<'_>, findings: &mut Findings) {
    for (group, condition) in view.conditions.not_serving() {
        let is_offline = view.leadership(group).leader.is_none();
        if condition.has_lost_state() && is_offline && group != GroupId::METADATA {
            let message = "the replica here has lost its state, and no leader repairs it: the partition waits for a \
                       quorum of replicas that have their state, or for a forced recovery";
            let finding = Finding::new(message).with_command("corelog cluster recover");
            findings.set(LOST_STATE, FindingSubject::Group(group), finding);
        }
    }

    for (group, refused) in view.consensus.contradicted_groups() {
        // If this replica leads or follows, a quorum shares its history. A leader that the core has
        // only heard of proves nothing, because the replica may refuse that one too.
        let diverged_node = if view.consensus.has_leader(group) { refused.node } else { view.node };

        let message = format!(
            "node {} was leader with records that differ from those committed here, so this replica keeps its log and \
             refuses that leader",
            refused.node
        );
        // A drain can't help with diverged metadata, because that node would never receive it.
        let finding = match group {
            GroupId::METADATA => Finding::new(format!(
                "in the metadata, {message}. First give an empty data directory to node {diverged_node}, and keep its present one \
                 for `corelog log salvage`"
            )),
            _ => Finding::new(format!(
                "{message}. Move the replica of node {diverged_node} away: its files then stay for `corelog log salvage`. If no other \
                 node can take it, undrain one or lower the topic's replicas meanwhile"
            )).with_command(format!("corelog cluster drain {diverged_node}")),
        };

        // The metadata gets its own line in the output, because it must be repaired first.
        let subject = if group == GroupId::METADATA {
            FindingSubject::Node
        } else {
            FindingSubject::Group(group)
        };
        findings.set(CONTRADICTED, subject, finding);
    }
}
