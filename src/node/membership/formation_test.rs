use corelog_base::{Random, successor};

use super::*;

/// What outlives a kill.
#[derive(Clone, Default)]
struct Disk {
    incarnation: u64,
    agreed: Option<ClusterView>,
    founded: Option<ClusterView>,
}

struct Node {
    name: String,
    node_id: Option<i32>,
    disk: Disk,
    /// None while it is down, or once it belongs to a cluster.
    running: Option<Formation>,
    refused: Option<String>,
}

fn about(name: &str, join: &[&str], incarnation: u64) -> Introduction {
    Introduction {
        incarnation,
        name: name.into(),
        join: join.iter().map(|name| (*name).to_owned()).collect(),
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

impl Node {
    fn start(&mut self, join: &[&str]) {
        if self.disk.founded.is_none() {
            let mut me = about(&self.name, join, self.disk.incarnation);
            me.node_id = self.node_id;
            self.running = Some(Formation::new(me, self.disk.agreed.clone()));
        }
    }

    /// None while it is down.
    fn answer(&self, join: &[&str]) -> Option<Introduction> {
        if let Some(founded) = &self.disk.founded {
            return Some(Introduction {
                founded: Some(founded.clone()),
                ..about(&self.name, join, self.disk.incarnation)
            });
        }
        self.running.as_ref().map(|running| running.about().clone())
    }

    fn step(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };
        match running.decide() {
            Decision::Wait(_) => {}
            Decision::Agree(founded) => {
                self.disk.agreed = Some(founded.clone());
                running.agree(founded);
            }
            Decision::Enter(founded) => {
                self.disk.founded = Some(founded);
                self.running = None;
            }
            Decision::Rejoin { .. } | Decision::Call { .. } => {
                unreachable!("these nodes let nobody else in")
            }
            Decision::Refuse(why) => {
                self.refused = Some(why);
                self.running = None;
            }
        }
    }
}

/// Nodes whose answers are lost, late and repeated, and that are killed. If `emptied`, somebody also
/// empties data directories.
struct Run {
    random: Random,
    join: Vec<&'static str>,
    nodes: Vec<Node>,
    /// (Who asked, who answered, the answer.)
    under_way: Vec<(usize, usize, Introduction)>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let all = ["a:1", "b:1", "c:1", "d:1", "e:1"];
        let count = 3 + random.below(3) as usize;
        let join = all[..count].to_vec();
        let ids = random.below(2) == 0;
        let node = |(i, name): (usize, &&str)| Node {
            name: (*name).to_owned(),
            node_id: (ids && i % 2 == 0).then_some(10 - i as i32),
            disk: Disk {
                incarnation: random.next_u64() | 1,
                ..Disk::default()
            },
            running: None,
            refused: None,
        };
        let nodes = join.iter().enumerate().map(node).collect();
        Self {
            random,
            join,
            nodes,
            under_way: Vec::new(),
        }
    }

    fn some(&mut self) -> usize {
        self.random.below(self.nodes.len() as u64) as usize
    }

    fn ask(&mut self, from: usize, to: usize) {
        if let Some(answer) = self.nodes[to].answer(&self.join) {
            self.under_way.push((from, to, answer));
        }
    }

    fn deliver(&mut self, at: usize, again: bool) {
        let (from, to, answer) = if again {
            self.under_way[at].clone()
        } else {
            self.under_way.swap_remove(at)
        };
        if let Some(running) = &mut self.nodes[from].running {
            running.hear(self.join[to], Ok(answer));
        }
    }

    fn event(&mut self, emptied: bool) {
        let one = self.some();
        let other = self.some();
        match self.random.below(if emptied { 101 } else { 100 }) {
            0..40 if one != other => self.ask(one, other),
            40..75 if !self.under_way.is_empty() => {
                let at = self.random.below(self.under_way.len() as u64) as usize;
                let again = self.random.below(4) == 0;
                self.deliver(at, again);
            }
            75..80 if !self.under_way.is_empty() => {
                self.under_way.pop();
            }
            80..83 => self.nodes[one].running = None,
            83..90 if self.nodes[one].running.is_none() => {
                let join = self.join.clone();
                self.nodes[one].start(&join);
            }
            90..92 if one != other => {
                let silence = Err("silent".to_owned());
                if let Some(running) = &mut self.nodes[one].running {
                    running.hear(self.join[other], silence);
                }
            }
            100 => {
                self.nodes[one].running = None;
                self.nodes[one].disk = Disk {
                    incarnation: self.random.next_u64() | 1,
                    ..Disk::default()
                };
            }
            _ => self.nodes[one].step(),
        }
    }

    /// The clusters that there are.
    fn clusters(&self) -> BTreeSet<[u8; 16]> {
        let founded = self
            .nodes
            .iter()
            .filter_map(|node| node.disk.founded.as_ref());
        founded.map(|founded| founded.cluster).collect()
    }

    /// Everybody is up, and everything arrives.
    fn calm_down(&mut self) {
        self.under_way.clear();
        let join = self.join.clone();
        for node in &mut self.nodes {
            if node.running.is_none() {
                node.start(&join);
            }
        }
        for _ in 0..4 {
            for from in 0..self.nodes.len() {
                for to in (0..self.nodes.len()).filter(|to| *to != from) {
                    self.ask(from, to);
                }
            }
            while !self.under_way.is_empty() {
                self.deliver(0, false);
            }
            self.nodes.iter_mut().for_each(Node::step);
        }
    }
}

