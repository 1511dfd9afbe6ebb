//! Simulates the metadata's part in a reconfiguration.
//!
//! An operator sets new targets, sometimes in the middle of a change. The nodes receive a target
//! late, and one by one. A replica is deleted once the group has reported its removal.

use corelog_base::Member;

use crate::simulated_node_test::{GROUP, Node, member};
use crate::simulation_test::{Bug, Sim, run, seeds};
use crate::{In, StateLoss, TargetConfiguration};

/// The replica assignment of the simulated group, as the controller would record it.
pub(crate) struct Metadata/*>SimulatedMetadata*/ {
    /// Whether the members change in this run.
    pub(crate) changes/*>reconfigures*/: bool,
    /// The voters as of the last completed move.
    pub(crate) replicas: Vec<Member>,
    learners: Vec<Member>,
    /// The target of the move in progress, and the replicas outside it that may be members until
    /// the move ends.
    moving/*>pending_move*/: Option<(TargetConfiguration, Vec<Member>)>,
    /// The number of completed moves.
    pub(crate) moves: u32,
    /// The epoch of the latest target.
    epoch: u32,
    /// The number of replicas that moves have created, from which fresh ids are derived.
    made/*>replicas_created*/: u64,
}

impl Metadata {
    pub(crate) fn new(replicas: Vec<Member>) -> Self {
        Self {
            changes: false,
            replicas,
            learners: Vec::new(),
            moving: None,
            moves: 0,
            epoch: 0,
            made: 0,
        }
    }

    /// Returns all replicas that should be running, possibly with duplicates.
    fn placed/*>assigned_replicas*/(&self) -> Vec<Member> {
        let mut replicas = self.replicas.clone();
        replicas.extend(&self.learners);
        if let Some((target, others)) = &self.moving {
            replicas.extend(&target.voters);
            replicas.extend(&target.learners);
            replicas.extend(others);
        }
        replicas
    }

    /// Returns whether replica `id` should be running.
    pub(crate) fn hosts/*>is_assigned*/(&self, id: u64) -> bool {
        self.placed().iter().any(|member| member.id == id)
    }

    /// Returns whether the group can afford to lose a disk: no move is in progress, and enough
    /// other replicas have all entries.
    pub(crate) fn may_lose_a_disk(&self) -> bool {
        !self.changes || self.moving.is_none() && self.replicas.len() > 2
    }

    /// Returns whether no move is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.moving.is_none()
    }
}

impl Sim {
    /// Simulates one turn of the operator, the controller, and the delivery of metadata to the
    /// nodes.
    pub(crate) fn operate/*>step_metadata*/(&mut self, faults: bool) {
        if !self.metadata.changes {
            return;
        }
        let are_all_intact = self
            .nodes
            .iter()
            .all(|node| node.disk.forgot == StateLoss::Nothing);
        // A new target occasionally interrupts a move.
        let per_mille = if self.metadata.moving.is_some() {
            2
        } else {
            40
        };
        if faults && are_all_intact && self.random.chance(per_mille) {
            self.wish();
        }
        if self.random.chance(100) {
            self.hear();
        }
        self.end_move();
    }

    /// Sets a random target, and creates the replicas that it needs.
    fn wish/*>start_random_move*/(&mut self) {
        let assigned = self.metadata.placed();
        let mut nodes: Vec<u64> = (1..=self.nodes.len() as u64).collect();
        let count = 1 + self.random.below(nodes.len() as u64);
        let mut voters = Vec::new();
        for _ in 0..count {
            let node = nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
            let existing = assigned.iter().find(|m| m.id % 100 == node);
            voters.push(existing.copied().unwrap_or_else(|| self.place(node)));
        }
        let learners = match self.random.below(4) {
            0 if !nodes.is_empty() => {
                let existing = assigned.iter().find(|m| m.id % 100 == nodes[0]);
                vec![existing.copied().unwrap_or_else(|| self.place(nodes[0]))]
            }
            _ => Vec::new(),
        };
        self.metadata.epoch += 1;
        let others = assigned.into_iter();
        let others = others.filter(|m| !voters.contains(m) && !learners.contains(m));
        let others = others.collect();
        let target = TargetConfiguration {
            voters,
            learners,
            epoch: self.metadata.epoch,
        };
        self.metadata.moving = Some((target, others));
    }

    /// Creates a replica with a fresh id and an empty disk on `node`.
    fn place/*>create_replica*/(&mut self, node: u64) -> Member {
        self.metadata.made += 1;
        let id = self.metadata.made * 100 + node;
        self.nodes[node as usize - 1] = Node::new(id);
        member(id)
    }

    /// Delivers the current target to one random node.
    fn hear/*>deliver_target*/(&mut self) {
        let node_index = self.random.below(self.nodes.len() as u64) as usize;
        let current = TargetConfiguration {
            voters: self.metadata.replicas.clone(),
            learners: self.metadata.learners.clone(),
            epoch: self.metadata.epoch,
        };
        let moving = self.metadata.moving.as_ref();
        let target = moving.map_or(current, |(target, _)| target.clone());
        self.nodes[node_index].wish = Some(target.clone());
        if self.nodes[node_index].up {
            self.step(node_index, vec![In::TargetConfiguration { group: GROUP, wish: target }]);
        }
    }

    /// Completes the move and deletes the removed replicas, once a leader reports that the target
    /// is reached.
    fn end_move/*>complete_move_if_done*/(&mut self) {
        let Some((target, others)) = &self.metadata.moving else {
            return;
        };
        let removes_early = self.bug == Bug::GoEarly;
        let is_done = |node: &Node| {
            let configuration = node.configuration.as_ref();
            node.up
                && node.ready
                && configuration.is_some_and(|configuration| {
                    let is_same = |desired: &[Member], list: &[Member]| {
                        desired.len() == list.len() && desired.iter().all(|m| list.contains(m))
                    };
                    (configuration.is_final || removes_early && !configuration.is_joint())
                        && configuration.epoch == target.epoch
                        && is_same(&target.voters, &configuration.voters)
                        && is_same(&target.learners, &configuration.learners)
                })
        };
        if !self.nodes.iter().any(is_done) {
            return;
        }
        let removed: Vec<u64> = others.iter().map(|member| member.id).collect();
        let replicas = target.voters.clone();
        let learners = target.learners.clone();
        for node in &mut self.nodes {
            if removed.contains(&node.id) {
                *node = Node::new(node.id);
            }
        }
        self.metadata.moves += 1;
        self.metadata.replicas = replicas;
        self.metadata.learners = learners;
        self.metadata.moving = None;
    }
}

#[test]
fn members_change_and_nothing_is_lost() {
    let seeds = seeds(200);
    let seed_count = seeds.clone().count();
    let mut moves = 0;
    let mut replaced = 0;
    for seed in seeds {
        let count = [1, 3, 2, 4][seed as usize % 4];
        let outcome = run(seed, count, Bug::None, true);
        let outcome = outcome.unwrap_or_else(|reason| panic!("{count} replicas, seed {seed}: {reason}"));
        moves += outcome.moves as usize;
        replaced += outcome.replaced;
    }
    println!("{seed_count} seeds: {moves} moves, {replaced} disks were lost");
    assert!(moves > seed_count, "{moves} moves in {seed_count} seeds");
    assert!(replaced > 0, "no disk was lost");
}

#[test]
fn replicas_that_go_early_are_missed() {
    let caught = (0..400).filter(|seed| run(*seed, 2, Bug::GoEarly, true).is_err());
    assert!(caught.count() > 0);
}
