//! Reads an only replica's unreadable records again, and withdraws the report once they are intact.
//!
//! A wrong checksum proves corruption. But a disk that fails reads may come back, and so may a
//! missing file. Health would then still advise a trim of intact records. A replica with other
//! voters needs no recheck, because its block repair ends in the same way.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, Offset};
use corelog_log::Log;

use super::cx::{RepairContext, RepairDriver, RepairEvent};

/// The pause before the first recheck. It doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause between two rechecks. Each read of a bad sector may take seconds.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Rechecks the unreadable range that begins at `start`, until it is intact or deleted, or the
/// replica has left.
pub(crate) async fn run(core: &impl RepairDriver, group: GroupId, start: Offset) {
    let mut pause = PAUSE_MIN;
    loop {
        core.sleep_unless_stopping(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
        if core.is_stopping() {
            return;
        }
        let Some(range) = core.repair(|cx| reported_range(cx, group, start)) else {
            return;
        };

        // A later report may have widened the range during the read.
        if is_intact(core.log(), group, &range).await
            && core.repair(|cx| reported_range(cx, group, start)) == Some(range.clone())
        {
            return core.repair(|cx| cx.events.push(RepairEvent::ReadableAgain(group, range)));
        }
    }
}

/// Returns the replica's corrupt range that begins at `start`, unless the log start has passed it.
fn reported_range(cx: &RepairContext<'_>, group: GroupId, start: Offset) -> Option<Range<Offset>> {
    let replica = cx.view.replicas.get(&group)?;
    let range = replica.maintenance.corrupt_range_from(start)?;
    (range.end > replica.partition().local_start()).then_some(range)
}

/// Whether the records in `range` and their lists of aborted transactions are readable, and match
/// their checksums.
async fn is_intact(log: &Log, group: GroupId, range: &Range<Offset>) -> bool {
    let holes = log.find_holes(group, range.clone()).await;
    holes.is_ok_and(|holes| holes.is_empty())
        && log.verify_spill_files(group, range.clone()).await.is_ok()
}
