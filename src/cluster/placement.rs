//! Where new partitions go: on which nodes, and on which core of a node.
//!
//! A group's core follows from its id, so a new partition gets an id that falls on the core that has
//! least to do. Ids that are passed over are never used.

use corelog_base::{GroupId, NodeId};

use crate::fit::Fit;
use crate::load::{Tasks, core_at};
use crate::record::Partition;
use crate::space::{Fill, Space};
use crate::{Error, Image, Kind, Observed};

/// Where one partition goes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Placed {
    pub(crate) group: GroupId,
    /// The preferred leader first.
    pub(crate) nodes: Vec<NodeId>,
}

/// Places the new partitions of one topic, each with those before it in mind.
pub(crate) struct Placer<'a> {
    image: &'a Image,
    observed: &'a Observed,
    space: Space<'a>,
    hosts: Vec<Host>,
    /// The lowest group id that was never given out.
    next: u64,
}

/// A node.
struct Host {
    node: NodeId,
    /// It is active and can be reached.
    may_lead: bool,
    /// For one more replica.
    fill: Fill,
    tasks: Vec<Tasks>,
    /// How many partitions of this topic each core leads.
    own: Vec<u32>,
}

/// How many group ids are tried for the core that leads. With the same number of cores on all nodes
/// one is enough, for each of them gives the same cores.
const IDS_TRIED: u64 = 8;

impl<'a> Placer<'a> {
    /// `present` are the partitions that the topic has already.
    pub(crate) fn new(image: &'a Image, observed: &'a Observed, present: &[Partition]) -> Self {
        let mut load = image.load().clone();
        let space = Space::reported(image, observed);
        // They are as large as the first node until they say otherwise.
        for node in image.unregistered() {
            let cores = image.nodes().next().map_or(1, |first| first.cores);
            load.set(node, cores, image.topics().flat_map(|t| t.partitions()));
        }
        let host = |node: NodeId| {
            let fill = space.fill_for_empty(node, load.of(node).replicas);
            let tasks = load.cores(node).to_vec();
            let mut own = vec![0; tasks.len()];
            let led = |p: &&Partition| p.target().first().is_some_and(|r| r.node == node);
            for partition in present.iter().filter(led) {
                own[core_at(partition.group.0, tasks.len())] += 1;
            }
            Host {
                node,
                may_lead: !image.is_drained(node) && observed.is_reachable(node),
                fill,
                tasks,
                own,
            }
        };
        let nodes = image
            .nodes()
            .map(|node| node.id)
            .chain(image.unregistered());
        Self {
            image,
            observed,
            hosts: nodes.map(host).collect(),
            space,
            next: image.next_group().0,
        }
    }

    /// Chooses nodes and cores for as many partitions as bring the topic to `total`.
    ///
    /// Nodes are chosen by their [`Fit`]. So a node that is draining, full or unreachable gets replicas only where there
    /// are too few others, and a node that is leaving or cordoned gets none.
    ///
    /// Among equals, a core leads no more of these partitions than its share, rounded up, and nor does a node. So a topic
    /// is spread even while some node has hardly any other partitions.
    ///
    /// # Errors
    /// `InvalidReplicationFactor`: there are fewer nodes than replicas, or none that could lead.
    pub(crate) fn spread(
        mut self,
        total: u32,
        new: u32,
        replication: usize,
    ) -> Result<Vec<Placed>, Error> {
        let is_open = |node: &NodeId| !self.image.is_cordoned(*node);
        let (staying, cordoned): (Vec<NodeId>, Vec<NodeId>) = self.image.hosts().partition(is_open);
        self.hosts.retain(|host| staying.contains(&host.node));
        let have = staying.len();
        if replication > have {
            let mut why =
                format!("{replication} replicas need as many brokers, and there are {have}");
            if let Some(node) = cordoned.first() {
                why += &format!(": broker {node} is cordoned (cordoned.log.dirs)");
            }
            return Err(Error::new(Kind::InvalidReplicationFactor, why));
        }
        if !self.hosts.iter().any(|host| host.may_lead) {
            let why = "no broker takes partitions: all are draining, leaving, or can't be reached";
            return Err(Error::new(Kind::InvalidReplicationFactor, why));
        }
        let mut sizes = self.hosts.iter().map(|host| host.tasks.len());
        let first = sizes.next();
        let tried = if sizes.all(|size| Some(size) == first) {
            1
        } else {
            IDS_TRIED
        };
        let mut placed = Vec::new();
        for _ in 0..new {
            let (leader, group) = self.choose_leader(&self.leaders(replication), total);
            let step = self.hosts[leader].tasks.len() as u64;
            let ids = (0..tried).map(|i| group + i * step);
            let (_, group, all) = ids
                .map(|group| {
                    let all = self.complete(vec![leader], group, replication);
                    let replicas = |at: &usize| u64::from(self.hosts[*at].at(group).replicas);
                    (all.iter().map(replicas).sum::<u64>(), group, all)
                })
                .min()
                .expect("one id at least");
            placed.push(self.take(group, &all));
        }
        Ok(placed)
    }

