use corelog_base::{Random, next_incarnation};

use super::*;

/// The state of a node that survives a kill.
#[derive(Clone, Default)]
struct DurableState {
    incarnation: u64,
    agreed: Option<ClusterView>,
    formed: Option<ClusterView>,
}

struct SimulatedNode {
    name: String,
    node_id: Option<i32>,
    disk: DurableState,
    /// The state machine. `None` while the node is down, and once it belongs to a cluster.
    running: Option<ClusterFormation>,
    refused: Option<String>,
}

fn introduction(name: &str, join: &[&str], incarnation: u64) -> Introduction {
    Introduction {
        incarnation,
        name: name.into(),
        join: join.iter().map(|name| (*name).to_owned()).collect(),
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

impl SimulatedNode {
    fn start(&mut self, join: &[&str]) {
        if self.disk.formed.is_none() {
            let mut local = introduction(&self.name, join, self.disk.incarnation);
            local.node_id = self.node_id;
            self.running = Some(ClusterFormation::new(local, self.disk.agreed.clone()));
        }
    }

    /// Returns the node's response to a query, or `None` while it is down.
    fn respond(&self, join: &[&str]) -> Option<Introduction> {
        if let Some(view) = &self.disk.formed {
            return Some(Introduction {
                // A member that is too old lets nobody join or rejoin, which leaves only forming.
                versions: 1..=1,
                membership: Some(view.clone()),
                ..introduction(&self.name, join, self.disk.incarnation)
            });
        }
        self.running.as_ref().map(|running| running.introduction().clone())
    }

    fn step(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };

        match running.decide() {
            FormationDecision::Wait(_) => {}
            FormationDecision::Agree(view) => {
                self.disk.agreed = Some(view.clone());
                running.agree(view);
            }
            FormationDecision::BecomeMember(view) => {
                self.disk.formed = Some(view);
                self.running = None;
            }
            FormationDecision::Rejoin { .. } | FormationDecision::RequestAdmission { .. } => {
                unreachable!("these nodes admit no others")
            }
            FormationDecision::Refuse(reason) => {
                self.refused = Some(reason);
                self.running = None;
            }
        }
    }
}

/// Nodes that form a cluster while they are killed and their responses are lost, delayed and
/// repeated.
struct Simulation {
    random: Random,
    join: Vec<&'static str>,
    nodes: Vec<SimulatedNode>,
    /// The undelivered responses, as (requester, responder, response).
    in_flight: Vec<(usize, usize, Introduction)>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let names = ["a:1", "b:1", "c:1", "d:1", "e:1"];
        let count = 3 + random.below(3) as usize;
        let join = names[..count].to_vec();
        let has_node_ids = random.below(2) == 0;

        let node = |(i, name): (usize, &&str)| SimulatedNode {
            name: (*name).to_owned(),
            node_id: (has_node_ids && i % 2 == 0).then_some(10 - i as i32),
            disk: DurableState { incarnation: random.next_u64() | 1, ..DurableState::default() },
            running: None,
            refused: None,
        };
        let nodes = join.iter().enumerate().map(node).collect();
        Self { random, join, nodes, in_flight: Vec::new() }
    }

    fn random_node(&mut self) -> usize {
        self.random.below(self.nodes.len() as u64) as usize
    }

    fn query(&mut self, from: usize, to: usize) {
        if let Some(response) = self.nodes[to].respond(&self.join) {
            self.in_flight.push((from, to, response));
        }
    }

    fn deliver(&mut self, index: usize, is_repeated: bool) {
        let (from, to, response) = if is_repeated {
            self.in_flight[index].clone()
        } else {
            self.in_flight.swap_remove(index)
        };
        if let Some(running) = &mut self.nodes[from].running {
            running.handle_response(self.join[to], Ok(response));
        }
    }

    /// Applies one random event. With `may_empty_dirs`, it may empty a data directory.
    fn random_event(&mut self, may_empty_dirs: bool) {
        let node = self.random_node();
        let other = self.random_node();

        match self.random.below(if may_empty_dirs { 101 } else { 100 }) {
            0..40 if node != other => self.query(node, other),
            40..75 if !self.in_flight.is_empty() => {
                let index = self.random.below(self.in_flight.len() as u64) as usize;
                let is_repeated = self.random.below(4) == 0;
                self.deliver(index, is_repeated);
            }
            75..80 if !self.in_flight.is_empty() => {
                self.in_flight.pop();
            }
            80..83 => self.nodes[node].running = None,
            83..90 if self.nodes[node].running.is_none() => {
                let join = self.join.clone();
                self.nodes[node].start(&join);
            }
            90..92 if node != other => {
                let silence = Err("silent".to_owned());
                if let Some(running) = &mut self.nodes[node].running {
                    running.handle_response(self.join[other], silence);
                }
            }
            100 => {
                self.nodes[node].running = None;
                self.nodes[node].disk = DurableState {
                    incarnation: self.random.next_u64() | 1,
                    ..DurableState::default()
                };
            }
            _ => self.nodes[node].step(),
        }
    }

    /// Returns the ids of the clusters that have formed.
    fn clusters(&self) -> BTreeSet<[u8; 16]> {
        let view = self.nodes.iter().filter_map(|node| node.disk.formed.as_ref());
        view.map(|view| view.cluster).collect()
    }

    /// Starts all nodes, and delivers all responses for a few rounds.
    fn run_without_faults(&mut self) {
        self.in_flight.clear();
        let join = self.join.clone();
        for node in &mut self.nodes {
            if node.running.is_none() {
                node.start(&join);
            }
        }

        for _ in 0..4 {
            for from in 0..self.nodes.len() {
                for to in (0..self.nodes.len()).filter(|to| *to != from) {
                    self.query(from, to);
                }
            }
            while !self.in_flight.is_empty() {
                self.deliver(0, false);
            }
            self.nodes.iter_mut().for_each(SimulatedNode::step);
        }
    }
}

