//! The leader's side of `corelog tier give-up`, which deletes and overwrites no object.
//!
//! The patch objects are stored first, and then named in the tier state. An interruption in between
//! leaves orphans, and the command can be repeated.

use std::ops::Range;
use std::rc::Rc;

use corelog_base::{GroupId, Offset};
use corelog_log::{ReadPlan, UploadReader};
use corelog_record::BatchHeader;
use corelog_tier::{
    AuditDepth, Bucket, LocalStart, PATCHES_MAX, PatchPlan, StoredPartition, read_footer,
};

use super::audits::{audit_partition, outdated_error, view_with_bucket};
use super::leader_polls::{poll_interval, with_leader};
use crate::TierCommandError;
use crate::core::core::Core;
use crate::core::permit::wait_for_permit;
use crate::replica::uploads::BucketView;

/// Plans the patches for the lost ones of `offsets`, and changes nothing.
pub(super) async fn plan_patches(
    core: &Rc<Core>,
    group: GroupId,
    offsets: Range<Offset>,
    on_progress: &dyn Fn(Offset),
) -> Result<(BucketView, PatchPlan), TierCommandError> {
    // With stale metadata, this node might look for the objects in a bucket that was given up.
    Box::pin(wait_for_permit(core)).await?;

    let (view, bucket) = view_with_bucket(core, group)?;
    let local = read_local_start(core, group, view.local_start).await?;
    let partition = StoredPartition {
        bucket: &bucket,
        prefix: view.prefix,
        state: &view.state,
        listing: &core.tier.client.list_partition(&bucket, view.prefix).await?,
        on_progress,
    };
    let plan = partition.plan_patches(offsets, local).await?;

    if let Some(reason) = plan.refusal {
        return Err(TierCommandError::Refused(reason));
    }
    if view.state.discrepancies().patches().len() + plan.patches.len() > PATCHES_MAX {
        return Err(TierCommandError::Refused(format!(
            "a partition has at most {PATCHES_MAX} given-up ranges: wait until retention has passed some"
        )));
    }
    Ok((view, plan))
}

/// Reads where the first local batch begins.
async fn read_local_start(
    core: &Core,
    group: GroupId,
    offset: Offset,
) -> crate::Result<LocalStart> {
    let plan =
        ReadPlan { group, from: offset, end: offset.plus(1), bytes_max: 1, at_least_one: true };
    let batches = UploadReader::new(&core.log, group)
        .read(plan)
        .await
        .map_err(|error| crate::Error::from_read(&error))?;

    let batch_start = if let Some(first) = batches.first()
        && let Ok(header) = BatchHeader::parse(first)
        && !header.is_filler()
    {
        header.base_offset
    } else {
        offset
    };
    Ok(LocalStart { offset, batch_start })
}

/// Stores the patches of a plan, and waits until the committed state names them.
pub(super) async fn apply_plan(
    core: &Rc<Core>,
    group: GroupId,
    view: &BucketView,
    plan: &mut PatchPlan,
) -> Result<(), TierCommandError> {
    let outdated = || outdated_error(core, group);
    let (_, bucket) = view_with_bucket(core, group)?;

    let mut rows = Vec::new();
    for (builder, aborted) in plan.patches.drain(..) {
        let patch = with_leader(core, group, |leader| leader.finish_patch(view, builder, aborted))
            .flatten()
            .ok_or_else(outdated)?;

        bucket.put(&view.prefix.key(patch.row.name), patch.parts).await?;
        // Read the patch back before the state names it.
        read_footer(&bucket, view.prefix, patch.row.name).await?;
        rows.push(patch.row);
    }

    loop {
        let is_committed = with_leader(core, group, |leader| leader.commit_patches(view, &rows))
            .flatten()
            .ok_or_else(outdated)?;
        if is_committed {
            break;
        }
        core.rt.sleep(poll_interval(core) / 10).await;
    }

    let partition = core.view(|view| view.label(group));
    for lost in &plan.given_up {
        let Range { start, end } = lost.offsets;
        tracing::warn!(partition, "gave up the offsets {start} to {}", end.plus(-1));
    }

    // This withdraws the losses. If it fails, the next periodic audit does.
    drop(audit_partition(core, group, AuditDepth::Listing, &|_| {}).await);
    Ok(())
}