    /// Gives a partition whose nodes somebody else chose to their least loaded cores.
    ///
    /// # Panics
    /// If a node is not registered.
    pub(crate) fn assign(&mut self, nodes: &[NodeId]) -> Placed {
        let host = |node: &NodeId| self.hosts.iter().position(|host| host.node == *node);
        let all: Option<Vec<usize>> = nodes.iter().map(host).collect();
        let all = all.expect("assignments are checked");
        let (_, distance) = self.hosts[all[0]]
            .quietest(self.next, u32::MAX)
            .expect("no bound");
        self.take(self.next + distance, &all)
    }

    fn fit(&self, at: usize, beside: &[NodeId]) -> Fit {
        let Host { node, fill, .. } = self.hosts[at];
        Fit::new(self.image, self.observed, (node, fill), beside)
    }

    fn nodes(&self, all: &[usize]) -> Vec<NodeId> {
        all.iter().map(|at| self.hosts[*at].node).collect()
    }

    /// The hosts that may lead the next partition. Leaders are the lowest goal, so these are the hosts that belong to
    /// some best choice of nodes: each fits as well as a node of one such choice, in that node's place.
    fn leaders(&self, replication: usize) -> Vec<usize> {
        let able = (0..self.hosts.len()).filter(|at| self.hosts[*at].may_lead);
        let able: Vec<usize> = able.collect();
        if able.iter().all(|at| self.hosts[*at].fill == Fill::Even) {
            return able;
        }
        let best = self.complete(Vec::new(), self.next, replication);
        let fits_as_well = |other: &usize| {
            best.contains(other)
                || best.iter().any(|at| {
                    let mut rest = self.nodes(&best);
                    rest.retain(|node| *node != self.hosts[*at].node);
                    self.fit(*other, &rest) <= self.fit(*at, &rest)
                })
        };
        let fitting: Vec<usize> = able.iter().copied().filter(fits_as_well).collect();
        if fitting.is_empty() { able } else { fitting }
    }

    /// Which of these hosts leads next in a topic of `total` partitions, and the lowest group id on its core.
    fn choose_leader(&self, leaders: &[usize], total: u32) -> (usize, u64) {
        let cores: usize = leaders.iter().map(|at| self.hosts[*at].tasks.len()).sum();
        let share = |of: usize| (total as usize * of).div_ceil(cores);
        let core_share = u32::try_from(share(1)).unwrap_or(u32::MAX);
        let ranked = leaders.iter().filter_map(|at| {
            let host = &self.hosts[*at];
            let is_free = (host.own.iter().sum::<u32>() as usize) < share(host.tasks.len());
            let (tasks, distance) = host.quietest(self.next, core_share).filter(|_| is_free)?;
            let leads: u64 = host.tasks.iter().map(|core| u64::from(core.leads)).sum();
            // By core, in thousandths.
            let leads = leads * 1000 / host.tasks.len() as u64;
            Some((tasks.leads, leads, tasks.replicas, distance, *at))
        });
        // The shares, rounded up, have room for all.
        let (.., distance, leader) = ranked.min().expect("some core has not had its share");
        (leader, self.next + distance)
    }

    /// Adds the hosts that fit best, and of equals those whose core has the fewest replicas.
    fn complete(&self, mut all: Vec<usize>, group: u64, replication: usize) -> Vec<usize> {
        while all.len() < replication {
            let beside = self.nodes(&all);
            let rank = |at: &usize| {
                let host = &self.hosts[*at];
                // The hash spreads the followers of one node's partitions over all others.
                let hash = mix(group, host.node);
                (self.fit(*at, &beside), host.at(group).replicas, hash, *at)
            };
            let others = (0..self.hosts.len()).filter(|at| !all.contains(at));
            all.push(others.min_by_key(rank).expect("as many nodes as replicas"));
        }
        all
    }

    fn take(&mut self, group: u64, all: &[usize]) -> Placed {
        for (place, at) in all.iter().enumerate() {
            let host = &mut self.hosts[*at];
            let core = core_at(group, host.tasks.len());
            host.tasks[core].replicas += 1;
            if place == 0 {
                host.tasks[core].leads += 1;
                host.own[core] += 1;
            }
            let replicas = host.tasks.iter().map(|core| core.replicas).sum();
            host.fill = self.space.fill_for_empty(host.node, replicas);
        }
        self.next = group + 1;
        Placed {
            group: GroupId(group),
            nodes: self.nodes(all),
        }
    }
}

impl Host {
    fn at(&self, group: u64) -> Tasks {
        self.tasks[core_at(group, self.tasks.len())]
    }

    /// The core with least to lead, of those that lead fewer than `own_max` of this topic's partitions, and
    /// how far its next group id is from `next`.
    fn quietest(&self, next: u64, own_max: u32) -> Option<(Tasks, u64)> {
        let first = core_at(next, self.tasks.len());
        let ahead = |core: usize| (core + self.tasks.len() - first) % self.tasks.len();
        let cores = self.tasks.iter().zip(&self.own).enumerate();
        cores
            .filter(|(_, (_, own))| **own < own_max)
            .map(|(core, (tasks, _))| (tasks.leads, tasks.replicas, ahead(core), tasks))
            .min_by_key(|(leads, replicas, ahead, _)| (*leads, *replicas, *ahead))
            .map(|(_, _, ahead, tasks)| (*tasks, ahead as u64))
    }
}

/// Any number that follows from both.
pub(crate) fn mix(group: u64, node: NodeId) -> u64 {
    let mut hash = group ^ u64::from(node.0.unsigned_abs()).rotate_left(32);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
