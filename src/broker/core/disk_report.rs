//! Reports this node's free disk space and replica sizes to the controller, for the placement
//! planner.
//!
//! The planner moves nothing to a node that has not reported.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{ColdSort, CoreId, GroupId, Monotonic, NodeId};
use corelog_cluster::ReplicaSize;

use super::core::Core;
use super::transport::FramePriority;
use crate::api::PartitionSize;
use crate::remote::Frame;
use crate::status::report::DiskReport;
use crate::step::message::METADATA_CORE;
use crate::step::shard_requests;
use crate::view::View;

/// The interval between two disk reports to the same controller. The next report replaces a lost
/// one.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How often to check for a new controller, so that it receives its first disk report before it
/// plans.
const CONTROLLER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of replicas in a disk report, which bounds it to half a megabyte. The largest
/// are listed, and the others count as foreign files.
const REPLICAS_MAX: usize = 20_000;

/// Sends disk reports to the controller periodically. Runs on the metadata core.
pub(super) async fn run(core: Rc<Core>) {
    let mut last_report: Option<(NodeId, Monotonic)> = None;
    loop {
        core.rt.sleep(CONTROLLER_POLL_INTERVAL).await;

        let controller = match core.view(report_recipient) {
            Some(controller) if !core.is_shutting_down() => controller,
            _ => {
                last_report = None;
                continue;
            }
        };

        let now = core.rt.now();
        if let Some((recipient, sent_at)) = last_report
            && recipient == controller
            && now.since(sent_at) < REPORT_INTERVAL
        {
            continue;
        }
        last_report = Some((controller, now));

        let Some(report) = build_report(&core).await else {
            continue;
        };
        if controller == core.node {
            core.shard.with(|shard| shard.update_disk_usage(core.node, &report));
        } else {
            let frame = Frame::Disk(report).encode();
            core.peers.send(controller, METADATA_CORE, FramePriority::Urgent, frame);
        }
    }
}

/// Returns the controller's node, if the controller needs a disk report from this node.
fn report_recipient(view: &View<'_>) -> Option<NodeId> {
    let is_needed = !view.image.is_forming()
        && view.boot.is_complete()
        && view.image.node(view.node).is_some()
        && view.has_peers();
    if !is_needed {
        return None;
    }

    view.leadership(GroupId::METADATA).leader
}

/// Measures the free disk space and the replica sizes of all cores.
///
/// Returns `None` if the disk or a core does not respond. The planner then uses the previous
/// report, or places nothing on this node.
async fn build_report(core: &Rc<Core>) -> Option<DiskReport> {
    let mut sizes: Vec<PartitionSize> = Vec::new();
    for core_id in (0..core.core_count).map(CoreId) {
        let call = core.call(core_id, shard_requests::PartitionSizes, REPORT_INTERVAL);
        sizes.extend(call.await.ok()?);
    }

    // Measure the free space after the sizes, so that records written in between make the disk look
    // smaller and not larger.
    let (dir, reserve_bytes) = core.shard.with(|shard| shard.data_dir());
    let space = core.rt.space(&dir).await.ok()?;
    // A disk quota may refuse writes while the file system still has free space.
    let free_bytes = if core.log.core_stats().disk_full {
        0
    } else {
        space.free_bytes.saturating_sub(reserve_bytes)
    };

    sizes.retain(|size| size.bytes > 0);
    sizes.cold_sort_by_key(|size| Reverse(size.bytes));
    sizes.truncate(REPLICAS_MAX);
    let replicas =
        core.view(|view| sizes.iter().filter_map(|size| replica_size(view, size)).collect());

    Some(DiskReport { free_bytes, replicas })
}

/// Returns a replica's entry in the disk report, or `None` if its partition is not in the image.
fn replica_size(view: &View<'_>, size: &PartitionSize) -> Option<ReplicaSize> {
    let partition = view.image.topic(size.key.topic)?.partition(size.key.partition)?;
    let out_of_sync = view.status.out_of_sync(partition.group);
    let is_in_sync = out_of_sync.iter().all(|lagging| lagging.node != view.node);

    Some(ReplicaSize {
        group: partition.group,
        bytes: size.bytes,
        is_complete: partition.has_replica_on(view.node) && is_in_sync,
    })
}