#[test]
fn there_is_one_cluster_in_the_end_and_never_two() {
    for seed in 0..800 {
        let mut run = Simulation::new(seed);
        for _ in 0..run.random.below(600) {
            run.random_event(false);
            assert!(run.clusters().len() <= 1, "seed {seed}");
        }

        run.run_without_faults();
        assert_eq!(run.clusters().len(), 1, "seed {seed}");

        let views: Option<Vec<&ClusterView>> =
            run.nodes.iter().map(|node| node.disk.formed.as_ref()).collect();
        let views = views.unwrap_or_else(|| panic!("seed {seed}: a node was left out"));
        assert!(views.iter().all(|view| *view == views[0]), "seed {seed}");
        for node in &run.nodes {
            let id = views[0].node_of(node.disk.incarnation).map(|id| id.0);
            assert!(id.is_some() && node.node_id.is_none_or(|wanted| Some(wanted) == id));
        }
    }
}

#[test]
fn there_are_never_two_although_directories_are_emptied() {
    let mut formed_count = 0;
    for seed in 0..800 {
        let mut run = Simulation::new(seed);
        for _ in 0..800 {
            run.random_event(true);
            assert!(run.clusters().len() <= 1, "seed {seed}");
        }
        formed_count += run.clusters().len();
    }
    assert!(formed_count > 30, "{formed_count}");
}

const JOIN: &[&str] = &["a:1", "b:1", "c:1"];

/// Returns the decision of `a:1` after these responses.
fn decide(responses: &[Introduction]) -> FormationDecision {
    let mut formation = ClusterFormation::new(introduction("a:1", JOIN, 1), None);
    for (name, response) in JOIN[1..].iter().zip(responses) {
        formation.handle_response(name, Ok(response.clone()));
    }
    formation.decide()
}

#[track_caller]
fn assert_waits(responses: &[Introduction], fragments: &[&str]) {
    let decision = decide(responses);
    let FormationDecision::Wait(reason) = &decision else {
        panic!("{decision:?}");
    };
    assert!(fragments.iter().all(|fragment| reason.contains(fragment)), "{reason}");
}

