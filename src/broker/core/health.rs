//! Asks all cores of all nodes how they are now, when somebody asks for the cluster's health or whether a node may stop.
//!
//! Each core first probes its links. So the limits nest: links, then a node's cores, then the other nodes.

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

/// A problem, because the silent core or node may have one.
const UNANSWERED: FindingKind = FindingKind::problem("unanswered");

/// How long a probe of a link may take. A connection that has just failed is dialled again within this time.
const LINKS_MAX: Duration = Duration::from_secs(2);
/// How long the cores of a node may take to report.
const CORES_MAX: Duration = Duration::from_secs(3);
/// The same for other nodes, which wait for their cores.
const NODES_MAX: Duration = Duration::from_secs(4);
/// Before a question is sent again that has got lost with its connection.
const ASK_PAUSE: Duration = Duration::from_millis(50);
/// All nodes are asked once more if they contradict this one about a leader, and have answered within this time.
const AGAIN_WITHIN: Duration = Duration::from_secs(1);

/// What the nodes have answered.
struct Gathered {
    reports: BTreeMap<NodeId, Report>,
    /// About nodes that can be reached and have not answered.
    silent: Vec<Summary>,
}

pub(crate) async fn of_cluster(here: &Rc<Core>) -> HealthVerdict {
    let Gathered { reports, silent } = gather_settled(here).await;
    here.view(|view| {
        let answers = Answers::new(view.image, view.status, &reports);
        let reported = reports.values().flat_map(|r| r.findings.iter().cloned());
        let mute = Vec::from_iter(silent.iter().filter_map(|found| found.node));
        let whole = cluster::find(view, &answers, &mute);
        let derived = [silent, answers.link_findings(), whole].concat();
        HealthVerdict {
            partitions: answers.partitions(|group| view.leadership(group)),
            findings: merge(reported.chain(derived)),
        }
    })
}

pub(crate) async fn may_stop(here: &Rc<Core>, node: NodeId) -> StopVerdict {
    let Gathered { reports, .. } = gather_settled(here).await;
    here.view(|view| judge_stop(&Answers::new(view.image, view.status, &reports), node))
}

/// Nodes don't answer at one instant. If the next leader answers just before a transfer and the old one just after it,
/// nobody claims the partition, although it was never offline.
async fn gather_settled(here: &Rc<Core>) -> Gathered {
    // A topic that was just created through another node counts too.
    controller::knows_all_topics(here).await;
    let started = here.rt.now();
    let gathered = gather(here).await;
    let is_contradicted = here.view(|view| {
        let answers = Answers::new(view.image, view.status, &gathered.reports);
        let partitions = view.image.topics().flat_map(|topic| topic.partitions());
        let mut groups = partitions.map(|p| p.group).chain([GroupId::METADATA]);
        groups.any(|group| answers.is_denied(group, view.leadership(group)))
    });
    if !is_contradicted || here.rt.now().since(started) > AGAIN_WITHIN {
        return gathered;
    }
    here.rt.sleep(ASK_PAUSE).await;
    gather(here).await
}

/// Nodes that can't be reached are not asked: health names them anyway. Nor are those of a version without reports.
async fn gather(here: &Rc<Core>) -> Gathered {
    let others = here.other_nodes().into_iter();
    let others = others.filter(|node| peers::supports_call(here, *node, Call::Health));
    let others = others.map(|node| (node, METADATA_CORE)).collect();
    let own = ask_cores(here).await;
    let replies = ask_all(here, others, NODES_MAX, || PeerRequest::Health).await;
    let mut gathered = Gathered {
        reports: [(here.node, of_node(here, own).await)].into(),
        silent: Vec::new(),
    };
    for ((node, _), reply) in replies {
        match reply {
            Some(Reply::Remote(PeerResponse::Health(report))) => {
                gathered.reports.insert(node, *report);
            }
            _ if here.can_reach(node) => {
                let why = format!("it did not say how it is within {NODES_MAX:?}");
                gathered.silent.extend(unanswered(here, node, why));
            }
            _ => {}
        }
    }
    gathered
}

