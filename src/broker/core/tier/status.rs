//! Collects a core's status of tiered storage.

use crate::core::core::Core;
use crate::health::tier::{core_status, partition_status};
use crate::sample::YieldCounter;
use crate::status::tier::TierStatus;
use crate::step::message::{ReplyTo, ShardReply};

/// Replies to another core with this core's status.
pub(crate) async fn report_status(core: &Core, reply_to: ReplyTo) {
    let status = Box::new(collect_status(core).await);
    core.deliver_reply(reply_to, ShardReply::TierStatus(Ok(status)));
}

/// Returns this core's status without a request to the bucket, and yields between slices of its
/// partitions. Returns an empty status at once if the cluster has no bucket.
pub(crate) async fn collect_status(core: &Core) -> TierStatus {
    if core.view(|view| view.image.tier_location().is_none()) {
        return TierStatus::default();
    }
    let options = &core.tier.options;
    let bucket_error = core
        .tier
        .recent_error(core.rt.now())
        .map(|error| error.message);
    let mut status = core.view(|view| core_status(view, options, bucket_error));
    let mut slices = YieldCounter::default();
    for group in core.view(|view| Vec::from_iter(view.replicas.keys().copied())) {
        let partition = core.view(|view| partition_status(view, &core.log, options, group));
        status.partitions.extend(partition);
        slices.step(&core.rt, 1).await;
    }
    status
}