#[test]
fn no_cluster_forms_before_all_nodes_respond_and_agree() {
    let b = introduction("b:1", JOIN, 2);
    let c = introduction("c:1", JOIN, 3);
    assert_waits(&[], &["waits for b:1 (not contacted yet) and c:1"]);
    assert_waits(std::slice::from_ref(&b), &["waits for c:1 (not contacted yet)"]);

    let FormationDecision::Agree(view) = decide(&[b.clone(), c.clone()]) else {
        panic!("all are there");
    };
    let ids: Vec<(i32, &str)> = view.members.iter().map(|m| (m.node, &*m.name)).collect();
    assert_eq!(ids, [(1, "a:1"), (2, "b:1"), (3, "c:1")]);

    let mut formation = ClusterFormation::new(introduction("a:1", JOIN, 1), None);
    formation.handle_response("b:1", Ok(b.clone()));
    formation.handle_response("c:1", Ok(c.clone()));
    formation.agree(view.clone());
    assert!(matches!(formation.decide(), FormationDecision::Wait(_)));

    for mut other in [b, c] {
        other.agreed_cluster = Some(view.cluster);
        formation.handle_response(&other.name.clone(), Ok(other));
    }
    assert_eq!(formation.decide(), FormationDecision::BecomeMember(view.clone()));

    // An agreement stays valid while its node is down.
    formation.handle_response("b:1", Err("silent".into()));
    assert_eq!(formation.decide(), FormationDecision::BecomeMember(view));
}

#[test]
fn each_conflict_is_reported() {
    let b = introduction("b:1", JOIN, 2);
    let c = introduction("c:1", JOIN, 3);
    let with = |change: fn(&mut Introduction)| {
        let mut c = c.clone();
        change(&mut c);
        [b.clone(), c]
    };

    assert_waits(
        &with(|c| c.join = vec!["c:1".into(), "a:1".into()]),
        &["c:1 was started with --join a:1,c:1", "--join a:1,b:1,c:1"],
    );
    assert_waits(&with(|c| c.name = "b:1".into()), &["c:1 is the address of", "b:1"]);
    assert_waits(&with(|c| c.incarnation = 1), &["c:1 has the same data directory"]);
    assert_waits(&with(|c| c.versions = 2..=3), &["c:1 runs a version"]);
    assert_waits(&with(|c| c.agreed_cluster = Some([9; 16])), &["empty their data directories"]);

    let mut same = with(|c| c.node_id = Some(2));
    same[0].node_id = Some(2);
    assert_waits(&same, &["b:1 and c:1 both have --node-id 2"]);
}

/// Returns the response of `b:1` as a member of a cluster with these names and incarnations.
fn member_response(names: &[(&str, u64)]) -> Introduction {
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
        membership: Some(ClusterView {
            cluster: [5; 16],
            members: (1..).zip(names).map(member).collect(),
            next_replica: 0,
        }),
        ..introduction("b:1", JOIN, 2)
    }
}

#[test]
fn a_node_joins_a_cluster_that_is_there() {
    let b = member_response(&[("b:1", 2)]);
    let admission_reason = |b: &Introduction| {
        let FormationDecision::RequestAdmission { member, reason } =
            decide(std::slice::from_ref(b))
        else {
            panic!("a new node must request admission");
        };
        assert_eq!(member, "b:1");
        reason
    };

    assert_eq!(admission_reason(&b), "waits for b:1 to admit this node");

    let refusing = Introduction { join_refusal: Some("it has no majority".into()), ..b.clone() };
    let reason = admission_reason(&refusing);
    assert!(reason.ends_with("yet: it has no majority"), "{reason}");

    let older = Introduction { versions: 1..=1, ..b.clone() };
    assert_waits(&[older], &["b:1 runs a version", "too old to admit this node"]);

    // The node was admitted.
    let decision = decide(&[member_response(&[("a:1", 1), ("b:1", 2)])]);
    assert!(matches!(decision, FormationDecision::BecomeMember(_)), "{decision:?}");

    // Its data directory was emptied before it had registered, so no member relies on the old one.
    let mut emptied = member_response(&[("a:1", 9), ("b:1", 2)]);
    for known in &mut emptied.membership.as_mut().unwrap().members {
        known.is_new = known.name == "a:1";
    }
    admission_reason(&emptied);

    // It was removed while it was rejoining, and then admitted as a new node.
    let mut formation = ClusterFormation::new(introduction("a:1", JOIN, 1), None);
    formation.rejoin([5; 16], 9);
    formation.handle_response("b:1", Ok(emptied));
    let decision = formation.decide();
    assert!(matches!(decision, FormationDecision::BecomeMember(_)), "{decision:?}");

    // It has already agreed to form another cluster.
    let agreed = b.membership.clone().map(|view| ClusterView { cluster: [6; 16], ..view });
    let mut formation = ClusterFormation::new(introduction("a:1", JOIN, 1), agreed);
    formation.handle_response("b:1", Ok(b));
    let decision = formation.decide();
    assert!(
        matches!(&decision, FormationDecision::Refuse(reason) if reason.contains("empty it to start over")),
        "{decision:?}"
    );
}

