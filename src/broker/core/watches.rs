//! Carries the notices of watches to their fetchers, and the changes of watches to their
//! partitions.

use std::rc::Rc;

use corelog_base::{CoreId, GroupId};

use super::core::Core;
use crate::fetch::NoticeOutcome;
use crate::step::message::MeshMessage;
use crate::step::watch::{WatchChange, WatchId, WatchNotice};

/// Passes a notice to its fetcher, which may be on another core. Never waits, and drops a notice
/// only if its fetcher has gone.
pub(super) fn deliver_notice(core: &Core, notice: WatchNotice) {
    if notice.id.core != core.rt.core() {
        return core.post(notice.id.core, MeshMessage::WatchNotice(notice));
    }

    let Some(fetcher) = core.fetchers.with(|fetchers| fetchers.get(notice.id.fetcher).cloned())
    else {
        return;
    };
    match fetcher.cursors.with(|cursors| cursors.handle_notice(notice)) {
        NoticeOutcome::Recorded => return,
        NoticeOutcome::Wake => {}
        NoticeOutcome::Taken(bytes) => core.shard.with(|shard| shard.count_carried_records(bytes)),
    }
    fetcher.notice_arrived.notify();
}

/// Applies `change` to watches, with one message to each core that owns some of their partitions.
pub(crate) fn change_watches(
    core: &Rc<Core>,
    mut watches: Vec<(GroupId, WatchId)>,
    change: WatchChange,
) {
    let owner_of = |(group, _): &(GroupId, WatchId)| -> CoreId { core.owner(*group) };
    watches.sort_unstable_by_key(|watch| owner_of(watch).0);

    for watches in watches.chunk_by(|left, right| owner_of(left) == owner_of(right)) {
        let owner = owner_of(&watches[0]);
        if owner == core.rt.core() {
            core.run(|shard, effects| shard.change_watches(watches, change, effects));
        } else {
            core.post(owner, MeshMessage::ChangeWatches(watches.to_vec(), change));
        }
    }
}
