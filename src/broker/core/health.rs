//! Collects fresh health reports from all cores of all nodes, for `cluster health` and `may-stop`.
//!
//! Each core probes its links before it reports. So the timeouts nest: that for links is the
//! shortest, then that for a node's cores, then that for other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, Monotonic, NodeId};
use corelog_cluster::MetadataImage;
use corelog_metrics::{Finding, FindingKind, FindingSubject, FindingSummary, Findings};
use corelog_rt::timeout;

use super::core::Core;
use super::pending::PendingReply;
use super::{controller, peers, tier};
use crate::health::{
    HealthVerdict, NodeReports, StopVerdict, check_may_stop, cluster, local_groups,
    merge_summaries, report_findings,
};
use crate::remote::{PeerRequest, PeerResponse};
use crate::status::report::{CoreLink, HealthReport};
use crate::step::message::{METADATA_CORE, ReplyTo, ShardReply, ShardRequest};

/// The finding for a core or node that did not report its health. It counts as a problem, because
/// the missing report could contain one.
const UNANSWERED: FindingKind = FindingKind::problem("unanswered");

/// How long a probe of a link may take. A connection that has just failed is dialled again within
/// this time.
const LINK_PROBE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long the cores of a node may take to report their health.
const CORE_REPORT_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long other nodes may take to report their health, including the wait for their cores.
const NODE_REPORT_WAIT_MAX: Duration = Duration::from_secs(4);
/// The pause before a request is sent again, such as after its connection was lost.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The longest first round of health reports after which a second round may follow. A second round
/// is needed if the reports contradict this node about a leader.
const SECOND_ROUND_CUTOFF: Duration = Duration::from_secs(1);

/// The result of one round of health requests to all nodes.
struct ClusterReports {
    /// The health report of each node that responded, including this one.
    reports: BTreeMap<NodeId, HealthReport>,
    /// One finding for each node that is reachable but did not respond.
    unanswered_findings: Vec<FindingSummary>,
}

/// Collects the reports of all nodes, and derives the cluster's health from them.
pub(crate) async fn check_cluster(core: &Rc<Core>) -> HealthVerdict {
    let ClusterReports { reports, unanswered_findings } = collect_consistent_reports(core).await;

    core.view(|view| {
        let responses = NodeReports::new(view.image, view.status, &reports);
        let reported =
            reports.values().flat_map(|node_report| node_report.findings.iter().cloned());

        let silent_nodes: Vec<NodeId> =
            unanswered_findings.iter().filter_map(|finding| finding.node).collect();
        let cluster_findings = cluster::cluster_findings(view, &responses, &silent_nodes);
        let derived = [unanswered_findings, responses.link_findings(), cluster_findings].concat();

        HealthVerdict {
            partitions: responses.cluster_health(|group| view.leadership(group)),
            findings: tier::findings::report_once(merge_summaries(reported.chain(derived))),
        }
    })
}

/// Collects the reports of all nodes, and decides whether the cluster stays available without
/// `nodes`.
pub(crate) async fn may_stop(
    core: &Rc<Core>,
    nodes: &[NodeId],
    may_describe: &dyn Fn(&MetadataImage, &str) -> bool,
) -> StopVerdict {
    let ClusterReports { reports, .. } = collect_consistent_reports(core).await;
    core.view(|view| {
        let responses = NodeReports::new(view.image, view.status, &reports);
        check_may_stop(&responses, nodes, may_describe)
    })
}

/// Collects the health reports of all nodes, and repeats that once if they contradict this node
/// about a leader.
///
/// Nodes do not report at the same instant. If the new leader reports just before a transfer and
/// the old one just after it, no node claims the partition, although it was never offline.
async fn collect_consistent_reports(core: &Rc<Core>) -> ClusterReports {
    // Include topics that were just created through another node.
    controller::ensure_current_metadata(core).await;

    let started = core.rt.now();
    let first_round = collect_reports(core).await;

    let is_contradicted = core.view(|view| {
        let responses = NodeReports::new(view.image, view.status, &first_round.reports);
        view.image
            .topics()
            .flat_map(|topic| topic.partitions())
            .map(|partition| partition.group)
            .chain([GroupId::METADATA])
            .any(|group| responses.is_leader_refuted(group, view.leadership(group)))
    });
    if !is_contradicted || core.rt.now().since(started) > SECOND_ROUND_CUTOFF {
        return first_round;
    }

    core.rt.sleep(RETRY_INTERVAL).await;
    collect_reports(core).await
}

/// Requests the health report of every node once. Skips unreachable nodes, which the verdict lists
/// anyway.
async fn collect_reports(core: &Rc<Core>) -> ClusterReports {
    let targets = core.other_nodes().into_iter().map(|node| (node, METADATA_CORE)).collect();

    // Send to the local cores first, so that they work while the other nodes do.
    let pending = request_core_reports(core).await;
    let replies = call_all(core, targets, NODE_REPORT_WAIT_MAX, || PeerRequest::Health).await;
    let local_report = merge_core_reports(core, pending).await;

    let mut reports = BTreeMap::from([(core.node, local_report)]);
    let mut unanswered_findings = Vec::new();
    for ((node, _), reply) in replies {
        if let Some(ShardReply::Remote(PeerResponse::Health(report))) = reply {
            reports.insert(node, *report);
        } else if core.can_reach(node) {
            let reason = format!("it did not report its health within {NODE_REPORT_WAIT_MAX:?}");
            unanswered_findings.extend(unanswered_finding(core, node, reason));
        }
    }

    ClusterReports { reports, unanswered_findings }
}

