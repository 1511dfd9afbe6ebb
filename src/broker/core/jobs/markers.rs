//! Markers at the end of a transaction: to every partition, again and again until all have them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::GroupId;
use corelog_coordinator::Event;
use corelog_coordinator::transactions::Marked;

use crate::Error;
use crate::api::{MarkerPart, PartitionKey};
use crate::coordinators::{label, marker_parts};
use crate::core::core::Core;
use crate::core::permit::wait_for_permit;
use crate::core::{controller, scatter};
use crate::shard::Shard;
use crate::step::effects::Effects;
use crate::step::job::MarkJob;

/// Before markers are written again; twice as long each time.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Between two tries to catch up with the metadata.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Until all partitions have it, or another instance of the coordinator sees to it.
pub(crate) async fn run(here: &Rc<Core>, job: MarkJob) {
    let is_current = || {
        here.shard.with(|shard| {
            let hosted = shard.coordinators_mut().current(job.group, job.instance);
            hosted.is_some()
        })
    };
    if !mark_all(here, &job, is_current).await {
        return;
    }
    let marked = || {
        Event::Marked(Marked {
            id: job.mark.id.clone(),
            producer: job.mark.producer,
        })
    };
    report(here, job.group, job.instance, marked).await;
}

/// True once each partition of the transaction has its marker, or is surely deleted.
///
/// A transaction knows its topics by name, and this node may not have heard that a name belongs to a new topic. Then the
/// marker goes to the old topic, whose leader refuses it, or takes it because it is late too. So names are looked up
/// again for each try, and once more after this node has caught up with the metadata.
async fn mark_all(here: &Rc<Core>, job: &MarkJob, is_current: impl Fn() -> bool) -> bool {
    let id = &job.mark.id;
    let mut done: BTreeSet<PartitionKey> = BTreeSet::new();
    let mut wait = RETRY_MIN;
    let mut told = false;
    // Asked before each try: in the older protocol, where epochs stay, a marker that comes after
    // the next instance's would end the producer's next transaction.
    while is_current() && !here.stopping() {
        let mut parts = here.view(|view| marker_parts(view.image, job));
        parts.retain(|part| !done.contains(&part.key));
        if parts.is_empty() {
            match known_parts(here, job).await {
                Some(all) if all.iter().all(|part| done.contains(&part.key)) => return true,
                _ => continue,
            }
        }
        let outcomes = scatter::write_markers(here, parts.clone()).await;
        done.extend(parts.iter().map(|part| part.key));
        let Some(left) = unmarked(here, id, parts, outcomes) else {
            tracing::warn!(id, "another coordinator ends this transaction");
            return false;
        };
        for (part, _) in &left {
            done.remove(&part.key);
        }
        if let Some((part, why)) = left.first() {
            if wait == RETRY_MAX && !std::mem::replace(&mut told, true) {
                let partition = here.view(|view| label(view.image, part.key));
                tracing::warn!(id, partition, "the end of a transaction waits: {why}");
            }
            here.rt.sleep(wait).await;
            wait = (wait * 2).min(RETRY_MAX);
        }
    }
    false
}

/// The partitions of a transaction once this node has caught up with the metadata. None if it stops before.
///
/// Only the controller quorum can say that a partition is deleted. But while each name leads to a partition, transactions
/// don't wait for a controller that can't be reached.
pub(crate) async fn known_parts(here: &Rc<Core>, job: &MarkJob) -> Option<Vec<MarkerPart>> {
    let all: usize = job.mark.partitions.values().map(BTreeSet::len).sum();
    let known = || here.view(|view| marker_parts(view.image, job));
    let has_controller = || {
        here.view(|view| {
            let leader = view.leadership(GroupId::METADATA).leader;
            leader.is_some_and(|node| view.can_reach(node))
        })
    };
    while !here.stopping() {
        if here.view(|view| view.boot.is_complete())
            && (!has_controller() || controller::knows_all_topics(here).await)
            && (known().len() == all || wait_for_permit(here).await.is_ok())
        {
            return Some(known());
        }
        here.rt.sleep(LOOK_EVERY).await;
    }
    None
}

/// The partitions whose marker has still to be written, and why. None if a newer coordinator has
/// written to one.
fn unmarked(
    here: &Core,
    id: &str,
    parts: Vec<MarkerPart>,
    outcomes: Vec<Result<(), Error>>,
) -> Option<Vec<(MarkerPart, Error)>> {
    let mut left = Vec::new();
    for (part, outcome) in parts.into_iter().zip(outcomes) {
        match outcome {
            Ok(()) => {}
            // A partition takes a newer epoch of a producer only after its open transaction has ended.
            Err(Error::ProducerFenced) => {
                let partition = here.view(|view| label(view.image, part.key));
                tracing::warn!(
                    id,
                    partition,
                    "a newer epoch has ended this transaction already"
                );
            }
            // Nobody can write there any more: the transactional id must not wait for it.
            Err(Error::ReadOnly(why)) => {
                let partition = here.view(|view| label(view.image, part.key));
                tracing::error!(
                    id,
                    partition,
                    "a transaction ends without its marker in this partition: {why}"
                );
            }
            Err(Error::CoordinatorFenced) => return None,
            Err(error) => left.push((part, error)),
        }
    }
    Some(left)
}

/// Tells a coordinator how its job has ended, if it is still the one that asked. Waits until there is room for what the
/// coordinator would store.
pub(super) async fn report(
    here: &Rc<Core>,
    group: GroupId,
    instance: u64,
    event: impl Fn() -> Event,
) {
    let tell = |shard: &mut Shard, fx: &mut Effects| {
        let room = shard.check_room(group, fx);
        let Some(hosted) = shard.coordinators_mut().current(group, instance) else {
            return true;
        };
        if let Err(why) = room {
            hosted.tell_starved(&why);
            return false;
        }
        shard.with_coordinator(group, fx, |hosted, cx| hosted.step(event(), cx));
        true
    };
    while !here.run(tell) && !here.stopping() {
        here.rt.sleep(RETRY_MAX).await;
    }
}

#[cfg(test)]
#[path = "markers_test.rs"]
mod tests;