/// Responds to another node with this node's health report. A new task collects the reports of the
/// cores, because no handler may wait for another core.
pub(super) fn handle_health_request(here: &Rc<Core>, to: ReplyTo) {
    let core = Rc::clone(here);
    here.rt.spawn(async move {
        let report = Box::new(of_node(&core, ask_cores(&core).await).await);
        core.respond_to_peer(to, PeerResponse::Health(report));
    });
}

/// The cores of this node, which have been asked and answer until this time.
struct AskedCores {
    until: Monotonic,
    /// By core. None where the question could not be posted in time.
    answers: Vec<Option<Receiver<Reply>>>,
}

async fn ask_cores(here: &Rc<Core>) -> AskedCores {
    let until = here.rt.now() + CORES_MAX;
    let mut answers = Vec::new();
    for core in (0..here.cores).map(CoreId) {
        let left = until.since(here.rt.now());
        let asked = timeout(&here.rt, left, here.ask(core, Request::Report));
        answers.push(asked.await.ok());
    }
    AskedCores { until, answers }
}

async fn of_node(here: &Core, asked: AskedCores) -> Report {
    let left = || asked.until.since(here.rt.now());
    let mut all = Report::default();
    for (core, answer) in asked.answers.into_iter().enumerate() {
        let reply = match answer {
            Some(receiver) => here.answer(receiver, left()).await.ok(),
            None => None,
        };
        match reply {
            Some(Reply::Report(report)) => all.absorb(*report),
            _ => {
                let why = format!("core {core} did not answer within {CORES_MAX:?}");
                all.findings.extend(unanswered(here, here.node, why));
                all.is_unfit = true;
            }
        }
    }
    all.findings = merge(all.findings);
    all
}

/// Probes this core's links, and reports. An idle link shows no failure by itself, and followers never talk to each
/// other until they need an election.
pub(super) async fn report(here: &Core, to: ReplyTo) {
    // Each core of each version answers this question at once, if only with a refusal.
    let probe = || PeerRequest::Quorum;
    let replies = ask_all(here, here.view(own::partners), LINKS_MAX, probe).await;
    let from = here.rt.core();
    let broken = replies.into_iter().filter(|(_, reply)| reply.is_none());
    let broken = broken.map(|((node, core), _)| Link { from, node, core });
    let report = Report {
        broken: broken.collect(),
        ..here.shard.with(|shard| shard.own_report())
    };
    here.deliver(to, Reply::Report(Box::new(report)));
}

/// What a core says whose node is stopping.
pub(super) fn stopping() -> Reply {
    Reply::Report(Box::new(Report {
        is_unfit: true,
        ..Report::default()
    }))
}

/// Asks cores of other nodes side by side, until each has answered or its node can't be reached, at most for `limit`.
/// The caller must have checked that the nodes support the request.
pub(super) async fn ask_all(
    here: &Core,
    targets: BTreeSet<(NodeId, CoreId)>,
    limit: Duration,
    make_request: impl Fn() -> PeerRequest,
) -> BTreeMap<(NodeId, CoreId), Option<Reply>> {
    let until = here.rt.now() + limit;
    let mut replies: BTreeMap<_, _> = targets.iter().map(|target| (*target, None)).collect();
    let mut open = targets;
    open.retain(|(node, _)| here.can_reach(*node));
    while !open.is_empty() && here.rt.now() < until && !here.stopping() {
        let asked = open.iter().filter_map(|&(node, core)| {
            let (closing, receiver) =
                peers::send_supported_request(here, node, core, make_request())?;
            Some(((node, core), closing, receiver))
        });
        for (target, _closing, receiver) in asked.collect::<Vec<_>>() {
            if let Ok(reply) = here.answer(receiver, until.since(here.rt.now())).await {
                replies.insert(target, Some(reply));
                open.remove(&target);
            }
        }
        open.retain(|(node, _)| here.can_reach(*node));
        if !open.is_empty() {
            here.rt.sleep(ASK_PAUSE).await;
        }
    }
    replies
}

fn unanswered(here: &Core, node: NodeId, why: String) -> Vec<Summary> {
    let mut found = Findings::default();
    found.set(UNANSWERED, Subject::Node, Finding::new(why));
    let reported = here.view(|view| found.report(node, view.image));
    reported.into_iter().map(Summary::from).collect()
}
