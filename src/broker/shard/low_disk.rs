//! One core's part in freeing a low disk of uploaded records. See `core/tier/low_disk.rs`.

use corelog_base::{GroupId, NodeId, Offset};
use corelog_log::LocalRetention;

use super::shard::Shard;
use crate::step::effects::Effects;
use crate::step::low_disk::{DroppableSegment, LowDiskRequest, SpaceReport};
use crate::step::message::ShardReply;

/// The most segments that a core lists per replica and round.
const SEGMENTS_PER_REPLICA_MAX: usize = 256;

/// Handles a request of this node's metadata core.
pub(super) fn handle_low_disk(
    shard: &mut Shard,
    request: LowDiskRequest,
    effects: &mut Effects,
) -> ShardReply {
    let segments = match request {
        LowDiskRequest::Report { prefix_use, bytes } => {
            shard.site.prefix_use = prefix_use;
            droppable_segments(shard, bytes)
        }
        LowDiskRequest::Drop(ends) => {
            roll_chosen_segments(shard, &ends);
            request_early_drops(shard, shard.site.node, &ends, effects);
            Vec::new()
        }
    };

    ShardReply::LowDisk(Box::new(SpaceReport {
        shortfall_bytes: shard.site.log.space_shortfall_bytes(),
        deleting_bytes: shard.site.log.deletion_backlog_bytes(),
        segments,
    }))
}

/// Passes the requests of `node` to those of the partitions that this core leads.
pub(crate) fn request_early_drops(
    shard: &mut Shard,
    node: NodeId,
    ends: &[(GroupId, Offset)],
    effects: &mut Effects,
) {
    for &(group, end) in ends {
        shard.with_replica(group, effects, |replica, cx| {
            replica.request_early_drop(node, end, cx.env.now());
        });
    }
}

/// Returns the oldest segments of each replica that may drop records early, up to about `bytes`.
fn droppable_segments(shard: &Shard, bytes: u64) -> Vec<DroppableSegment> {
    let mut droppable = Vec::new();
    if bytes == 0 {
        return droppable;
    }

    for (&group, replica) in shard.replicas.iter() {
        if replica.early_drop_obstacle(&shard.site).is_some() {
            continue;
        }
        let oldest = shard.site.log.oldest_segments(group, bytes).into_iter();
        droppable.extend(
            oldest
                .take(SEGMENTS_PER_REPLICA_MAX)
                .map(|segment| DroppableSegment {
                    group,
                    segment,
                    has_last_record: segment.end >= replica.partition().high_watermark(),
                }),
        );
    }
    droppable
}

/// Rolls each chosen segment that has no successor. New records would otherwise keep it on disk.
fn roll_chosen_segments(shard: &Shard, ends: &[(GroupId, Offset)]) {
    let log = &shard.site.log;
    let any_size = LocalRetention {
        age: None,
        bytes: Some(0),
    };
    for &(group, end) in ends {
        if log.written_before(group, end).is_none() {
            log.roll_for_local_retention(group, any_size, shard.site.steady_time());
        }
    }
}
