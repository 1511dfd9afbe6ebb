//! Collects fresh health reports from all cores of all nodes, for `cluster health` and `may-stop`.
//!
//! Each core probes its links before it reports. So the timeouts nest: that for links is the
//! shortest, then that for a node's cores, then that for other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, Monotonic, NodeId};
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::core::Core;
use super::{controller, peers};
use crate::health::{Answers, HealthVerdict, StopVerdict, cluster, judge_stop, own};
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::status::findings::{Finding, FindingKind, Findings, Subject, Summary, merge};
use crate::status::report::{Link, Report};
use crate::step::message::{METADATA_CORE, Reply, ReplyTo, Request};

/// The finding for a core or node that did not report its health. It counts as a problem, because
/// the missing report could contain one.
const UNANSWERED: FindingKind = FindingKind::problem("unanswered");

/// How long a probe of a link may take. A connection that has just failed is dialled again within this time.
const LINKS_MAX/*>LINK_PROBE_WAIT_MAX*/: Duration = Duration::from_secs(2);
/// How long the cores of a node may take to report their health.
const CORES_MAX/*>CORE_REPORT_WAIT_MAX*/: Duration = Duration::from_secs(3);
/// How long other nodes may take to report their health, including the wait for their cores.
const NODES_MAX/*>NODE_REPORT_WAIT_MAX*/: Duration = Duration::from_secs(4);
/// The pause before a request is sent again, such as after its connection was lost.
const ASK_PAUSE/*>RETRY_INTERVAL*/: Duration = Duration::from_millis(50);
/// The longest first round of health reports after which a second round may follow. A second round
/// is needed if the reports contradict this node about a leader.
const AGAIN_WITHIN/*>SECOND_ROUND_CUTOFF*/: Duration = Duration::from_secs(1);

/// The result of one round of health requests to all nodes.
struct Gathered/*>ClusterReports*/ {
    /// The health report of each node that responded, including this one.
    reports: BTreeMap<NodeId, Report>,
    /// One finding for each node that is reachable but did not respond.
    silent/*>unanswered_findings*/: Vec<Summary>,
}

/// Collects the reports of all nodes, and derives the cluster's health from them.
pub(crate) async fn of_cluster/*>check_cluster*/(core: &Rc<Core>) -> HealthVerdict {
    let Gathered { reports, silent: unanswered_findings } = gather_settled(core).await;
    core.view(|view| {
        let responses = Answers::new(view.image, view.status, &reports);
        let reported = reports.values().flat_map(|node_report| node_report.findings.iter().cloned());
        let silent_nodes = Vec::from_iter(unanswered_findings.iter().filter_map(|finding| finding.node));
        let cluster_findings = cluster::find(view, &responses, &silent_nodes);
        let derived = [unanswered_findings, responses.link_findings(), cluster_findings].concat();
        HealthVerdict {
            partitions: responses.partitions(|group| view.leadership(group)),
            findings: merge(reported.chain(derived)),
        }
    })
}

/// Collects the reports of all nodes, and decides whether the cluster stays available without
/// `node`.
pub(crate) async fn may_stop(core: &Rc<Core>, node: NodeId) -> StopVerdict {
    let Gathered { reports, .. } = gather_settled(core).await;
    core.view(|view| judge_stop(&Answers::new(view.image, view.status, &reports), node))
}

/// Collects the health reports of all nodes, and repeats that once if they contradict this node
/// about a leader.
///
/// Nodes do not report at the same instant. If the new leader reports just before a transfer and
/// the old one just after it, no node claims the partition, although it was never offline.
async fn gather_settled/*>collect_consistent_reports*/(core: &Rc<Core>) -> Gathered {
    // Include topics that were just created through another node.
    controller::knows_all_topics(core).await;
    let started = core.rt.now();
    let first_round = gather(core).await;
    let is_contradicted = core.view(|view| {
        let responses = Answers::new(view.image, view.status, &first_round.reports);
        let partitions = view.image.topics().flat_map(|topic| topic.partitions());
        let mut groups = partitions.map(|p| p.group).chain([GroupId::METADATA]);
        groups.any(|group| responses.is_denied(group, view.leadership(group)))
    });
    if !is_contradicted || core.rt.now().since(started) > AGAIN_WITHIN {
        return first_round;
    }
    core.rt.sleep(ASK_PAUSE).await;
    gather(core).await
}

/// Requests the health report of every node once. Skips nodes whose version has no reports, and
/// unreachable nodes, which the verdict lists anyway.
async fn gather/*>collect_reports*/(core: &Rc<Core>) -> Gathered {
    let targets = core.other_nodes().into_iter();
    let targets = targets.filter(|node| peers::supports_call(core, *node, Call::Health));
    let targets = targets.map(|node| (node, METADATA_CORE)).collect();
    // Send to the local cores first, so that they work while the other nodes do.
    let local_reports = ask_cores(core).await;
    let replies = ask_all(core, targets, NODES_MAX, || PeerRequest::Health).await;
    let mut gathered = Gathered {
        reports: [(core.node, of_node(core, local_reports).await)].into(),
        silent: Vec::new(),
    };
    for ((node, _), reply) in replies {
        match reply {
            Some(Reply::Remote(PeerResponse::Health(report))) => {
                gathered.reports.insert(node, *report);
            }
            _ if core.can_reach(node) => {
                let reason = format!("it did not report its health within {NODES_MAX:?}");
                gathered.silent.extend(unanswered(core, node, reason));
            }
            _ => {}
        }
    }
    gathered
}