/// Responds to another node with this node's health report. A new task collects the reports of the
/// cores, because no handler may wait for another core.
pub(super) fn handle_health_request(core: &Rc<Core>, reply_to: ReplyTo) {
    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        let pending = request_core_reports(&task_core).await;
        let report = merge_core_reports(&task_core, pending).await;
        task_core.respond_to_peer(reply_to, PeerResponse::Health(Box::new(report)));
    });
}

/// The outstanding requests for the health reports of this node's cores.
struct PendingCoreReports {
    deadline: Monotonic,
    /// The receiver of each core's report, indexed by core. `None` if the request could not be sent
    /// in time.
    receivers: Vec<Option<PendingReply>>,
}

/// Requests a health report from each core of this node, without waiting for the replies.
async fn request_core_reports(core: &Rc<Core>) -> PendingCoreReports {
    let deadline = core.rt.now() + CORE_REPORT_WAIT_MAX;

    let mut receivers = Vec::new();
    for core_id in (0..core.core_count).map(CoreId) {
        let time_left = deadline.since(core.rt.now());
        let send = core.send_request(core_id, ShardRequest::Health);
        receivers.push(timeout(&core.rt, time_left, send).await.ok());
    }

    PendingCoreReports { deadline, receivers }
}

/// Waits for the reports of this node's cores, and merges them into the node's report. A core that
/// misses the deadline makes the node unfit.
async fn merge_core_reports(core: &Core, pending: PendingCoreReports) -> HealthReport {
    let mut merged = HealthReport::default();
    for (core_id, receiver) in pending.receivers.into_iter().enumerate() {
        let reply = match receiver {
            Some(receiver) => {
                let time_left = pending.deadline.since(core.rt.now());
                core.wait_for_reply(receiver, time_left).await.ok()
            }
            None => None,
        };

        if let Some(ShardReply::Health(report)) = reply {
            merged.merge(*report);
        } else {
            let reason = format!("core {core_id} did not answer within {CORE_REPORT_WAIT_MAX:?}");
            let findings = unanswered_finding(core, core.node, reason);
            merged.findings.extend(findings);
            merged.is_node_unusable = true;
        }
    }

    merged.findings = merge_summaries(merged.findings);
    merged
}

/// Probes this core's links to other nodes, and replies with the core's health report.
///
/// An idle link shows no failure by itself, and followers exchange no messages until they need an
/// election.
pub(super) async fn report_core_health(core: &Core, reply_to: ReplyTo) {
    // Every core of every version responds to `Quorum` at once, if only with a refusal.
    let targets = core.view(local_groups::peer_cores);
    let replies = call_all(core, targets, LINK_PROBE_WAIT_MAX, || PeerRequest::Quorum).await;
    let broken_links = replies
        .into_iter()
        .filter(|(_, reply)| reply.is_none())
        .map(|((peer_node, peer_core), _)| CoreLink {
            local_core: core.rt.core(),
            peer_node,
            peer_core,
        })
        .collect();

    let tier_status = tier::findings::collect_status(core).await;
    let mut report = core.shard.with(|shard| shard.health_report());
    report.broken_links = broken_links;
    core.view(|view| {
        report.findings.extend(tier::findings::summarize(view, tier_status));
        report.findings.extend(tier::findings::low_disk::summarize(view, &core.log));
    });

    core.deliver_reply(reply_to, ShardReply::Health(Box::new(report)));
}

/// Returns the health report of a core that is shutting down, which marks it as unfit.
pub(super) fn shutdown_report() -> ShardReply {
    ShardReply::Health(Box::new(HealthReport { is_node_unusable: true, ..HealthReport::default() }))
}

/// Sends a request to each of the remote `targets` concurrently, and returns their replies. Retries
/// until a target has replied, its node is unreachable, or `wait_max` has passed.
pub(super) async fn call_all(
    core: &Core,
    targets: BTreeSet<(NodeId, CoreId)>,
    wait_max: Duration,
    make_request: impl Fn() -> PeerRequest,
) -> BTreeMap<(NodeId, CoreId), Option<ShardReply>> {
    let deadline = core.rt.now() + wait_max;
    let mut replies: BTreeMap<_, _> = targets.iter().map(|target| (*target, None)).collect();
    let mut remaining = targets;
    remaining.retain(|(node, _)| core.can_reach(*node));

    while !remaining.is_empty() && core.rt.now() < deadline && !core.is_shutting_down() {
        // Send all requests before the first reply is awaited.
        let mut pending = Vec::new();
        for &(node, core_id) in &remaining {
            let sent = peers::send_request(core, node, core_id, make_request());
            if let Some(receiver) = sent {
                pending.push(((node, core_id), receiver));
            }
        }

        for (target, receiver) in pending {
            let time_left = deadline.since(core.rt.now());
            if let Ok(reply) = core.wait_for_reply(receiver, time_left).await {
                replies.insert(target, Some(reply));
                remaining.remove(&target);
            }
        }

        remaining.retain(|(node, _)| core.can_reach(*node));
        if !remaining.is_empty() {
            core.rt.sleep(RETRY_INTERVAL).await;
        }
    }

    replies
}

/// Builds the finding that `node`, or one of its cores, did not report its health.
fn unanswered_finding(core: &Core, node: NodeId, reason: String) -> Vec<FindingSummary> {
    let mut findings = Findings::default();
    findings.set(UNANSWERED, FindingSubject::Node, Finding::new(reason));
    let reported = core.view(|view| report_findings(&findings, node, view.image));
    reported.into_iter().map(FindingSummary::from).collect()
}
