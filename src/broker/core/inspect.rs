//! Questions that come before records are given up: what does a replica hold, and is it sound?

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId, Offset};
use corelog_cluster::core_of;
use corelog_rt::Runtime;

use super::{Core, mend, peers};
use crate::api::{Inspected, Inspection};
use crate::message::{Reply, Request};
use crate::remote::{Answer, Question};

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long other replicas get to repair what a read has found, and how often the reader looks.
const REPAIR_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Asks the replica on a node, which may be this one. None if the node doesn't answer, starts, or runs a version that
/// can't be asked.
pub(crate) async fn ask<R: Runtime>(
    here: &Rc<Core<R>>,
    node: NodeId,
    group: GroupId,
    inspection: Inspection,
) -> Option<Inspected> {
    if node == here.node {
        let (core, request) = (
            core_of(group, here.cores),
            Request::Inspect(group, inspection),
        );
        return match here.ask_within(core, request, ANSWER_MAX).await {
            Ok(Reply::Inspected(told)) => told,
            _ => None,
        };
    }
    if here.survey.with(|survey| survey.lost_since(node).is_some()) {
        return None;
    }
    let core = peers::core_there(here, node, group);
    let question = Question::Inspect(group, inspection);
    match peers::ask_node(here, node, core, question, ANSWER_MAX).await {
        Ok(Answer::Inspected(told)) => told,
        _ => None,
    }
}

/// Reads all segments of a replica. What is corrupt is repaired from the others, if they have it.
pub(super) async fn read<R: Runtime>(here: &Rc<Core<R>>, group: GroupId) {
    let stats = here.log.stats(group);
    let (mut from, end) = stats.map_or((Offset(0), Offset(0)), |log| (log.start, log.end));
    let mut is_sound = true;
    while from < end && !here.stopping() {
        let upto = here.log.segment_end(group, from).min(end);
        let corrupt = match here.log.holes(group, from..Offset(i64::MAX)).await {
            Ok(holes) => {
                let hole = holes.into_iter().find(|hole| hole.is_needed);
                hole.map(|hole| hole.offsets)
            }
            Err(_) => Some(from..upto),
        };
        if let Some(range) = corrupt {
            here.run(|shard, fx| match mend::has_others(shard, group) {
                true => mend::begin(shard, group, range, fx),
                false => is_sound = false,
            });
        }
        from = upto;
    }
    let until = here.rt.now() + REPAIR_MAX;
    let is_repairing = || here.shard.with(|shard| shard.damaged.contains_key(&group));
    while is_repairing() && here.rt.now() < until && !here.stopping() {
        here.rt.sleep(LOOK_EVERY).await;
    }
    let now = here.rt.now();
    here.shard
        .with(|shard| shard.reads.end(group, now, is_sound));
}
