//! Simulates members that lose their data directories and rejoin, or start from an old directory.

use corelog_base::is_later_incarnation;
use corelog_base::{Random, next_incarnation};
use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, MemberInfo};

use super::*;
use crate::decision::FormationDecision;
use crate::events::DISCONNECTED_MIN;
use crate::formation::ClusterFormation;

const CLUSTER: [u8; 16] = [7; 16];
const NAMES: [&str; 5] = ["a:1", "b:1", "c:1", "d:1", "e:1"];

/// The state of a node that survives a kill.
#[derive(Clone)]
struct DurableState {
    member: LocalMember,
    /// Whether the directory has a `node.json`.
    is_member: bool,
}

enum NodeState {
    Down,
    /// The node has stopped because its directory was replaced.
    Refused,
    Joining(Box<ClusterFormation>),
    Serving,
}

struct SimulatedNode {
    disk: DurableState,
    /// Directories that were lost, and may be found again.
    lost_dirs: Vec<DurableState>,
    state: NodeState,
}

enum Message {
    ToBlankNode(Introduction),
    ToMember(PollResponse),
}

struct Simulation {
    random: Random,
    nodes: Vec<SimulatedNode>,
    /// The undelivered responses, as (recipient, sender, response).
    in_flight: Vec<(usize, usize, Message)>,
}

fn node_id(index: usize) -> NodeId {
    NodeId(i32::try_from(index).unwrap() + 1)
}

fn identity(index: usize) -> NodeIdentity {
    NodeIdentity { node: node_id(index), cluster: ClusterId(CLUSTER) }
}

impl SimulatedNode {
    fn stored_incarnation_of(&self, index: usize) -> u64 {
        self.disk.member.voters[index].incarnation
    }
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let count = 2 + random.below(4) as usize;
        let member = |index: usize| MemberInfo {
            node: node_id(index).0,
            name: NAMES[index].into(),
            incarnation: random.next_u64().max(1),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let view = ClusterView {
            cluster: CLUSTER,
            members: (0..count).map(member).collect(),
            next_replica: 0,
        };

        let node = |member: &MemberInfo| {
            let mut local = LocalMember::for_test().with_members(&view);
            local.incarnation = member.incarnation;
            SimulatedNode {
                disk: DurableState { member: local, is_member: true },
                lost_dirs: Vec::new(),
                state: NodeState::Serving,
            }
        };

        Self { nodes: view.members.iter().map(node).collect(), random, in_flight: Vec::new() }
    }

    fn random_node(&mut self) -> usize {
        self.random.below(self.nodes.len() as u64) as usize
    }

    /// Returns whether both members serve and accept each other's incarnation.
    fn is_connected(&self, first: usize, second: usize) -> bool {
        let a = &self.nodes[first];
        let b = &self.nodes[second];
        matches!((&a.state, &b.state), (NodeState::Serving, NodeState::Serving))
            && a.stored_incarnation_of(second) == b.disk.member.incarnation
            && b.stored_incarnation_of(first) == a.disk.member.incarnation
    }

    fn respond(&self, index: usize) -> Option<Introduction> {
        let connected = (0..self.nodes.len())
            .filter(|second| *second != index && self.is_connected(index, *second));
        let member = &self.nodes[index].disk.member;

        match &self.nodes[index].state {
            NodeState::Down | NodeState::Refused => None,
            NodeState::Joining(formation) => Some(formation.introduction().clone()),
            NodeState::Serving => Some(Introduction {
                membership: Some(member.to_cluster_view(CLUSTER)),
                connected_nodes: Some(connected.map(|second| node_id(second).0).collect()),
                ..introduction(index, member.incarnation, self.nodes.len())
            }),
        }
    }

    fn query(&mut self, from: usize, to: usize) {
        let Some(peer) = self.respond(to) else {
            return;
        };

        let message = match self.nodes[from].state {
            NodeState::Joining(_) => Message::ToBlankNode(peer),
            NodeState::Serving if !self.is_connected(from, to) => Message::ToMember(PollResponse {
                node: node_id(to),
                introduction: peer,
                disconnected_for: DISCONNECTED_MIN * u32::from(self.random.below(2) == 0),
            }),
            _ => return,
        };
        self.in_flight.push((from, to, message));
    }

