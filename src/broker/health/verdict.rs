//! Whether the cluster is healthy, by what all nodes say now.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::{Endpoint, Image, Partition, core_of};

use crate::api::Leadership;
use crate::status::cluster::{ClusterHealth, ClusterStatus};
use crate::status::findings::{Finding, FindingKind, Findings, Severity, Subject, Summary};
use crate::status::report::{Led, Link, Report};

const LINK_DOWN: FindingKind = FindingKind::problem("link_down");

/// The answer to `corelog cluster health`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HealthVerdict {
    /// Nodes, leaders and replicas.
    pub partitions: ClusterHealth,
    /// Problems first, then warnings.
    pub findings: Vec<Summary>,
}

impl HealthVerdict {
    /// Every partition takes writes and has all its replicas in sync, all nodes reach each other, and none has a problem.
    pub fn is_healthy(&self) -> bool {
        let ClusterHealth {
            nodes,
            leaderless,
            under_replicated,
            ..
        } = &self.partitions;
        (*leaderless, *under_replicated) == (0, 0)
            && nodes.iter().all(|node| node.is_reachable)
            && self
                .findings
                .iter()
                .all(|f| f.severity != Severity::Problem)
    }
}

/// The reports of all nodes that have answered, beside what the asking node knows itself.
pub(crate) struct Answers<'a> {
    pub(super) image: &'a Image,
    status: &'a ClusterStatus,
    reports: &'a BTreeMap<NodeId, Report>,
    /// Of several nodes that claim a group, the one with the latest epoch.
    leaders: BTreeMap<GroupId, (NodeId, &'a Led)>,
    unfit: BTreeSet<(NodeId, GroupId)>,
    /// By the node that has found them broken.
    broken: BTreeSet<(NodeId, Link)>,
}

impl<'a> Answers<'a> {
    pub(crate) fn new(
        image: &'a Image,
        status: &'a ClusterStatus,
        reports: &'a BTreeMap<NodeId, Report>,
    ) -> Self {
        let mut answers = Self {
            image,
            status,
            reports,
            leaders: BTreeMap::new(),
            unfit: BTreeSet::new(),
            broken: BTreeSet::new(),
        };
        for (&node, report) in reports {
            for led in &report.led {
                let known = answers.leaders.entry(led.group).or_insert((node, led));
                if known.1.epoch < led.epoch {
                    *known = (node, led);
                }
            }
            answers
                .unfit
                .extend(report.unfit.iter().map(|g| (node, *g)));
            answers
                .broken
                .extend(report.broken.iter().map(|l| (node, *l)));
        }
        answers
    }

    pub(super) fn led(&self, group: GroupId) -> Option<&'a Led> {
        self.leaders.get(&group).map(|(_, led)| *led)
    }

    /// Whether nobody leads a partition although each node with a replica has answered for all its cores, and is fit.
    pub(super) fn is_unled(&self, partition: &Partition) -> bool {
        self.led(partition.group).is_none()
            && partition.members().all(|member| {
                self.reports
                    .get(&member.node)
                    .is_some_and(|report| !report.is_unfit)
            })
    }

    /// Whether a node is said to lead a group, and has not claimed it. Leadership may have moved between two reports.
    pub(crate) fn is_denied(&self, group: GroupId, heard: Leadership) -> bool {
        let has_answered = |node| self.reports.contains_key(&node);
        self.led(group).is_none() && heard.leader.is_some_and(has_answered)
    }

    /// `heard` is who leads as far as the asking node has heard. It counts only for nodes that have not answered.
    pub(crate) fn partitions(&self, heard: impl Fn(GroupId) -> Leadership) -> ClusterHealth {
        let mut status = self.status.clone();
        for (group, (_, led)) in &self.leaders {
            status.hear(*group, &led.out_of_sync);
        }
        status.report(self.image, |group| match self.leaders.get(&group) {
            Some((node, led)) => Leadership {
                leader: Some(*node),
                epoch: led.epoch,
            },
            None if self.is_denied(group, heard(group)) => Leadership::UNKNOWN,
            None => heard(group),
        })
    }

    /// Whether a node has said that its replica of a group could vote and take records.
    pub(super) fn is_fit(&self, group: GroupId, node: NodeId) -> bool {
        let report = self.reports.get(&node);
        report.is_some_and(|report| !report.is_unfit) && !self.is_called_unfit(group, node)
    }

    /// Whether a node has said that this very replica has lost its state, or has failed.
    pub(super) fn is_called_unfit(&self, group: GroupId, node: NodeId) -> bool {
        self.unfit.contains(&(node, group))
    }

    /// Whether the replicas of a group on two nodes reach each other.
    pub(super) fn are_linked(&self, group: GroupId, [one, other]: [NodeId; 2]) -> bool {
        let core = |node| core_of(group, self.image.node(node).map_or(1, |n| n.cores));
        let is_broken = |by: NodeId, node: NodeId| {
            let from = core(by);
            let core = core(node);
            self.broken.contains(&(by, Link { from, node, core }))
        };
        !is_broken(one, other) && !is_broken(other, one)
    }

    /// One problem per pair of nodes with a broken link. A node that the asking node can't reach is named anyway.
    pub(crate) fn link_findings(&self) -> Vec<Summary> {
        let mut cores: BTreeMap<(NodeId, NodeId), BTreeSet<CoreId>> = BTreeMap::new();
        for (by, link) in &self.broken {
            if self.status.lost_since(link.node).is_none() {
                cores.entry((*by, link.node)).or_default().insert(link.core);
            }
        }
        let findings = cores.into_iter().flat_map(|((by, node), cores)| {
            let peers = self.image.node(node).and_then(|node| node.peers.as_ref());
            let addresses = cores.iter().filter_map(|core| address(peers?, *core));
            let addresses: Vec<String> = addresses.collect();
            let why = format!(
                "it cannot reach node {node} at {}: check the network and the firewalls between the two",
                addresses.join(", ")
            );
            let mut found = Findings::default();
            found.set(LINK_DOWN, Subject::Node, Finding::new(why));
            found.report(by, self.image)
        });
        findings.map(Summary::from).collect()
    }
}

/// Where a core of a node listens for other nodes.
fn address(peers: &Endpoint, core: CoreId) -> Option<String> {
    let host = peers.host.clone();
    let port = peers.port.checked_add(core.0)?;
    Some(Endpoint { host, port }.to_string())
}

#[cfg(test)]
#[path = "verdict_test.rs"]
mod tests;
