//! Replicas that wait for a person.

use corelog_base::GroupId;

use crate::findings::{Finding, FindingKind, Findings, Subject};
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
        let odd = match leader.is_some_and(|leader| leader != refused.node) {
            true => refused.node,
            false => view.node,
        };
        let why = format!(
            "node {} has led with other records than the replica here has committed, so this one keeps its log and \
             refuses it. Move the replica of node {odd} away: its files then stay for `corelog log salvage`",
            refused.node
        );
        let finding = Finding::new(why).with_command(format!("corelog cluster drain {odd}"));
        found.set(CONTRADICTED, Subject::Group(group), finding);
    }
}