    fn deliver(&mut self, index: usize) {
        let (to, from, message) = self.in_flight.swap_remove(index);
        let is_connected = self.is_connected(to, from);
        let node = &mut self.nodes[to];

        match (&mut node.state, message) {
            (NodeState::Joining(formation), Message::ToBlankNode(peer)) => {
                formation.handle_response(NAMES[from], Ok(peer))
            }
            (NodeState::Serving, Message::ToMember(response)) => {
                match classify_response(identity(to), &node.disk.member, &response) {
                    MembershipEvent::PeerRejoining(incarnation) if !is_connected => {
                        node.disk.member.voters[from].incarnation = incarnation;
                    }
                    MembershipEvent::LocalDirReplaced => node.state = NodeState::Refused,
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn start(&mut self, index: usize) {
        let count = self.nodes.len();
        let node = &mut self.nodes[index];
        if matches!(node.state, NodeState::Down | NodeState::Refused) {
            let local = introduction(index, node.disk.member.incarnation, count);
            node.state = if node.disk.is_member {
                NodeState::Serving
            } else {
                NodeState::Joining(Box::new(ClusterFormation::new(local, None)))
            };
        }
    }

    fn step(&mut self, index: usize) {
        let random = self.random.next_u64();
        let SimulatedNode { disk, state, .. } = &mut self.nodes[index];
        let NodeState::Joining(formation) = state else {
            return;
        };

        match formation.decide() {
            // Admission is refused while the old membership has the name.
            FormationDecision::Wait(_) | FormationDecision::RequestAdmission { .. } => {}
            FormationDecision::Rejoin { cluster, lost_incarnation: lost } => {
                formation.rejoin(cluster, next_incarnation(lost, random));
            }
            FormationDecision::BecomeMember(view) => {
                assert!(formation.is_rejoining());
                disk.member.incarnation = formation.introduction().incarnation;
                disk.member = disk.member.clone().with_members(&view);
                disk.is_member = true;
                *state = NodeState::Serving;
            }
            decision => panic!("{decision:?}"),
        }
    }

    /// Stops a node and gives it an empty directory.
    fn empty_dir(&mut self, index: usize) {
        let mut empty = DurableState { member: LocalMember::for_test(), is_member: false };
        empty.member.incarnation = self.random.next_u64().max(1);

        let node = &mut self.nodes[index];
        node.state = NodeState::Down;
        let lost = std::mem::replace(&mut node.disk, empty);
        if lost.is_member {
            node.lost_dirs.push(lost);
        }
    }

    fn random_event(&mut self) {
        let first = self.random_node();
        let second = self.random_node();
        // Losing two directories at once may lose committed state, so the simulation avoids that.
        let others_are_intact =
            (0..self.nodes.len()).all(|index| index == first || self.is_intact(index));

        match self.random.below(100) {
            0..40 if first != second => self.query(first, second),
            40..72 if !self.in_flight.is_empty() => {
                let index = self.random.below(self.in_flight.len() as u64) as usize;
                self.deliver(index);
            }
            72..75 if !self.in_flight.is_empty() => drop(self.in_flight.pop()),
            75..77 => self.nodes[first].state = NodeState::Down,
            77..84 => self.start(first),
            84 if others_are_intact => self.empty_dir(first),
            // The old directory is found again, and the present one is put aside.
            85 if others_are_intact && !self.nodes[first].lost_dirs.is_empty() => {
                let old = self.nodes[first].lost_dirs.remove(0);
                self.empty_dir(first);
                self.nodes[first].disk = old;
            }
            _ => self.step(first),
        }
    }

    /// Returns whether the node has its latest directory, and no member has stored a later one.
    fn is_intact(&self, index: usize) -> bool {
        let DurableState { member, is_member } = &self.nodes[index].disk;
        let mut members = self.nodes.iter().filter(|node| node.disk.is_member);
        *is_member
            && member.incarnation == self.latest_incarnation(index)
            && members.all(|second| {
                !is_later_incarnation(second.stored_incarnation_of(index), member.incarnation)
            })
    }

    /// Describes each node, for the message of a failed seed.
    fn describe_nodes(&self) -> Vec<String> {
        let state = |node: &SimulatedNode| match &node.state {
            NodeState::Down => "down".to_owned(),
            NodeState::Refused => "refused".to_owned(),
            NodeState::Serving => format!("serves and knows {:x?}", node.disk.member.voters),
            NodeState::Joining(formation) => format!("{:?}", formation.decide()),
        };
        self.nodes.iter().map(state).collect()
    }

    /// Returns the latest incarnation with which the node was a member.
    fn latest_incarnation(&self, index: usize) -> u64 {
        let SimulatedNode { disk, lost_dirs: old, .. } = &self.nodes[index];
        let were_members = old.iter().chain([disk]).filter(|disk| disk.is_member);
        let incarnations = were_members.map(|disk| disk.member.incarnation);
        let latest = incarnations.reduce(|a, b| if is_later_incarnation(b, a) { b } else { a });
        latest.expect("every node was an initial member")
    }

    /// Checks that no member accepts a directory that was replaced.
    fn check(&self, seed: u64) {
        for (index, node) in self.nodes.iter().enumerate() {
            let is_latest = node.disk.member.incarnation == self.latest_incarnation(index);
            for second in (0..self.nodes.len()).filter(|second| *second != index) {
                let is_replaced = || {
                    is_later_incarnation(
                        self.latest_incarnation(second),
                        node.stored_incarnation_of(second),
                    )
                };
                assert!(
                    !node.disk.is_member || !is_latest || !is_replaced(),
                    "seed {seed}: {} knows an old directory of {}",
                    NAMES[index],
                    NAMES[second]
                );
            }
        }
    }

    /// Starts all nodes, delivers all responses, and empties each refused directory.
    fn run_without_faults(&mut self) {
        for _ in 0..20 {
            for index in 0..self.nodes.len() {
                if matches!(self.nodes[index].state, NodeState::Refused) {
                    self.empty_dir(index);
                }
                self.start(index);
            }

            for _ in 0..20 {
                for (from, to) in pairs(self.nodes.len()) {
                    self.query(from, to);
                }
                while !self.in_flight.is_empty() {
                    self.deliver(0);
                }
                (0..self.nodes.len()).for_each(|index| self.step(index));
            }
        }
    }
}

fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    let product = (0..count).flat_map(move |first| (0..count).map(move |second| (first, second)));
    product.filter(|(first, second)| first != second)
}

fn introduction(index: usize, incarnation: u64, count: usize) -> Introduction {
    Introduction {
        incarnation,
        name: NAMES[index].into(),
        join: NAMES[..count].iter().map(|name| (*name).into()).collect(),
        node_id: None,
        cores: 1,
        versions: 2..=2,
        agreed_cluster: None,
        membership: None,
        connected_nodes: None,
        join_refusal: None,
        history: None,
    }
}

#[test]
fn a_replaced_directory_stays_refused_and_all_nodes_rejoin() {
    let mut replaced = 0;
    for seed in 0..600 {
        let mut run = Simulation::new(seed);
        for _ in 0..1500 {
            run.random_event();
            run.check(seed);
        }

        run.run_without_faults();
        run.check(seed);
        for (first, second) in pairs(run.nodes.len()) {
            assert!(
                run.is_connected(first, second),
                "seed {seed}: {first} and {second}: {:#?}",
                run.describe_nodes()
            );
        }

        replaced += run.nodes.iter().map(|node| node.lost_dirs.len()).sum::<usize>();
    }
    assert!(replaced > 600, "{replaced}");
}

/// An older release would receive the metadata, and exit at the first unknown record.
#[test]
fn a_member_comes_back_only_with_a_version_that_knows_the_clusters_level() {
    let mut member = Simulation::new(1).nodes[0].disk.member.clone();
    let later = next_incarnation(member.voters[1].incarnation, 5);
    let response = PollResponse {
        node: node_id(1),
        introduction: Introduction {
            agreed_cluster: Some(CLUSTER),
            versions: 2..=3,
            ..introduction(1, later, 2)
        },
        disconnected_for: DISCONNECTED_MIN,
    };

    for (level, expected) in
        [(3, MembershipEvent::PeerRejoining(later)), (4, MembershipEvent::PeerTooOld(later))]
    {
        member.feature_level = level;
        assert_eq!(classify_response(identity(0), &member, &response), expected);
    }
}

/// Node 1 was removed, and its id was reused.
#[test]
fn a_report_about_an_earlier_node_with_this_id_does_not_stop_the_node() {
    let view = |incarnation, replica| ClusterView {
        cluster: CLUSTER,
        members: vec![MemberInfo {
            node: 1,
            name: NAMES[0].into(),
            incarnation,
            replica,
            is_learner: false,
            is_new: false,
        }],
        next_replica: replica + 1,
    };
    let mut member = LocalMember::for_test().with_members(&view(70, 9));
    member.incarnation = 70;

    let is_replaced = |incarnation, replica| {
        let response = PollResponse {
            node: NodeId(2),
            introduction: Introduction {
                membership: Some(view(incarnation, replica)),
                ..introduction(1, 5, 2)
            },
            disconnected_for: DISCONNECTED_MIN,
        };
        matches!(
            classify_response(identity(0), &member, &response),
            MembershipEvent::LocalDirReplaced
        )
    };

    let later = next_incarnation(70, 1);
    assert!(is_replaced(later, 9));
    assert!(!is_replaced(later, 3));
}

#[test]
fn a_node_that_was_removed_during_its_join_stops_although_it_was_admitted_again() {
    let admission = |replica| ClusterView {
        cluster: CLUSTER,
        members: vec![MemberInfo {
            node: 1,
            name: NAMES[0].into(),
            incarnation: 70,
            replica,
            is_learner: true,
            is_new: true,
        }],
        next_replica: replica + 1,
    };
    let member = LocalMember::blank(70).with_members(&admission(9));

    for (replica, expected) in [(8, false), (9, false), (10, true)] {
        let view = admission(replica);
        let stops = is_removed(identity(0), &member, &view.members, view.next_replica);
        assert_eq!(stops, expected, "listed as replica {replica}");
    }
}
