//! Frees a low disk of uploaded records, oldest first.
//!
//! Only the node itself has the ages and sizes of all segments on its disk, and only a leader may
//! move a local start. So the metadata core chooses the segments, and requests their ends from the
//! leaders. `replica/early_drop.rs` decides there. Each round begins afresh, so any message may be
//! lost.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{ColdSort, CoreId, GroupId, Monotonic, NodeId, Offset};
use corelog_cluster::core_of;

use crate::core::core::Core;
use crate::core::peers::cluster_supports_call;
use crate::core::transport::FramePriority;
use crate::remote::{Call, Frame};
use crate::status::tier_owner::{Ownership, PrefixUse};
use crate::step::low_disk::{DropEnds, LowDiskRequest, SpaceReport};
use crate::step::message::{ShardReply, ShardRequest};
use crate::view::View;

/// The time between two rounds, and the longest wait for a core.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long a requested segment may stay before other partitions must free the space in its place.
/// Verification, the permit and the deletion usually take three seconds.
const DROP_WAIT_MAX: Duration = Duration::from_secs(10);

/// The partitions from which records were requested in the last round.
#[derive(Default)]
struct DropRequests(BTreeMap<GroupId, RequestedRecords>);

#[derive(Clone, Copy)]
struct RequestedRecords {
    end: Offset,
    /// The end of the partition's oldest segment, which has been requested since `since`.
    oldest_end: Offset,
    since: Monotonic,
}

impl DropRequests {
    /// Chooses the oldest segments that cover the shortfall. Those with a partition's last record
    /// come last.
    fn choose(&mut self, mut report: SpaceReport, now: Monotonic) {
        report.segments.cold_sort_by_key(|listed| {
            (
                listed.has_last_record,
                listed.segment.written_by,
                Reverse(listed.segment.bytes),
            )
        });

        let earlier = std::mem::take(&mut self.0);
        let mut expected_bytes = report.deleting_bytes;
        for listed in report.segments {
            if expected_bytes >= report.shortfall_bytes {
                break;
            }

            let end = listed.segment.end;
            let unchanged = earlier
                .get(&listed.group)
                .filter(|old| old.oldest_end == end);
            let requested = self.0.entry(listed.group).or_insert(RequestedRecords {
                end,
                oldest_end: end,
                since: unchanged.map_or(now, |old| old.since),
            });
            requested.end = requested.end.max(end);

            if now.since(requested.since) < DROP_WAIT_MAX {
                expected_bytes += listed.segment.bytes;
            }
        }
    }

    /// Groups the requests by their recipients: the local replica's core, and a remote leader's.
    fn by_recipient(&self, view: &View<'_>) -> BTreeMap<(NodeId, CoreId), DropEnds> {
        let mut requests: BTreeMap<_, DropEnds> = BTreeMap::new();
        for (&group, requested) in &self.0 {
            let leader = view
                .leadership(group)
                .leader
                .and_then(|id| view.image.node(id));
            let remote = leader
                .filter(|node| node.id != view.node && node.cores > 0)
                .map(|node| (node.id, node.cores));

            for (node, cores) in remote.into_iter().chain([(view.node, view.cores)]) {
                let ends = requests.entry((node, core_of(group, cores))).or_default();
                ends.push((group, requested.end));
            }
        }
        requests
    }
}

/// Watches the node's disk for ever. Runs on the metadata core.
pub(super) async fn run(core: Rc<Core>) {
    let mut prefix_use = PrefixUse::Unknown;
    let mut requests = DropRequests::default();
    loop {
        core.rt.sleep(ROUND_INTERVAL).await;
        prefix_use = match core.view(|view| view.tier_owner.ownership()) {
            Ownership::Unchecked => prefix_use,
            Ownership::Probation | Ownership::Owner => PrefixUse::Exclusive,
            Ownership::Disputed { .. } => PrefixUse::Disputed,
        };

        // Any core may be the only one that has met a quota.
        let mut report = collect_reports(&core, prefix_use, 0).await;
        if report.shortfall_bytes > 0 {
            report = collect_reports(&core, prefix_use, report.shortfall_bytes).await;
        }

        requests.choose(report, core.rt.now());
        for ((node, core_id), ends) in core.view(|view| requests.by_recipient(view)) {
            if node == core.node {
                call_core(&core, core_id, LowDiskRequest::Drop(ends)).await;
            } else if cluster_supports_call(&core, Call::RequestEarlyDrop) {
                let frame = Frame::EarlyDrop(ends).encode();
                core.peers.send(node, core_id, FramePriority::Urgent, frame);
            }
        }
    }
}

/// Merges the reports of all cores, with up to about `bytes` of segments per replica.
async fn collect_reports(core: &Rc<Core>, prefix_use: PrefixUse, bytes: u64) -> SpaceReport {
    let mut merged = SpaceReport::default();
    for core_id in (0..core.core_count).map(CoreId) {
        let report = call_core(core, core_id, LowDiskRequest::Report { prefix_use, bytes }).await;
        merged.shortfall_bytes = merged.shortfall_bytes.max(report.shortfall_bytes);
        merged.deleting_bytes += report.deleting_bytes;
        merged.segments.extend(report.segments);
    }
    merged
}

/// Returns a core's reply, or an empty report if it doesn't respond.
async fn call_core(core: &Rc<Core>, core_id: CoreId, request: LowDiskRequest) -> SpaceReport {
    match core
        .call(core_id, ShardRequest::LowDisk(request), ROUND_INTERVAL)
        .await
    {
        Ok(ShardReply::LowDisk(report)) => *report,
        _ => SpaceReport::default(),
    }
}
