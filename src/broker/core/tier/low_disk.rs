//! Frees a low disk of uploaded records, oldest first.
//!
//! Only the node itself has the ages and sizes of all segments on its disk, and only a leader may
//! move a local start. So the metadata core chooses the segments, and requests their ends from the
//! leaders. `replica/tier/early_drop.rs` decides there. Each round begins afresh, so any message
//! may be lost.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, NodeId};
use corelog_cluster::core_of;
use corelog_tier::{DropEnds, DropRequests, LowDiskRequest, Ownership, PrefixUse, SpaceReport};

use crate::core::core::Core;
use crate::core::transport::FramePriority;
use crate::remote::Frame;
use crate::step::shard_requests;
use crate::view::View;

/// The time between two rounds, and the longest wait for a core.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Groups the requests by their recipients: the local replica's core, and a remote leader's.
fn by_recipient(chosen: &DropRequests, view: &View<'_>) -> BTreeMap<(NodeId, CoreId), DropEnds> {
    let mut requests: BTreeMap<_, DropEnds> = BTreeMap::new();
    for (group, end) in chosen.ends() {
        let mut add_request = |node, core_count| {
            let recipient = (node, core_of(group, core_count));
            let ends = requests.entry(recipient).or_default();
            ends.push((group, end));
        };

        if let Some(leader) = view.leadership(group).leader
            && leader != view.node
            && let Some(registered) = view.image.node(leader)
            && registered.cores > 0
        {
            add_request(leader, registered.cores);
        }
        add_request(view.node, view.cores);
    }
    requests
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
        for ((node, core_id), ends) in core.view(|view| by_recipient(&requests, view)) {
            if node == core.node {
                call_core(&core, core_id, LowDiskRequest::Drop(ends)).await;
            } else {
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
    let request = shard_requests::LowDisk(request);
    match core.call(core_id, request, ROUND_INTERVAL).await {
        Ok(report) => *report,
        Err(_) => SpaceReport::default(),
    }
}
