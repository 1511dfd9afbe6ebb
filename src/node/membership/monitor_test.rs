//! Members of a cluster lose their data directories and come back, or start from an old one.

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

/// What outlives a kill.
#[derive(Clone)]
struct Disk {
    member: Member,
    /// It has a `node.json`.
    is_member: bool,
}

enum State {
    Down,
    /// It has said that its directory is out.
    Refused,
    Looks(Box<Formation>),
    Serves,
}

struct Node {
    disk: Disk,
    /// Directories that were lost, and may be found again.
    old: Vec<Disk>,
    state: State,
}

enum Message {
    /// To a node that looks for its cluster.
    Answer(Introduction),
    /// To a member.
    Heard(Heard),
}

struct Run {
    random: Random,
    nodes: Vec<Node>,
    /// (To whom, from whom, what.)
    under_way: Vec<(usize, usize, Message)>,
}

fn id(at: usize) -> NodeId {
    NodeId(i32::try_from(at).unwrap() + 1)
}

fn identity(at: usize) -> Identity {
    Identity {
        node: id(at),
        cluster: ClusterId(CLUSTER),
    }
}

impl Node {
    fn knows(&self, at: usize) -> u64 {
        self.disk.member.voters[at].incarnation
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let count = 2 + random.below(4) as usize;
        let member = |at: usize| MemberInfo {
            node: id(at).0,
            name: NAMES[at].into(),
            incarnation: random.next_u64().max(1),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let founded = ClusterView {
            cluster: CLUSTER,
            members: (0..count).map(member).collect(),
            next_replica: 0,
        };
        let node = |member: &MemberInfo| {
            let mut mine = Member::new().of(&founded);
            mine.incarnation = member.incarnation;
            Node {
                disk: Disk {
                    member: mine,
                    is_member: true,
                },
                old: Vec::new(),
                state: State::Serves,
            }
        };
        Self {
            nodes: founded.members.iter().map(node).collect(),
            random,
            under_way: Vec::new(),
        }
    }

    fn some(&mut self) -> usize {
        self.random.below(self.nodes.len() as u64) as usize
    }

    /// Two members are connected whenever both let the other one in.
    fn is_connected(&self, one: usize, other: usize) -> bool {
        let a = &self.nodes[one];
        let b = &self.nodes[other];
        matches!((&a.state, &b.state), (State::Serves, State::Serves))
            && a.knows(other) == b.disk.member.incarnation
            && b.knows(one) == a.disk.member.incarnation
    }

    fn answer(&self, at: usize) -> Option<Introduction> {
        let hears =
            (0..self.nodes.len()).filter(|other| *other != at && self.is_connected(at, *other));
        let member = &self.nodes[at].disk.member;
        match &self.nodes[at].state {
            State::Down | State::Refused => None,
            State::Looks(formation) => Some(formation.about().clone()),
            State::Serves => Some(Introduction {
                founded: Some(member.founded(CLUSTER)),
                hears: Some(hears.map(|other| id(other).0).collect()),
                ..about(at, member.incarnation, self.nodes.len())
            }),
        }
    }

    fn ask(&mut self, from: usize, to: usize) {
        let Some(says) = self.answer(to) else {
            return;
        };
        let message = match self.nodes[from].state {
            State::Looks(_) => Message::Answer(says),
            State::Serves if !self.is_connected(from, to) => Message::Heard(Heard {
                node: id(to),
                says,
                silent: SILENCE_MIN * u32::from(self.random.below(2) == 0),
            }),
            _ => return,
        };
        self.under_way.push((from, to, message));
    }

    fn deliver(&mut self, at: usize) {
        let (to, from, message) = self.under_way.swap_remove(at);
        let is_connected = self.is_connected(to, from);
        let node = &mut self.nodes[to];
        match (&mut node.state, message) {
            (State::Looks(formation), Message::Answer(says)) => {
                formation.hear(NAMES[from], Ok(says))
            }
            (State::Serves, Message::Heard(heard)) => {
                match news(identity(to), &node.disk.member, &heard) {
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

    fn start(&mut self, at: usize) {
        let count = self.nodes.len();
        let node = &mut self.nodes[at];
        if matches!(node.state, State::Down | State::Refused) {
            let me = about(at, node.disk.member.incarnation, count);
            node.state = if node.disk.is_member {
                State::Serves
            } else {
                State::Looks(Box::new(Formation::new(me, None)))
            };
        }
    }

    fn step(&mut self, at: usize) {
        let random = self.random.next_u64();
        let Node { disk, state, .. } = &mut self.nodes[at];
        let State::Looks(formation) = state else {
            return;
        };
        match formation.decide() {
            Decision::Wait(_) => {}
            Decision::Rejoin { cluster, lost } => {
                formation.rejoin(cluster, successor(lost, random));
            }
            Decision::Enter(founded) => {
                assert!(formation.is_rejoining());
                disk.member.incarnation = formation.about().incarnation;
                disk.member = disk.member.clone().of(&founded);
                disk.is_member = true;
                *state = State::Serves;
            }
            decision => panic!("{decision:?}"),
        }
    }

    /// Somebody empties a directory.
    fn lose(&mut self, at: usize) {
        let mut empty = Disk {
            member: Member::new(),
            is_member: false,
        };
        empty.member.incarnation = self.random.next_u64().max(1);
        let node = &mut self.nodes[at];
        node.state = State::Down;
        let lost = std::mem::replace(&mut node.disk, empty);
        if lost.is_member {
            node.old.push(lost);
        }
    }

    fn event(&mut self) {
        let one = self.some();
        let other = self.some();
        // Whoever loses two directories at a time may have lost what was agreed on.
        let others_are_whole = (0..self.nodes.len()).all(|at| at == one || self.is_whole(at));
        match self.random.below(100) {
            0..40 if one != other => self.ask(one, other),
            40..72 if !self.under_way.is_empty() => {
                let at = self.random.below(self.under_way.len() as u64) as usize;
                self.deliver(at);
            }
            72..75 if !self.under_way.is_empty() => drop(self.under_way.pop()),
            75..77 => self.nodes[one].state = State::Down,
            77..84 => self.start(one),
            84 if others_are_whole => self.lose(one),
            // The old directory is found again, and the present one is put aside.
            85 if others_are_whole && !self.nodes[one].old.is_empty() => {
                let old = self.nodes[one].old.remove(0);
                self.lose(one);
                self.nodes[one].disk = old;
            }
            _ => self.step(one),
        }
    }

    /// It has its latest directory, and nobody has heard of a later one.
    fn is_whole(&self, at: usize) -> bool {
        let Disk { member, is_member } = &self.nodes[at].disk;
        let mut members = self.nodes.iter().filter(|node| node.disk.is_member);
        *is_member
            && member.incarnation == self.latest(at)
            && members.all(|other| !succeeds(other.knows(at), member.incarnation))
    }

    /// For whoever reads why a seed fails.
    fn states(&self) -> Vec<String> {
        let state = |node: &Node| match &node.state {
            State::Down => "down".to_owned(),
            State::Refused => "refused".to_owned(),
            State::Serves => format!("serves and knows {:x?}", node.disk.member.voters),
            State::Looks(formation) => format!("{:?}", formation.decide()),
        };
        self.nodes.iter().map(state).collect()
    }

    /// The latest directory with which a node was a member.
    fn latest(&self, at: usize) -> u64 {
        let Node { disk, old, .. } = &self.nodes[at];
        let were_members = old.iter().chain([disk]).filter(|disk| disk.is_member);
        let all = were_members.map(|disk| disk.member.incarnation);
        let latest = all.reduce(|a, b| if succeeds(b, a) { b } else { a });
        latest.expect("it was one of the founders")
    }

    /// No member lets in a directory whose place was taken.
    fn check(&self, seed: u64) {
        for (at, node) in self.nodes.iter().enumerate() {
            let is_latest = node.disk.member.incarnation == self.latest(at);
            for other in (0..self.nodes.len()).filter(|other| *other != at) {
                let is_out = || succeeds(self.latest(other), node.knows(other));
                assert!(
                    !node.disk.is_member || !is_latest || !is_out(),
                    "seed {seed}: {} knows an old directory of {}",
                    NAMES[at],
                    NAMES[other]
                );
            }
        }
    }

    /// Everybody is started, everything arrives, and a directory that is refused is emptied.
    fn calm_down(&mut self) {
        for _ in 0..20 {
            for at in 0..self.nodes.len() {
                if matches!(self.nodes[at].state, State::Refused) {
                    self.lose(at);
                }
                self.start(at);
            }
            for _ in 0..20 {
                for (from, to) in pairs(self.nodes.len()) {
                    self.ask(from, to);
                }
                while !self.under_way.is_empty() {
                    self.deliver(0);
                }
                (0..self.nodes.len()).for_each(|at| self.step(at));
            }
        }
    }
}

fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    let all = (0..count).flat_map(move |one| (0..count).map(move |other| (one, other)));
    all.filter(|(one, other)| one != other)
}

fn about(at: usize, incarnation: u64, count: usize) -> Introduction {
    Introduction {
        incarnation,
        name: NAMES[at].into(),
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
fn a_directory_that_is_out_stays_out_and_all_come_back() {
    let mut replaced = 0;
    for seed in 0..600 {
        let mut run = Run::new(seed);
        for _ in 0..1500 {
            run.event();
            run.check(seed);
        }
        run.calm_down();
        run.check(seed);
        for (one, other) in pairs(run.nodes.len()) {
            assert!(
                run.is_connected(one, other),
                "seed {seed}: {one} and {other}: {:#?}",
                run.states()
            );
        }
        replaced += run.nodes.iter().map(|node| node.old.len()).sum::<usize>();
    }
    assert!(replaced > 600, "{replaced}");
}

/// It would get the metadata, and end at the first record that it can't read.
#[test]
fn a_member_comes_back_only_with_a_version_that_knows_the_clusters_level() {
    let mut member = Run::new(1).nodes[0].disk.member.clone();
    let later = successor(member.voters[1].incarnation, 5);
    let heard = Heard {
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
        assert_eq!(news(identity(0), &member, &heard), expected);
    }
}

/// Node 1 was removed, and its id was given again.
#[test]
fn what_is_said_of_an_earlier_node_with_this_id_is_no_reason_to_end() {
    let founded = |incarnation, replica| ClusterView {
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
    let mut member = Member::new().of(&founded(70, 9));
    member.incarnation = 70;
    let hear = |incarnation, replica| {
        let heard = Heard {
            node: NodeId(2),
            says: Introduction {
                founded: Some(founded(incarnation, replica)),
                ..about(1, 5, 2)
            },
            silent: SILENCE_MIN,
        };
        matches!(news(identity(0), &member, &heard), Event::Out)
    };
    let later = successor(70, 1);
    assert!(hear(later, 9));
    assert!(!hear(later, 3));
}