/// Responds to another node with this node's health report. A new task collects the reports of the
/// cores, because no handler may wait for another core.
pub(super) fn handle_health_request(core: &Rc<Core>, reply_to: ReplyTo) {
    let task_core = Rc::clone(core);
    core.rt.spawn(async move {
        let report = Box::new(of_node(&task_core, ask_cores(&task_core).await).await);
        task_core.respond_to_peer(reply_to, PeerResponse::Health(report));
    });
}

/// The outstanding requests for the health reports of this node's cores.
struct AskedCores/*>PendingCoreReports*/ {
    until/*>deadline*/: Monotonic,
    /// The receiver of each core's report, indexed by core. `None` if the request could not be sent
    /// in time.
    answers/*>receivers*/: Vec<Option<Receiver<Reply>>>,
}

/// Requests a health report from each core of this node, without waiting for the replies.
async fn ask_cores/*>request_core_reports*/(core: &Rc<Core>) -> AskedCores {
    let deadline = core.rt.now() + CORES_MAX;
    let mut receivers = Vec::new();
    for core_id in (0..core.cores).map(CoreId) {
        let time_left = deadline.since(core.rt.now());
        let send = timeout(&core.rt, time_left, core.ask(core_id, Request::Report));
        receivers.push(send.await.ok());
    }
    AskedCores { until: deadline, answers: receivers }
}

/// Waits for the reports of this node's cores, and merges them into the node's report. A core that
/// misses the deadline makes the node unfit.
async fn of_node/*>merge_core_reports*/(core: &Core, pending: AskedCores) -> Report {
    let time_left = || pending.until.since(core.rt.now());
    let mut merged = Report::default();
    for (core_id, receiver) in pending.answers.into_iter().enumerate() {
        let reply = match receiver {
            Some(receiver) => core.answer(receiver, time_left()).await.ok(),
            None => None,
        };
        match reply {
            Some(Reply::Report(report)) => merged.absorb(*report),
            _ => {
                let reason = format!("core {core_id} did not answer within {CORES_MAX:?}");
                merged.findings.extend(unanswered(core, core.node, reason));
                merged.is_unfit = true;
            }
        }
    }
    merged.findings = merge(merged.findings);
    merged
}

/// Probes this core's links to other nodes, and replies with the core's health report.
///
/// An idle link shows no failure by itself, and followers exchange no messages until they need an
/// election.
pub(super) async fn report/*>report_core_health*/(core: &Core, reply_to: ReplyTo) {
    // Every core of every version responds to this request at once, if only with a refusal.
    let probe = || PeerRequest::Quorum;
    let replies = ask_all(core, core.view(own::partners), LINKS_MAX, probe).await;
    let from = core.rt.core();
    let broken = replies.into_iter().filter(|(_, reply)| reply.is_none());
    let broken = broken.map(|((node, core_id), _)| Link { from, node, core: core_id });
    let report = Report {
        broken: broken.collect(),
        ..core.shard.with(|shard| shard.own_report())
    };
    core.deliver(reply_to, Reply::Report(Box::new(report)));
}

/// Returns the health report of a core that is shutting down, which marks it as unfit.
pub(super) fn stopping/*>shutdown_report*/() -> Reply {
    Reply::Report(Box::new(Report {
        is_unfit: true,
        ..Report::default()
    }))
}

/// Sends a request to each of the remote `targets` concurrently, and returns their replies. Retries
/// until a target has replied, its node is unreachable, or `wait_max` has passed.
///
/// The caller must have checked that the nodes support the request.
pub(super) async fn ask_all/*>call_all*/(
    core: &Core,
    targets: BTreeSet<(NodeId, CoreId)>,
    wait_max: Duration,
    make_request: impl Fn() -> PeerRequest,
) -> BTreeMap<(NodeId, CoreId), Option<Reply>> {
    let deadline = core.rt.now() + wait_max;
    let mut replies: BTreeMap<_, _> = targets.iter().map(|target| (*target, None)).collect();
    let mut remaining = targets;
    remaining.retain(|(node, _)| core.can_reach(*node));
    while !remaining.is_empty() && core.rt.now() < deadline && !core.stopping() {
        let requests = remaining.iter().filter_map(|&(node, core_id)| {
            let (guard, receiver) =
                peers::send_supported_request(core, node, core_id, make_request())?;
            Some(((node, core_id), guard, receiver))
        });
        // Collecting sends all requests before the first reply is awaited.
        for (target, _guard, receiver) in requests.collect::<Vec<_>>() {
            if let Ok(reply) = core.answer(receiver, deadline.since(core.rt.now())).await {
                replies.insert(target, Some(reply));
                remaining.remove(&target);
            }
        }
        remaining.retain(|(node, _)| core.can_reach(*node));
        if !remaining.is_empty() {
            core.rt.sleep(ASK_PAUSE).await;
        }
    }
    replies
}

/// Builds the finding that `node`, or one of its cores, did not report its health.
fn unanswered/*>unanswered_finding*/(core: &Core, node: NodeId, reason: String) -> Vec<Summary> {
    let mut findings = Findings::default();
    findings.set(UNANSWERED, Subject::Node, Finding::new(reason));
    let reported = core.view(|view| findings.report(node, view.image));
    reported.into_iter().map(Summary::from).collect()
}
