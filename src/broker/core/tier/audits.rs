//! Reads each partition's oldest footer daily, to notice a lifecycle rule that deletes objects.
//!
//! Records that are still local are left out, because their objects are checked before they are
//! dropped, and uploaded again if need be.

use std::ops::Range;
use std::rc::Rc;

use corelog_base::{GroupId, Offset};
use corelog_tier::{DataRowWalk, ErrorKind, Result, WalkStep, read_footer};

use super::leader_polls::{next_leader, with_leader};
use super::lost_objects::report_lost_object;
use super::object_reader::ObjectReader;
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
        // Some objects of a report may be back, and health must not advise a trim of those.
        let mut remaining: Vec<LostObject> = Vec::new();
        let mut unchecked = lost.offsets.clone();
        while let Some(rest) = find_loss(core, group, unchecked.clone(), Search::Anywhere).await? {
            unchecked.start = rest.offsets.end;
            remaining.push(rest);
        }
        // An intact footer doesn't show that corrupt batches were repaired.
        if remaining.is_empty() && lost.error.kind == ErrorKind::Corrupt {
            let Some(verified) = verify_first_block(core, group, &lost.offsets).await else {
                continue;
            };
            remaining.extend(verified.err());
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

/// Downloads the first block of a report, which is the only one if batches were corrupt. Returns
/// `None` if it can't be read.
async fn verify_first_block(
    core: &Rc<Core>,
    group: GroupId,
    offsets: &Range<Offset>,
) -> Option<std::result::Result<(), LostObject>> {
    let reader = ObjectReader::new(core, group)?;
    let offset = offsets.start.max(reader.offsets.start);
    if !reader.offsets.contains(&offset) {
        return None;
    }
    let (row, footer) = reader.locate(offset).await.ok()?;
    let Some(block) = footer.blocks.iter().find(|block| offset < block.end) else {
        return Some(Ok(()));
    };
    let bytes = reader.download(&row, block.positions()).await.ok()?;
    let verified = footer.verify_block(block, block.position, &bytes).map(drop);
    let offsets = block.start..block.end;
    Some(verified.map_err(|error| LostObject { offsets, error }))
}

/// The place in a range of offsets at which lost objects are sought.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    /// Finds all lost objects before the first intact one.
    AtStart,
    /// Finds the first lost object, and those that follow it before an intact one.
    Anywhere,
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
            Some(WalkStep::Data(row)) => match read_footer(&*bucket, prefix, row.name).await {
                Ok(_) if search == Search::AtStart || loss.is_some() => break,
                Ok(_) => continue,
                Err(error) if error.is_object_lost() => (row.start..row.end, error),
                Err(error) => return Err(error),
            },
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
