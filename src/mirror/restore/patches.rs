//! Finds the patches that were stored after a history's last footer, which thus can't name them.

use corelog_base::{ColdSort, Offset};
use corelog_tier::{
    DataFooter, DataRowWalk, ObjectKind, ObjectName, ObjectRow, Result, WalkStep, apply_patches,
};

use super::history::PartitionObjects;
use super::source::SourceBucket;

/// Returns the rows of the history that ends with `last`, with all of its patches.
pub(super) async fn patched_history(
    bucket: &SourceBucket,
    objects: &PartitionObjects,
    last: &DataFooter,
) -> Result<Vec<ObjectRow>> {
    let mut rows = last.history();

    // A patch of an earlier leader that the footer doesn't name was never committed.
    let is_later_patch = |name: &ObjectName| {
        name.kind == ObjectKind::Patch
            && name.epoch >= last.row.name.epoch
            && rows.iter().all(|row| row.name != *name)
    };
    let mut names = Vec::from_iter(objects.sizes.keys().copied().filter(is_later_patch));
    names.cold_sort_by_key(|name| objects.stored_at[name]);

    for name in names {
        let Some(patch) = bucket.intact_footer(objects.prefix, name).await? else {
            continue;
        };

        // Two states are of one history if they have the same object where the shorter one ends.
        let offset = patch.state.uploaded_end().min(last.row.end).plus(-1);
        let own = object_at(bucket, objects, &last.unpatched_history(), offset).await?;
        if own.is_some() && own == object_at(bucket, objects, patch.state.rows(), offset).await? {
            rows = apply_patches(&rows, patch.row.within(Offset(0)..last.row.end).as_slice());
        }
    }
    Ok(rows)
}

/// Returns the data object that `rows` name for an offset, whether or not it exists.
async fn object_at(
    bucket: &SourceBucket,
    objects: &PartitionObjects,
    rows: &[ObjectRow],
    offset: Offset,
) -> Result<Option<ObjectName>> {
    let mut walk = DataRowWalk::new(objects.prefix, rows, offset..offset.plus(1));
    Ok(match walk.next_recovering(bucket, &objects.sizes).await? {
        Some(WalkStep::Data(row)) => Some(row.name),
        Some(WalkStep::Lost { .. }) | None => None,
    })
}