#[test]
fn there_is_one_cluster_in_the_end_and_never_two() {
    for seed in 0..800 {
        let mut run = Run::new(seed);
        for _ in 0..run.random.below(600) {
            run.event(false);
            assert!(run.clusters().len() <= 1, "seed {seed}");
        }
        run.calm_down();
        assert_eq!(run.clusters().len(), 1, "seed {seed}");
        let founded = run.nodes.iter().map(|node| node.disk.founded.as_ref());
        let founded: Option<Vec<&ClusterView>> = founded.collect();
        let founded = founded.unwrap_or_else(|| panic!("seed {seed}: a node was left out"));
        assert!(founded.iter().all(|one| *one == founded[0]), "seed {seed}");
        for node in &run.nodes {
            let id = founded[0].node_of(node.disk.incarnation).map(|id| id.0);
            assert!(id.is_some() && node.node_id.is_none_or(|wanted| Some(wanted) == id));
        }
    }
}

#[test]
fn there_are_never_two_although_directories_are_emptied() {
    let mut founded = 0;
    for seed in 0..800 {
        let mut run = Run::new(seed);
        for _ in 0..800 {
            run.event(true);
            assert!(run.clusters().len() <= 1, "seed {seed}");
        }
        founded += run.clusters().len();
    }
    assert!(founded > 30, "{founded}");
}

const JOIN: &[&str] = &["a:1", "b:1", "c:1"];

/// What `a:1` does once it has heard these.
fn decide(answers: &[Introduction]) -> Decision {
    let mut formation = Formation::new(about("a:1", JOIN, 1), None);
    for (name, answer) in JOIN[1..].iter().zip(answers) {
        formation.hear(name, Ok(answer.clone()));
    }
    formation.decide()
}

#[track_caller]
fn waits(answers: &[Introduction], says: &[&str]) {
    let decision = decide(answers);
    let Decision::Wait(why) = &decision else {
        panic!("{decision:?}");
    };
    assert!(says.iter().all(|words| why.contains(words)), "{why}");
}

