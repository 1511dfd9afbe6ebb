//! Gathers the findings of all cores and nodes when somebody asks for the cluster's health.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, NodeId};
use corelog_cluster::LEVEL_OF_SAFETY_RULES;
use corelog_rt::{Runtime, timeout};

use super::core::Core;
use super::peers;
use super::transport::Traffic;
use crate::findings::{Finding, FindingKind, Findings, Subject, Summary, merge};
use crate::health::cluster;
use crate::message::{METADATA_CORE, Reply, Request};
use crate::remote::Frame;

/// A problem, because the silent core or node may have one.
const UNANSWERED: FindingKind = FindingKind::problem("unanswered");

/// How long the cores of a node may take to tell their findings.
const CORES_MAX: Duration = Duration::from_secs(2);
/// The same for other nodes, which wait for their cores.
const NODES_MAX: Duration = Duration::from_secs(3);
/// Before a node is asked again. The connection of this core may come up later than that of the metadata's core.
const ASK_PAUSE: Duration = Duration::from_millis(50);

/// The findings of this node and of all that it can reach.
pub(crate) async fn of_cluster<R: Runtime>(here: &Rc<Core<R>>) -> Vec<Summary> {
    let mut all = of_node(here).await;
    all.extend(of_others(here).await);
    all.extend(here.view(cluster::find));
    merge(all)
}

/// Answers another node. This task waits for the cores as a listener's would, so no handler waits for another core.
pub(super) fn answer<R: Runtime>(here: &Rc<Core<R>>, node: NodeId, core: CoreId, slot: u64) {
    let asked = Rc::clone(here);
    here.rt.spawn(async move {
        let found = of_node(&asked).await;
        let frame = Frame::Findings { slot, found }.encode();
        asked.peers.send(node, core, Traffic::Urgent, frame);
    });
}

async fn of_node<R: Runtime>(here: &Rc<Core<R>>) -> Vec<Summary> {
    let until = here.rt.now() + CORES_MAX;
    let left = || until.since(here.rt.now());
    let mut asked = Vec::new();
    for core in (0..here.cores).map(CoreId) {
        let answer = timeout(&here.rt, left(), here.ask(core, Request::Findings)).await;
        asked.push((core, answer));
    }
    let mut all = Vec::new();
    for (core, answer) in asked {
        let reply = match answer {
            Ok(receiver) => here.answer(receiver, left()).await.ok(),
            Err(_) => None,
        };
        match reply {
            Some(Reply::Findings(found)) => all.extend(found),
            _ => {
                let why = format!("core {} did not answer within {CORES_MAX:?}", core.0);
                all.extend(unanswered(here, here.node, why));
            }
        }
    }
    merge(all)
}

/// Nodes that can't be reached are not asked: health names them anyway. Nor are those of a version without findings.
async fn of_others<R: Runtime>(here: &Core<R>) -> Vec<Summary> {
    let until = here.rt.now() + NODES_MAX;
    let is_there = |node: &NodeId| here.can_reach(*node);
    let mut open = here.other_nodes();
    open.retain(|node| is_there(node) && peers::knows(here, *node, LEVEL_OF_SAFETY_RULES));
    let mut all = Vec::new();
    while !open.is_empty() && here.rt.now() < until {
        let asked = open.iter().filter_map(|node| {
            let (slot, receiver) = here.pending.with(|pending| pending.open_to(*node));
            let (closing, core) = (here.closing(slot), here.rt.core());
            let frame = Frame::AskFindings { core, slot }.encode();
            let is_sent = here
                .peers
                .send(*node, METADATA_CORE, Traffic::Urgent, frame);
            is_sent.then_some((*node, closing, receiver))
        });
        for (node, _closing, receiver) in asked.collect::<Vec<_>>() {
            let reply = here.answer(receiver, until.since(here.rt.now())).await;
            if let Ok(Reply::Findings(found)) = reply {
                all.extend(found);
                open.retain(|other| *other != node);
            }
        }
        if !open.is_empty() {
            here.rt.sleep(ASK_PAUSE).await;
        }
        open.retain(is_there);
    }
    for node in open {
        let why = format!("it did not say how it is within {NODES_MAX:?}");
        all.extend(unanswered(here, node, why));
    }
    all
}

fn unanswered<R: Runtime>(here: &Core<R>, node: NodeId, why: String) -> Vec<Summary> {
    let mut found = Findings::default();
    found.set(UNANSWERED, Subject::Node, Finding::new(why));
    let reported = here.view(|view| found.report(node, view.image));
    reported.into_iter().map(Summary::from).collect()
}
