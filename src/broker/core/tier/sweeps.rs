//! Deletes the objects that the topic start has passed, and the orphans among them.

use std::rc::Rc;

use corelog_base::GroupId;
use corelog_rt::{Shared, join_all};
use corelog_tier::{Bucket, ListDepth, ListRequest, ObjectName, PartitionPrefix};

use super::leader_polls::{next_leader, with_leader};
use super::owner::{is_probation_over, may_delete_objects};
use crate::core::core::Core;
use crate::replica::uploads::{Chore, DeletableObjects};

/// The most requests to delete an object that a core has under way.
const DELETIONS_MAX: usize = 16;

/// Sweeps one partition after the other.
pub(super) async fn run(core: Rc<Core>) {
    loop {
        let group = next_leader(&core, Chore::Sweep).await;
        if is_probation_over(&core).await
            && let Some(deleted) = sweep_partition(&core, group).await
        {
            with_leader(&core, group, |leader| leader.finish_sweep(deleted));
        } else {
            // The bucket or the ownership would fail for the next partition too.
            core.rt.sleep(core.tier.options.commit_interval()).await;
        }
    }
}

/// Lists and deletes a partition's obsolete objects. Returns their bounds if none is left.
async fn sweep_partition(core: &Rc<Core>, group: GroupId) -> Option<DeletableObjects> {
    let current_bounds = || with_leader(core, group, |leader| leader.deletable_objects());
    let bounds = current_bounds()?;
    let prefix = with_leader(core, group, |leader| leader.prefix())?;
    let bucket = core.bucket()?;
    let mut continuation = None;
    loop {
        let request = ListRequest {
            directory: prefix.directory(),
            depth: ListDepth::Recursive,
            continuation,
        };
        let page = bucket.list(request).await.inspect_err(log_failure).ok()?;
        let mut names = Vec::new();
        continuation = page.continuation;
        for name in page.keys.iter().filter_map(|key| prefix.parse_key(key)) {
            if name.next > bounds.topic_start {
                continuation = None;
                break;
            }
            names.extend(bounds.contains(name).then_some(name));
            core.rt.yield_now().await;
        }
        if !names.is_empty() {
            // A topic that is no longer tiered may commit its start before a flush.
            let is_permitted = core.log.flush().await && may_delete_objects(core).await;
            // The ownership was checked at the current location, which must be the listed one.
            if !is_permitted || !Rc::ptr_eq(&bucket, &core.bucket()?) {
                return None;
            }
            let current = current_bounds()?;
            names.retain(|name| current.contains(*name));
            delete_objects(&*bucket, prefix, &names)
                .await
                .inspect_err(log_failure)
                .ok()?;
        }
        if continuation.is_none() {
            return Some(bounds);
        }
    }
}

/// Deletes objects, oldest first. Stops soon after a failure.
async fn delete_objects(
    bucket: &dyn Bucket,
    prefix: PartitionPrefix,
    names: &[ObjectName],
) -> corelog_tier::Result<()> {
    let outcome = Shared::new(Ok(()));
    for names in names.chunks(DELETIONS_MAX) {
        let deletions = names.iter().map(async |name| {
            if let Err(error) = bucket.delete(&prefix.key(*name)).await {
                outcome.with(|outcome| *outcome = Err(error));
            }
        });
        join_all(deletions).await;
        outcome.with(|outcome| outcome.clone())?;
    }
    Ok(())
}

fn log_failure(error: &corelog_tier::Error) {
    tracing::debug!("delete obsolete objects: {error}");
}
