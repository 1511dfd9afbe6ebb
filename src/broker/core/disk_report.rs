//! Each node tells the controller how much its disk has free and how large its replicas are, for the planner.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{ColdSort, CoreId, GroupId, Monotonic, NodeId};
use corelog_cluster::ReplicaSize;

use super::core::Core;
use super::transport::Traffic;
use crate::api::PartitionSize;
use crate::remote::{Call, Frame};
use crate::status::report::DiskReport;
use crate::step::message::{METADATA_CORE, Reply, Request};
use crate::view::View;

/// Between two reports to one controller. A report that gets lost is replaced by the next one.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// A new controller gets its first report within this time, which is before it plans.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A report names only the largest replicas, which bounds it to half a megabyte. The others count as foreign files.
const REPLICAS_MAX: usize = 20_000;

/// Runs on the metadata's core.
pub(super) async fn run(here: Rc<Core>) {
    let mut last: Option<(NodeId, Monotonic)> = None;
    loop {
        here.rt.sleep(LOOK_EVERY).await;
        let Some(controller) = here.view(receiver).filter(|_| !here.stopping()) else {
            last = None;
            continue;
        };
        let now = here.rt.now();
        if last.is_some_and(|(to, at)| to == controller && now.since(at) < REPORT_EVERY) {
            continue;
        }
        last = Some((controller, now));
        let Some(report) = measure(&here).await else {
            continue;
        };
        if controller == here.node {
            here.shard.with(|shard| shard.hear_disk(here.node, &report));
        } else {
            let frame = Frame::Disk(report).encode();
            here.peers
                .send(controller, METADATA_CORE, Traffic::Urgent, frame);
        }
    }
}

/// The controller, if it reads reports and has a use for this one.
fn receiver(view: &View<'_>) -> Option<NodeId> {
    let is_due = view.image.level() >= Call::ReportDisk.feature_level()
        && view.boot.is_complete()
        && view.image.node(view.node).is_some()
        && view.has_peers();
    view.leadership(GroupId::METADATA).leader.filter(|_| is_due)
}

/// None if the disk or a core doesn't answer. The planner then puts nothing here, or goes by the report before.
async fn measure(here: &Rc<Core>) -> Option<DiskReport> {
    let mut sizes: Vec<PartitionSize> = Vec::new();
    for core in (0..here.cores).map(CoreId) {
        match here.ask_within(core, Request::Sizes, REPORT_EVERY).await {
            Ok(Reply::Sizes(more)) => sizes.extend(more),
            _ => return None,
        }
    }
    // After the sizes, so that records which come in between make the disk look smaller and not larger.
    let (dir, reserve_bytes) = here.shard.with(|shard| shard.data_dir());
    let space = here.rt.space(&dir).await.ok()?;
    // A quota may refuse records while the file system has room.
    let free_bytes = if here.log.core_stats().disk_full {
        0
    } else {
        space.free_bytes.saturating_sub(reserve_bytes)
    };
    sizes.retain(|size| size.bytes > 0);
    sizes.cold_sort_by_key(|size| Reverse(size.bytes));
    sizes.truncate(REPLICAS_MAX);
    let replicas = here.view(|view| sizes.iter().filter_map(|s| replica(view, s)).collect());
    Some(DiskReport {
        free_bytes,
        replicas,
    })
}

fn replica(view: &View<'_>, size: &PartitionSize) -> Option<ReplicaSize> {
    let partition = view
        .image
        .topic(size.key.topic)?
        .partition(size.key.partition)?;
    let mut out_of_sync = view.status.behind(partition.group).iter();
    Some(ReplicaSize {
        group: partition.group,
        bytes: size.bytes,
        is_complete: partition.has_replica_on(view.node)
            && out_of_sync.all(|r| r.node != view.node),
    })
}
