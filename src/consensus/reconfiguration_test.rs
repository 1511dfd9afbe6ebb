//! The metadata's part while the simulated members change: an operator wishes for others, now and then in the
//! middle of a change, the nodes hear of it late and one by one, and a replica goes once the group has said
//! that it is out.

use corelog_base::Member;

use crate::simulated_node_test::{GROUP, Node, member};
use crate::simulation_test::{Bug, Sim, run, seeds};
use crate::{In, StateLoss, TargetConfiguration};

pub(crate) struct Metadata {
    pub(crate) changes: bool,
    /// The members, as the group has last said.
    pub(crate) replicas: Vec<Member>,
    learners: Vec<Member>,
    /// What they shall be, and others that may be members until the group says otherwise.
    moving: Option<(TargetConfiguration, Vec<Member>)>,
    pub(crate) moves: u32,
    epoch: u32,
    /// Replicas that there were, for ids that are fresh.
    made: u64,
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

    fn placed(&self) -> Vec<Member> {
        let mut all = self.replicas.clone();
        all.extend(&self.learners);
        if let Some((wish, others)) = &self.moving {
            all.extend(&wish.voters);
            all.extend(&wish.learners);
            all.extend(others);
        }
        all
    }

    pub(crate) fn hosts(&self, id: u64) -> bool {
        self.placed().iter().any(|member| member.id == id)
    }

    /// Nothing is changing, and there are others that have everything.
    pub(crate) fn may_lose_a_disk(&self) -> bool {
        !self.changes || self.moving.is_none() && self.replicas.len() > 2
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.moving.is_none()
    }
}

impl Sim {
    /// A turn of the operator, the controller, and the way of the metadata to the nodes.
    pub(crate) fn operate(&mut self, faults: bool) {
        if !self.metadata.changes {
            return;
        }
        let is_whole = self
            .nodes
            .iter()
            .all(|node| node.disk.forgot == StateLoss::Nothing);
        // Now and then in the middle of a move.
        let often = if self.metadata.moving.is_some() {
            2
        } else {
            40
        };
        if faults && is_whole && self.random.chance(often) {
            self.wish();
        }
        if self.random.chance(100) {
            self.hear();
        }
        self.end_move();
    }

    fn wish(&mut self) {
        let placed = self.metadata.placed();
        let mut nodes: Vec<u64> = (1..=self.nodes.len() as u64).collect();
        let count = 1 + self.random.below(nodes.len() as u64);
        let mut voters = Vec::new();
        for _ in 0..count {
            let node = nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
            let known = placed.iter().find(|m| m.id % 100 == node);
            voters.push(known.copied().unwrap_or_else(|| self.place(node)));
        }
        let learners = match self.random.below(4) {
            0 if !nodes.is_empty() => {
                let known = placed.iter().find(|m| m.id % 100 == nodes[0]);
                vec![known.copied().unwrap_or_else(|| self.place(nodes[0]))]
            }
            _ => Vec::new(),
        };
        self.metadata.epoch += 1;
        let others = placed.into_iter();
        let others = others.filter(|m| !voters.contains(m) && !learners.contains(m));
        let others = others.collect();
        let wish = TargetConfiguration {
            voters,
            learners,
            epoch: self.metadata.epoch,
        };
        self.metadata.moving = Some((wish, others));
    }

    /// A fresh replica, with an empty disk.
    fn place(&mut self, node: u64) -> Member {
        self.metadata.made += 1;
        let id = self.metadata.made * 100 + node;
        self.nodes[node as usize - 1] = Node::new(id);
        member(id)
    }

    /// A node hears what the metadata says.
    fn hear(&mut self) {
        let at = self.random.below(self.nodes.len() as u64) as usize;
        let present = TargetConfiguration {
            voters: self.metadata.replicas.clone(),
            learners: self.metadata.learners.clone(),
            epoch: self.metadata.epoch,
        };
        let moving = self.metadata.moving.as_ref();
        let wish = moving.map_or(present, |(wish, _)| wish.clone());
        self.nodes[at].wish = Some(wish.clone());
        if self.nodes[at].up {
            self.step(at, vec![In::TargetConfiguration { group: GROUP, wish }]);
        }
    }

    /// The leader says that its members are what was wished: the others go.
    fn end_move(&mut self) {
        let Some((wish, others)) = &self.metadata.moving else {
            return;
        };
        let is_hasty = self.bug == Bug::GoEarly;
        let is_done = |node: &Node| {
            let configuration = node.configuration.as_ref();
            node.up
                && node.ready
                && configuration.is_some_and(|configuration| {
                    let has = |wished: &[Member], list: &[Member]| {
                        wished.len() == list.len() && wished.iter().all(|m| list.contains(m))
                    };
                    (configuration.is_final || is_hasty && !configuration.is_joint())
                        && configuration.epoch == wish.epoch
                        && has(&wish.voters, &configuration.voters)
                        && has(&wish.learners, &configuration.learners)
                })
        };
        if !self.nodes.iter().any(is_done) {
            return;
        }
        let gone: Vec<u64> = others.iter().map(|member| member.id).collect();
        let replicas = wish.voters.clone();
        let learners = wish.learners.clone();
        for node in &mut self.nodes {
            if gone.contains(&node.id) {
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
    let ran = seeds.clone().count();
    let mut moves = 0;
    let mut replaced = 0;
    for seed in seeds {
        let count = [1, 3, 2, 4][seed as usize % 4];
        let outcome = run(seed, count, Bug::None, true);
        let outcome = outcome.unwrap_or_else(|why| panic!("{count} replicas, seed {seed}: {why}"));
        moves += outcome.moves as usize;
        replaced += outcome.replaced;
    }
    println!("{ran} seeds: {moves} moves, {replaced} disks were lost");
    assert!(moves > ran, "{moves} moves in {ran} seeds");
    assert!(replaced > 0, "no disk was lost");
}

#[test]
fn replicas_that_go_early_are_missed() {
    let caught = (0..400).filter(|seed| run(*seed, 2, Bug::GoEarly, true).is_err());
    assert!(caught.count() > 0);
}