#[test]
fn nobody_founds_before_all_are_there_and_agree() {
    let b = about("b:1", JOIN, 2);
    let c = about("c:1", JOIN, 3);
    waits(&[], &["waits for b:1 (not asked yet) and c:1"]);
    waits(std::slice::from_ref(&b), &["waits for c:1 (not asked yet)"]);
    let Decision::Agree(founded) = decide(&[b.clone(), c.clone()]) else {
        panic!("all are there");
    };
    let ids: Vec<(i32, &str)> = founded.members.iter().map(|m| (m.node, &*m.name)).collect();
    assert_eq!(ids, [(1, "a:1"), (2, "b:1"), (3, "c:1")]);
    let mut formation = Formation::new(about("a:1", JOIN, 1), None);
    formation.hear("b:1", Ok(b.clone()));
    formation.hear("c:1", Ok(c.clone()));
    formation.agree(founded.clone());
    assert!(matches!(formation.decide(), Decision::Wait(_)));
    for mut other in [b, c] {
        other.agreed = Some(founded.cluster);
        formation.hear(&other.name.clone(), Ok(other));
    }
    assert_eq!(formation.decide(), Decision::Enter(founded.clone()));
    // What others have agreed to stays true while they are down.
    formation.hear("b:1", Err("silent".into()));
    assert_eq!(formation.decide(), Decision::Enter(founded));
}

#[test]
fn what_does_not_fit_is_told() {
    let b = about("b:1", JOIN, 2);
    let c = about("c:1", JOIN, 3);
    let with = |change: fn(&mut Introduction)| {
        let mut c = c.clone();
        change(&mut c);
        [b.clone(), c]
    };
    waits(
        &with(|c| c.join = vec!["c:1".into(), "a:1".into()]),
        &["c:1 was started with --join a:1,c:1", "--join a:1,b:1,c:1"],
    );
    waits(&with(|c| c.name = "b:1".into()), &["c:1 leads to", "b:1"]);
    waits(
        &with(|c| c.incarnation = 1),
        &["c:1 has the same data directory"],
    );
    waits(&with(|c| c.versions = 3..=4), &["c:1 runs a version"]);
    waits(
        &with(|c| c.agreed = Some([9; 16])),
        &["empty their data directories"],
    );
    let mut same = with(|c| c.node_id = Some(2));
    same[0].node_id = Some(2);
    waits(&same, &["b:1 and c:1 both have --node-id 2"]);
}

/// What `b:1` says, as a member of a cluster with these.
fn member(names: &[(&str, u64)]) -> Introduction {
    let member = |(node, (name, incarnation)): (i32, &(&str, u64))| MemberInfo {
        node,
        name: (*name).into(),
        incarnation: *incarnation,
        replica: 0,
        is_learner: false,
        is_new: false,
    };
    Introduction {
        versions: 2..=3,
        founded: Some(ClusterView {
            cluster: [5; 16],
            members: (1..).zip(names).map(member).collect(),
            next_replica: 0,
        }),
        ..about("b:1", JOIN, 2)
    }
}

#[test]
fn a_node_joins_a_cluster_that_is_there() {
    let b = member(&[("b:1", 2)]);
    let calls = |b: &Introduction| {
        let Decision::Call { member, why } = decide(std::slice::from_ref(b)) else {
            panic!("it is none of the members");
        };
        assert_eq!(member, "b:1");
        why
    };
    assert_eq!(calls(&b), "waits for b:1 to let this node in");
    let refuses = Introduction {
        refuses: Some("it has no majority".into()),
        ..b.clone()
    };
    let why = calls(&refuses);
    assert!(why.ends_with("yet: it has no majority"), "{why}");
    let older = Introduction {
        versions: 2..=2,
        ..b.clone()
    };
    waits(&[older], &["b:1 runs a version", "lets no nodes into"]);
    // It was let in.
    let decision = decide(&[member(&[("a:1", 1), ("b:1", 2)])]);
    assert!(matches!(decision, Decision::Enter(_)), "{decision:?}");
    // Its data directory was emptied before it had taken part: nobody counts on the old one.
    let mut anew = member(&[("a:1", 9), ("b:1", 2)]);
    for known in &mut anew.founded.as_mut().unwrap().members {
        known.is_new = known.name == "a:1";
    }
    calls(&anew);
    // It was coming back when it was removed, and then it was let in.
    let mut formation = Formation::new(about("a:1", JOIN, 1), None);
    formation.rejoin([5; 16], 9);
    formation.hear("b:1", Ok(anew));
    let decision = formation.decide();
    assert!(matches!(decision, Decision::Enter(_)), "{decision:?}");
    // It has given its word to others.
    let agreed = b.founded.clone().map(|founded| ClusterView {
        cluster: [6; 16],
        ..founded
    });
    let mut formation = Formation::new(about("a:1", JOIN, 1), agreed);
    formation.hear("b:1", Ok(b));
    let decision = formation.decide();
    assert!(
        matches!(&decision, Decision::Refuse(why) if why.contains("empty it to start over")),
        "{decision:?}"
    );
}

