//! Collects a core's status of tiered storage.

use crate::core::core::Core;
use crate::health::bucket_failures::{BucketFailures, upload_error};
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
    let upload_error = core.view(upload_error);
    let recent_error = core.tier.recent_error(core.rt.now());
    let bucket_error = recent_error
        .map(|error| error.message)
        .or_else(|| upload_error.clone())
        .or_else(|| core.tier.failed_reads.lasting_error());
    let mut status = core.view(|view| core_status(view, options, bucket_error));

    let mut slices = YieldCounter::default();
    for group in core.view(|view| Vec::from_iter(view.replicas.keys().copied())) {
        let failures = BucketFailures {
            upload_error: upload_error.as_deref(),
            unreadable: core.tier.failed_reads.unreadable(group),
        };
        let partition =
            core.view(|view| partition_status(view, &core.log, options, group, failures));
        if let Some(partition) = partition {
            status.partitions.push(partition);
        }
        slices.step(&core.rt, 1).await;
    }
    status
}
