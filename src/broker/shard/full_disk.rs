//! A follower whose disk is full gets no batches, and so none of the log starts behind them. It goes by the start that
//! its leader names instead. See `full_disk.rs` of consensus.

use corelog_base::{GroupId, Offset};
use corelog_consensus::PeerMessage;
use corelog_log::Fill;

use super::shard::Shard;
use crate::replica::condition::Condition;
use crate::replica::follow_start;
use crate::step::effects::Effects;

/// A follower says that it is full, and a leader where its log starts.
pub(super) fn tell(shard: &Shard, message: &mut PeerMessage) {
    if shard.site.log.fill() > Fill::Free {
        message.set_full();
    }
    let group = message.group();
    message.set_log_start(|| Some(shard.replicas.get(&group)?.partition().log_start()));
}

/// Takes the log start that a heartbeat names.
pub(crate) fn hear(shard: &mut Shard, message: &PeerMessage, fx: &mut Effects) {
    let group = message.group();
    if let Some(start) = shard.raft.consensus.leaders_start(message) {
        trim(shard, group, start, fx);
    }
}

/// Deletes the committed records below the leader's start, if the disk is full.
pub(super) fn trim(shard: &mut Shard, group: GroupId, start: Offset, fx: &mut Effects) {
    if shard.site.log.fill() > Fill::Free
        && matches!(
            shard.conditions.of(group),
            Condition::Serving | Condition::Recovering(_)
        )
    {
        shard.with(group, fx, |replica, cx| follow_start(replica, start, cx));
    }
}
