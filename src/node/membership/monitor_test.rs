//! Simulates members that lose their data directories and rejoin, or start from an old directory.

use corelog_base::{Random, successor};
use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, MemberInfo};

use super::*;
use crate::membership::decision::Decision;
use crate::membership::events::SILENCE_MIN;
use crate::membership::formation::Formation;
use corelog_base::succeeds;

const CLUSTER: [u8; 16] = [7; 16];
const NAMES: [&str; 5] = ["a:1", "b:1", "c:1", "d:1", "e:1"];

/// The state of a node that survives a kill.
#[derive(Clone)]
struct Disk/*>DurableState*/ {
    member: Member,
    /// Whether the directory has a `node.json`.
    is_member: bool,
}

enum State/*>NodeState*/ {
    Down,
    /// The node has stopped because its directory was replaced.
    Refused,
    Looks/*>Joining*/(Box<Formation>),
    Serves/*>Serving*/,
}

struct Node/*>SimulatedNode*/ {
    disk: Disk,
    /// Directories that were lost, and may be found again.
    old/*>lost_dirs*/: Vec<Disk>,
    state: State,
}

enum Message {
    Answer/*>ToBlankNode*/(Introduction),
    Heard/*>ToMember*/(Heard),
}

struct Run/*>Simulation*/ {
    random: Random,
    nodes: Vec<Node>,
    /// The undelivered responses, as (recipient, sender, response).
    under_way/*>in_flight*/: Vec<(usize, usize, Message)>,
}

fn id/*>node_id*/(index: usize) -> NodeId {
    NodeId(i32::try_from(index).unwrap() + 1)
}

fn identity(index: usize) -> Identity {
    Identity {
        node: id(index),
        cluster: ClusterId(CLUSTER),
    }
}

impl Node {
    fn knows/*>stored_incarnation_of*/(&self, index: usize) -> u64 {
        self.disk.member.voters[index].incarnation
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let count = 2 + random.below(4) as usize;
        let member = |index: usize| MemberInfo {
            node: id(index).0,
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
            let mut local = Member::new().of(&view);
            local.incarnation = member.incarnation;
            Node {
                disk: Disk {
                    member: local,
                    is_member: true,
                },
                old: Vec::new(),
                state: State::Serves,
            }
        };
        Self {
            nodes: view.members.iter().map(node).collect(),
            random,
            under_way: Vec::new(),
        }
    }

    fn some/*>random_node*/(&mut self) -> usize {
        self.random.below(self.nodes.len() as u64) as usize
    }

    /// Returns whether both members serve and accept each other's incarnation.
    fn is_connected(&self, first: usize, second: usize) -> bool {
        let a = &self.nodes[first];
        let b = &self.nodes[second];
        matches!((&a.state, &b.state), (State::Serves, State::Serves))
            && a.knows(second) == b.disk.member.incarnation
            && b.knows(first) == a.disk.member.incarnation
    }

    fn answer/*>respond*/(&self, index: usize) -> Option<Introduction> {
        let connected =
            (0..self.nodes.len()).filter(|second| *second != index && self.is_connected(index, *second));
        let member = &self.nodes[index].disk.member;
        match &self.nodes[index].state {
            State::Down | State::Refused => None,
            State::Looks(formation) => Some(formation.about().clone()),
            State::Serves => Some(Introduction {
                founded: Some(member.founded(CLUSTER)),
                hears: Some(connected.map(|second| id(second).0).collect()),
                ..about(index, member.incarnation, self.nodes.len())
            }),
        }
    }

    fn ask/*>query*/(&mut self, from: usize, to: usize) {
        let Some(peer) = self.answer(to) else {
            return;
        };
        let message = match self.nodes[from].state {
            State::Looks(_) => Message::Answer(peer),
            State::Serves if !self.is_connected(from, to) => Message::Heard(Heard {
                node: id(to),
                says: peer,
                silent: SILENCE_MIN * u32::from(self.random.below(2) == 0),
            }),
            _ => return,
        };
        self.under_way.push((from, to, message));
    }

