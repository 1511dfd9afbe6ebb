//! Reads each partition's oldest footer daily, to notice a lifecycle rule that deletes objects.
//!
//! Records that are still local are left out, because their objects are checked before they are
//! dropped, and uploaded again if need be.

use std::ops::Range;
use std::rc::Rc;

use corelog_base::{GroupId, Offset};
use corelog_tier::{
    Bucket, ByteRange, DataRowWalk, ErrorKind, ObjectRow, PartitionPrefix, Result, WalkStep,
    read_footer,
};

use super::leader_polls::{next_leader, with_leader};
use super::lost_objects::report_lost_object;
use crate::core::core::Core;
use crate::replica::LostObject;
use crate::replica::uploads::Chore;

/// The most objects that are read in search of the end of a loss.
const LOST_RUN_OBJECTS_MAX: usize = 1024;

/// Audits one partition after the other.
pub(super) async fn run(core: Rc<Core>) {
    loop {
        let group = next_leader(&core, Chore::Audit).await;
        if let Err(error) = audit_partition(&core, group).await {
            tracing::debug!("check the oldest object: {error}");
            core.rt.sleep(core.tier.options.commit_interval()).await;
        } else {
            with_leader(&core, group, |leader| leader.finish_audit());
        }
    }
}

/// Withdraws the reports of lost objects that are back, and reports the loss of the oldest ones.
async fn audit_partition(core: &Rc<Core>, group: GroupId) -> Result<()> {
    let reported = with_leader(core, group, |leader| leader.lost_objects_mut().clone());
    for lost in reported.into_iter().flatten() {
        // An intact footer doesn't show that corrupt batches were repaired.
        let search = match lost.error.kind {
            ErrorKind::Missing => Search::Anywhere,
            _ => Search::AnywhereInBlocks,
        };
        // Some objects of a report may be back, and health must not advise a trim of those.
        let mut remaining: Vec<LostObject> = Vec::new();
        let mut unchecked = lost.offsets.clone();
        while let Some(rest) = find_loss(core, group, unchecked.clone(), search).await? {
            unchecked.start = rest.offsets.end;
            remaining.push(rest);
        }
        if !remaining.contains(&lost) {
            with_leader(core, group, |leader| {
                leader.lost_objects_mut().retain(|other| *other != lost)
            });
            for rest in remaining {
                report_lost_object(core, group, rest.offsets, &rest.error);
            }
        }
    }
    let all_offsets = Offset(0)..Offset(i64::MAX);
    if let Some(lost) = find_loss(core, group, all_offsets, Search::AtStart).await? {
        report_lost_object(core, group, lost.offsets, &lost.error);
    }
    Ok(())
}

/// The place in a range of offsets at which lost objects are sought.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    /// Finds all lost objects before the first intact one.
    AtStart,
    /// Finds the first lost object, and those that follow it before an intact one.
    Anywhere,
    /// Like `Anywhere`, but verifies the blocks of batches too.
    AnywhereInBlocks,
}

/// Reads the footers of those `offsets` that only the bucket has. Returns the loss that it finds.
async fn find_loss(
    core: &Rc<Core>,
    group: GroupId,
    offsets: Range<Offset>,
    search: Search,
) -> Result<Option<LostObject>> {
    let remote_part = |offsets: Range<Offset>| {
        let remote = with_leader(core, group, |leader| leader.remote_offsets())?;
        let part = offsets.start.max(remote.start)..offsets.end.min(remote.end);
        (!part.is_empty()).then_some(part)
    };
    let verified = (search == Search::AnywhereInBlocks).then(|| offsets.clone());
    let walk = remote_part(offsets).and_then(|offsets| {
        with_leader(core, group, |leader| {
            let prefix = leader.prefix();
            (
                prefix,
                DataRowWalk::new(prefix, leader.state().rows(), offsets),
            )
        })
    });
    let Some(((prefix, mut walk), bucket)) = walk.zip(core.bucket()) else {
        return Ok(None);
    };
    let mut loss: Option<LostObject> = None;
    for _ in 0..LOST_RUN_OBJECTS_MAX {
        let (offsets, error) = match walk.next(&*bucket).await? {
            None => break,
            Some(WalkStep::Lost { offsets, error }) => (offsets, error),
            Some(WalkStep::Data(row)) => {
                match check_object(&*bucket, prefix, &row, verified.as_ref()).await {
                    Ok(()) if search == Search::AtStart || loss.is_some() => break,
                    Ok(()) => continue,
                    Err((offsets, error)) if error.is_object_lost() => (offsets, error),
                    Err((_, error)) => return Err(error),
                }
            }
        };
        // The topic start may have passed the object during the request.
        if let Some(offsets) = remote_part(offsets) {
            let end = offsets.end;
            loss.get_or_insert(LostObject { offsets, error })
                .offsets
                .end = end;
        }
    }
    Ok(loss)
}

/// Reads a data object's footer, and its blocks that overlap `verified`. An error comes with the
/// offsets to which it applies.
async fn check_object(
    bucket: &dyn Bucket,
    prefix: PartitionPrefix,
    row: &ObjectRow,
    verified: Option<&Range<Offset>>,
) -> std::result::Result<(), (Range<Offset>, corelog_tier::Error)> {
    let in_object = |error| (row.start..row.end, error);
    let footer = read_footer(bucket, prefix, row.name)
        .await
        .map_err(in_object)?;
    let Some(verified) = verified else {
        return Ok(());
    };
    let key = prefix.key(row.name);
    let (start, end) = (verified.start.max(row.start), verified.end.min(row.end));
    for block in footer
        .blocks
        .iter()
        .filter(|block| block.start < end && start < block.end)
    {
        let range = ByteRange::Positions(block.positions());
        let part = bucket.get(&key, range).await.map_err(in_object)?;
        footer
            .verify_block(block, block.position, &part.bytes)
            .map_err(|error| (block.start..block.end, error))?;
    }
    Ok(())
}