#[test]
fn an_older_member_lets_nobody_come_back() {
    let decision = decide(&[member(&[("a:1", 9), ("b:1", 2)])]);
    let Decision::Refuse(why) = &decision else {
        panic!("{decision:?}");
    };
    assert!(
        why.contains("knows a:1 with another data directory"),
        "{why}"
    );
}

/// Not all members are there, so `a:1` can't take its place again. Then somebody gives up that place.
#[test]
fn a_node_that_has_lost_its_data_may_join_as_a_new_one() {
    let mut b = member(&[("a:1", 7), ("b:1", 2), ("c:1", 3)]);
    b.hears = Some(vec![2]);
    let Decision::Call { member, why } = decide(std::slice::from_ref(&b)) else {
        panic!("it asks whether it may join");
    };
    assert!(member == "b:1" && why.contains("`corelog cluster remove 1`"));
    b.refuses = Some("it is known".into());
    let decision = decide(std::slice::from_ref(&b));
    let is_told = matches!(&decision, Decision::Call { why, .. } if why.ends_with("it is known"));
    assert!(is_told, "{decision:?}");
    let members = &mut b.founded.as_mut().unwrap().members;
    members.push(MemberInfo {
        node: 4,
        incarnation: 1,
        replica: 9,
        is_new: true,
        ..members[0].clone()
    });
    let decision = decide(std::slice::from_ref(&b));
    assert!(matches!(decision, Decision::Enter(_)), "{decision:?}");
    // It loses that directory, too. Somebody may still count on the first one, until that has left.
    let members = &mut b.founded.as_mut().unwrap().members;
    members[3].is_new = false;
    members[3].incarnation = 8;
    let mut all = [b.clone(), b];
    (all[1].name, all[1].incarnation) = ("c:1".into(), 3);
    let decision = decide(&all);
    let waits = matches!(&decision, Decision::Call { why, .. } if why.contains("has not left"));
    assert!(waits, "{decision:?}");
    for one in &mut all {
        one.founded.as_mut().unwrap().members.remove(0);
    }
    let decision = decide(&all);
    assert!(
        matches!(decision, Decision::Rejoin { lost: 8, .. }),
        "{decision:?}"
    );
}

/// It was about to take its place again when a member went away, and then that place is given up.
#[test]
fn a_node_that_is_coming_back_says_how_it_becomes_a_new_one() {
    let mut b = member(&[("a:1", 7), ("b:1", 2), ("c:1", 3)]);
    b.hears = Some(vec![2]);
    let mut formation = Formation::new(about("a:1", JOIN, 1), None);
    formation.rejoin([5; 16], successor(7, 1));
    formation.hear("b:1", Ok(b));
    formation.hear("c:1", Err("not started".into()));
    let decision = formation.decide();
    let Decision::Wait(why) = &decision else {
        panic!("{decision:?}");
    };
    assert!(why.contains("waits for c:1 (not started)"), "{why}");
    assert!(why.ends_with("start this node again"), "{why}");
}