    fn deliver(&mut self, index: usize) {
        let (to, from, message) = self.under_way.swap_remove(index);
        let is_connected = self.is_connected(to, from);
        let node = &mut self.nodes[to];
        match (&mut node.state, message) {
            (State::Looks(formation), Message::Answer(peer)) => {
                formation.hear(NAMES[from], Ok(peer))
            }
            (State::Serves, Message::Heard(response)) => {
                match news(identity(to), &node.disk.member, &response) {
                    Event::Back(incarnation) if !is_connected => {
                        node.disk.member.voters[from].incarnation = incarnation;
                    }
                    Event::Out => node.state = State::Refused,
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn start(&mut self, index: usize) {
        let count = self.nodes.len();
        let node = &mut self.nodes[index];
        if matches!(node.state, State::Down | State::Refused) {
            let local = about(index, node.disk.member.incarnation, count);
            node.state = if node.disk.is_member {
                State::Serves
            } else {
                State::Looks(Box::new(Formation::new(local, None)))
            };
        }
    }

    fn step(&mut self, index: usize) {
        let random = self.random.next_u64();
        let Node { disk, state, .. } = &mut self.nodes[index];
        let State::Looks(formation) = state else {
            return;
        };
        match formation.decide() {
            Decision::Wait(_) => {}
            Decision::Rejoin { cluster, lost } => {
                formation.rejoin(cluster, successor(lost, random));
            }
            Decision::Enter(view) => {
                assert!(formation.is_rejoining());
                disk.member.incarnation = formation.about().incarnation;
                disk.member = disk.member.clone().of(&view);
                disk.is_member = true;
                *state = State::Serves;
            }
            decision => panic!("{decision:?}"),
        }
    }

    /// Stops a node and gives it an empty directory.
    fn lose/*>empty_dir*/(&mut self, index: usize) {
        let mut empty = Disk {
            member: Member::new(),
            is_member: false,
        };
        empty.member.incarnation = self.random.next_u64().max(1);
        let node = &mut self.nodes[index];
        node.state = State::Down;
        let lost = std::mem::replace(&mut node.disk, empty);
        if lost.is_member {
            node.old.push(lost);
        }
    }

    fn event/*>random_event*/(&mut self) {
        let first = self.some();
        let second = self.some();
        // Losing two directories at once may lose committed state, so the simulation avoids that.
        let others_are_intact = (0..self.nodes.len()).all(|index| index == first || self.is_whole(index));
        match self.random.below(100) {
            0..40 if first != second => self.ask(first, second),
            40..72 if !self.under_way.is_empty() => {
                let index = self.random.below(self.under_way.len() as u64) as usize;
                self.deliver(index);
            }
            72..75 if !self.under_way.is_empty() => drop(self.under_way.pop()),
            75..77 => self.nodes[first].state = State::Down,
            77..84 => self.start(first),
            84 if others_are_intact => self.lose(first),
            // The old directory is found again, and the present one is put aside.
            85 if others_are_intact && !self.nodes[first].old.is_empty() => {
                let old = self.nodes[first].old.remove(0);
                self.lose(first);
                self.nodes[first].disk = old;
            }
            _ => self.step(first),
        }
    }

    /// Returns whether the node has its latest directory, and no member has stored a later one.
    fn is_whole/*>is_intact*/(&self, index: usize) -> bool {
        let Disk { member, is_member } = &self.nodes[index].disk;
        let mut members = self.nodes.iter().filter(|node| node.disk.is_member);
        *is_member
            && member.incarnation == self.latest(index)
            && members.all(|second| !succeeds(second.knows(index), member.incarnation))
    }

    /// Describes each node, for the message of a failed seed.
    fn states/*>describe_nodes*/(&self) -> Vec<String> {
        let state = |node: &Node| match &node.state {
            State::Down => "down".to_owned(),
            State::Refused => "refused".to_owned(),
            State::Serves => format!("serves and knows {:x?}", node.disk.member.voters),
            State::Looks(formation) => format!("{:?}", formation.decide()),
        };
        self.nodes.iter().map(state).collect()
    }

    /// Returns the latest incarnation with which the node was a member.
    fn latest/*>latest_incarnation*/(&self, index: usize) -> u64 {
        let Node { disk, old, .. } = &self.nodes[index];
        let were_members = old.iter().chain([disk]).filter(|disk| disk.is_member);
        let incarnations = were_members.map(|disk| disk.member.incarnation);
        let latest = incarnations.reduce(|a, b| if succeeds(b, a) { b } else { a });
        latest.expect("every node was an initial member")
    }

    /// Checks that no member accepts a directory that was replaced.
    fn check(&self, seed: u64) {
        for (index, node) in self.nodes.iter().enumerate() {
            let is_latest = node.disk.member.incarnation == self.latest(index);
            for second in (0..self.nodes.len()).filter(|second| *second != index) {
                let is_replaced = || succeeds(self.latest(second), node.knows(second));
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
    fn calm_down/*>run_without_faults*/(&mut self) {
        for _ in 0..20 {
            for index in 0..self.nodes.len() {
                if matches!(self.nodes[index].state, State::Refused) {
                    self.lose(index);
                }
                self.start(index);
            }
            for _ in 0..20 {
                for (from, to) in pairs(self.nodes.len()) {
                    self.ask(from, to);
                }
                while !self.under_way.is_empty() {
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

fn about/*>introduction*/(index: usize, incarnation: u64, count: usize) -> Introduction {
    Introduction {
        incarnation,
        name: NAMES[index].into(),
        join: NAMES[..count].iter().map(|name| (*name).into()).collect(),
        node_id: None,
        cores: 1,
        versions: 2..=2,
        agreed: None,
        founded: None,
        hears: None,
        refuses: None,
        history: None,
    }
}

#[test]
fn a_directory_that_is_out_stays_out_and_all_come_back/*>a_replaced_directory_stays_refused_and_all_nodes_rejoin*/() {
    let mut replaced = 0;
    for seed in 0..600 {
        let mut run = Run::new(seed);
        for _ in 0..1500 {
            run.event();
            run.check(seed);
        }
        run.calm_down();
        run.check(seed);
        for (first, second) in pairs(run.nodes.len()) {
            assert!(
                run.is_connected(first, second),
                "seed {seed}: {first} and {second}: {:#?}",
                run.states()
            );
        }
        replaced += run.nodes.iter().map(|node| node.old.len()).sum::<usize>();
    }
    assert!(replaced > 600, "{replaced}");
}

/// An older release would receive the metadata, and exit at the first unknown record.
#[test]
fn a_member_comes_back_only_with_a_version_that_knows_the_clusters_level() {
    let mut member = Run::new(1).nodes[0].disk.member.clone();
    let later = successor(member.voters[1].incarnation, 5);
    let response = Heard {
        node: id(1),
        says: Introduction {
            agreed: Some(CLUSTER),
            versions: 2..=3,
            ..about(1, later, 2)
        },
        silent: SILENCE_MIN,
    };
    for (level, expected) in [(3, Event::Back(later)), (4, Event::Older(later))] {
        member.level = level;
        assert_eq!(news(identity(0), &member, &response), expected);
    }
}

/// Node 1 was removed, and its id was reused.
#[test]
fn what_is_said_of_an_earlier_node_with_this_id_is_no_reason_to_end/*>a_report_about_an_earlier_node_with_this_id_does_not_stop_the_node*/() {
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
    let mut member = Member::new().of(&view(70, 9));
    member.incarnation = 70;
    let is_replaced = |incarnation, replica| {
        let response = Heard {
            node: NodeId(2),
            says: Introduction {
                founded: Some(view(incarnation, replica)),
                ..about(1, 5, 2)
            },
            silent: SILENCE_MIN,
        };
        matches!(news(identity(0), &member, &response), Event::Out)
    };
    let later = successor(70, 1);
    assert!(is_replaced(later, 9));
    assert!(!is_replaced(later, 3));
}
