//! Replicas that wait for a person.

use corelog_base::GroupId;
use corelog_rt::Runtime;

use crate::findings::{Finding, FindingKind, Findings, Subject};
use crate::shard::Shard;

const LOST_STATE: FindingKind = FindingKind::problem("lost_state");
const CONTRADICTED: FindingKind = FindingKind::problem("contradicted");

pub(super) fn find<R: Runtime>(shard: &Shard<R>, found: &mut Findings) {
    for (group, condition) in shard.conditions.all() {
        let is_offline = shard.leadership(group).leader.is_none();
        if condition.has_lost_state() && is_offline && group != GroupId::METADATA {
            let why = "the replica here has lost its state, and no leader repairs it: the partition waits for a \
                       quorum of replicas that have their state, or for your word";
            let finding = Finding::new(why).with_command("corelog cluster recover");
            found.set(LOST_STATE, Subject::Group(group), finding);
        }
    }
    for group in shard.consensus.contradicted() {
        let why = "the leader has other records where the replica here has committed ones, so the replica keeps its \
                   log and refuses the leader. Move the replica to another node: its files then stay for `corelog log \
                   salvage`";
        let finding = Finding::new(why).with_command("corelog cluster drain {node}");
        found.set(CONTRADICTED, Subject::Group(group), finding);
    }
}
