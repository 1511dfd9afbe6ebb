//! Compares a partition's objects with its rows: daily, after a loss or a move, and on demand.
//!
//! An audit repairs what it can. It stores lost index objects again, and has records that are still
//! local uploaded again. The other losses go into the tier state.
//!
//! The state holds the oldest 64 losses. While there is a loss, an audit runs every 10 minutes. A
//! corrupt block must pass its checksum before its loss is withdrawn.

use std::cell::Cell;
use std::rc::Rc;

use corelog_base::{ColdSort, GroupId, Offset};
use corelog_tier::{
    AuditDepth, AuditReport, Bucket, Chore, PartitionListing, RetryingBucket, StoredPartition,
};

use super::leader_polls::{next_leader, poll_leader, with_leader};
use super::owner::may_delete_objects;
use super::read_probes::probe_oldest_object;
use crate::core::core::Core;
use crate::replica::uploads::BucketView;
use crate::{Error, TierCommandError};

/// Audits one partition after the other.
pub(super) async fn run(core: Rc<Core>) {
    loop {
        let group = next_leader(&core, Chore::Audit).await;
        if let Err(error) = audit_partition(&core, group, AuditDepth::Listing, &|_| {}).await {
            tracing::debug!("compare the objects with the rows: {error}");
            core.rt.sleep(core.tier.options.commit_interval()).await;
        } else {
            probe_oldest_object(&core, group).await;
        }
    }
}

/// Audits a partition in the cluster's bucket, and records the result. The report has the index
/// objects that were stored again, and only those unnamed objects that no sweep is due to delete.
pub(super) async fn audit_partition(
    core: &Rc<Core>,
    group: GroupId,
    depth: AuditDepth,
    on_progress: &dyn Fn(Offset),
) -> Result<AuditReport, TierCommandError> {
    let (view, bucket) = view_with_bucket(core, group)?;
    let listing = core.tier.client.list_partition(&bucket, view.prefix).await?;

    let checked_end = Cell::new(view.offsets().start);
    let track_progress = |end| {
        checked_end.set(end);
        on_progress(end);
    };
    let mut report = match compare(&bucket, &listing, &view, depth, &track_progress).await {
        Ok(report) => report,
        Err(error) => {
            // Consumers would fail at the same object.
            let failed_at = checked_end.get();
            if failed_at < view.local_start {
                core.tier.reads.failed.record(group, failed_at, &error);
            }
            return Err(error.into());
        }
    };

    for (index, mut lost) in std::mem::take(&mut report.recovered_indexes) {
        if let Err(error) = bucket.put(&index.key(), vec![index.encode()]).await {
            lost.error.message += &format!(", and this index can't be stored again: {error}");
            report.losses.push(lost);
            continue;
        }

        let partition = core.view(|view| view.label(group));
        tracing::warn!(partition, "rebuilt an index object: {}", lost.error);
        report.recovered_indexes.push((index, lost));
    }
    report.losses.cold_sort_by_key(|lost| lost.offsets.start);

    // The ownership matters only for unnamed objects, so skip its check if there are none.
    let is_owner = if report.unnamed.is_empty() {
        false
    } else {
        may_delete_objects(core, &bucket.inner).await
    };
    let recorded =
        with_leader(core, group, |leader| leader.finish_audit(&view, &mut report, is_owner));
    if recorded.flatten().is_none() {
        return Err(outdated_error(core, group).into());
    }

    poll_leader(core, group);
    Ok(report)
}

/// Audits a partition in a copy of the bucket, and changes nothing.
pub(super) async fn audit_copy(
    core: &Rc<Core>,
    group: GroupId,
    copy: Rc<dyn Bucket>,
    depth: AuditDepth,
    on_progress: &dyn Fn(Offset),
) -> Result<AuditReport, TierCommandError> {
    let (view, _) = view_with_bucket(core, group)?;
    let copy = RetryingBucket::new(&core.tier.client, copy);
    let listing = core.tier.client.list_partition(&copy, view.prefix).await?;
    let mut report = compare(&copy, &listing, &view, depth, on_progress).await?;

    report.unnamed.clear();

    // Nothing is stored in a copy, so an index that could be rebuilt stays a loss.
    for (_, lost) in report.recovered_indexes.drain(..) {
        report.losses.push(lost);
    }
    report.losses.cold_sort_by_key(|lost| lost.offsets.start);
    Ok(report)
}

/// Returns what a leader expects in the cluster's bucket, and that bucket.
pub(super) fn view_with_bucket(
    core: &Rc<Core>,
    group: GroupId,
) -> crate::Result<(BucketView, RetryingBucket)> {
    let view = with_leader(core, group, |leader| leader.bucket_view());
    match (view, core.bucket()) {
        (Some(view), Some(bucket)) => Ok((view, RetryingBucket::new(&core.tier.client, bucket))),
        _ => Err(outdated_error(core, group)),
    }
}

/// Returns the error after which a client starts again at the current leader.
pub(super) fn outdated_error(core: &Core, group: GroupId) -> Error {
    core.view(|view| view.leadership(group).not_leader_error(view.node))
}

async fn compare(
    bucket: &dyn Bucket,
    listing: &PartitionListing,
    view: &BucketView,
    depth: AuditDepth,
    on_progress: &dyn Fn(Offset),
) -> corelog_tier::Result<AuditReport> {
    let partition =
        StoredPartition { bucket, prefix: view.prefix, state: &view.state, listing, on_progress };
    partition.audit(view.offsets(), depth, &view.losses).await
}