#[test]
fn an_older_member_lets_nobody_come_back() {
    let member = member_response(&[("a:1", 9), ("b:1", 2)]);
    let decision = decide(&[Introduction { versions: 1..=1, ..member }]);
    let FormationDecision::Refuse(reason) = &decision else {
        panic!("{decision:?}");
    };
    assert!(reason.contains("has registered a:1 with another data directory"), "{reason}");
}

/// `a:1` can't rejoin, because a member is down. Then an operator removes its old membership.
#[test]
fn a_node_that_has_lost_its_data_may_join_as_a_new_one() {
    let mut b = member_response(&[("a:1", 7), ("b:1", 2), ("c:1", 3)]);
    b.connected_nodes = Some(vec![2]);

    let FormationDecision::RequestAdmission { member, reason } = decide(std::slice::from_ref(&b))
    else {
        panic!("the node must request admission");
    };
    assert!(member == "b:1" && reason.contains("`corelog cluster remove 1`"));

    b.join_refusal = Some("it is known".into());
    let decision = decide(std::slice::from_ref(&b));
    let has_refusal = matches!(&decision, FormationDecision::RequestAdmission { reason, .. } if reason.ends_with("it is known"));
    assert!(has_refusal, "{decision:?}");

    let members = &mut b.membership.as_mut().unwrap().members;
    members.push(MemberInfo {
        node: 4,
        incarnation: 1,
        replica: 9,
        is_new: true,
        ..members[0].clone()
    });
    let decision = decide(std::slice::from_ref(&b));
    assert!(matches!(decision, FormationDecision::BecomeMember(_)), "{decision:?}");

    // The node loses that directory too. Members may rely on the first one until it has left the
    // cluster.
    let members = &mut b.membership.as_mut().unwrap().members;
    members[3].is_new = false;
    members[3].incarnation = 8;
    let mut responses = [b.clone(), b];
    (responses[1].name, responses[1].incarnation) = ("c:1".into(), 3);
    let decision = decide(&responses);
    let waits = matches!(&decision, FormationDecision::RequestAdmission { reason, .. } if reason.contains("has not left"));
    assert!(waits, "{decision:?}");

    for response in &mut responses {
        response.membership.as_mut().unwrap().members.remove(0);
    }
    let decision = decide(&responses);
    assert!(
        matches!(decision, FormationDecision::Rejoin { lost_incarnation: 8, .. }),
        "{decision:?}"
    );
}

/// A member goes down while the node is rejoining, and then the node's old membership is given up.
#[test]
fn a_rejoining_node_explains_how_to_join_as_a_new_one() {
    let mut b = member_response(&[("a:1", 7), ("b:1", 2), ("c:1", 3)]);
    b.connected_nodes = Some(vec![2]);
    let mut formation = ClusterFormation::new(introduction("a:1", JOIN, 1), None);
    formation.rejoin([5; 16], next_incarnation(7, 1));
    formation.handle_response("b:1", Ok(b));
    formation.handle_response("c:1", Err("not started".into()));

    let decision = formation.decide();
    let FormationDecision::Wait(reason) = &decision else {
        panic!("{decision:?}");
    };
    assert!(reason.contains("waits for c:1 (not started)"), "{reason}");
    assert!(reason.ends_with("start this node again"), "{reason}");
}
