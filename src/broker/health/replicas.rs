//! Replicas that wait for a person.

use corelog_base::GroupId;

use crate::status::findings::{Finding, FindingKind, Findings, Subject};
use crate::view::View;

const LOST_STATE: FindingKind = FindingKind::problem("lost_state");
const CONTRADICTED: FindingKind = FindingKind::problem("contradicted");

pub(super) fn find(view: &View<'_>, found: &mut Findings) {
    for (group, condition) in view.conditions.all() {
        let is_offline = view.leadership(group).leader.is_none();
        if condition.has_lost_state() && is_offline && group != GroupId::METADATA {
            let why = "the replica here has lost its state, and no leader repairs it: the partition waits for a \
                       quorum of replicas that have their state, or for your word";
            let finding = Finding::new(why).with_command("corelog cluster recover");
            found.set(LOST_STATE, Subject::Group(group), finding);
        }
    }
    for (group, refused) in view.consensus.contradicted() {
        // With a leader, a quorum shares the history of the replica here.
        let leader = view.leadership(group).leader;
        let odd = if leader.is_some_and(|leader| leader != refused.node) {
            refused.node
        } else {
            view.node
        };
        let why = format!(
            "node {} has led with other records than the replica here has committed, so this one keeps its log and \
             refuses it",
            refused.node
        );
        // A node with other metadata than the cluster hears of no drain.
        let finding = match group {
            GroupId::METADATA => Finding::new(format!(
                "in the metadata, {why}. First give an empty data directory to node {odd}, and keep its present one \
                 for `corelog log salvage`"
            )),
            _ => Finding::new(format!(
                "{why}. Move the replica of node {odd} away: its files then stay for `corelog log salvage`. If no other \
                 node can take it, undrain one or lower the topic's replicas meanwhile"
            )).with_command(format!("corelog cluster drain {odd}")),
        };
        // The metadata gets a line of its own, because it comes first.
        let subject = if group == GroupId::METADATA {
            Subject::Node
        } else {
            Subject::Group(group)
        };
        found.set(CONTRADICTED, subject, finding);
    }
}
