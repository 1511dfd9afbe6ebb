//! Records the objects that a leader has found missing or corrupt, for health.

use std::ops::Range;
use std::rc::Rc;

use corelog_base::{GroupId, Offset};

use crate::core::core::Core;
use crate::replica::LostObject;

/// Records that the object with `offsets` is missing or corrupt, and logs it the first time.
pub(crate) fn report_lost_object(
    core: &Rc<Core>,
    group: GroupId,
    offsets: Range<Offset>,
    error: &corelog_tier::Error,
) {
    let Range { start, end } = offsets;
    let error = error.clone();
    let message = format!("offsets {start} to {end} can't be read from the bucket: {error}");
    let is_new = core.run(|shard, effects| {
        shard.with_replica(group, effects, |replica, _| {
            replica.record_lost_object(LostObject { offsets, error })
        })
    });
    if is_new == Some(true) {
        let partition = core.view(|view| view.label(group));
        tracing::error!(partition, "{message}");
    }
}
