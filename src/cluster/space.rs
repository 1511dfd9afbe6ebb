//! How full each node's disk is once the moves under way have ended.
//!
//! A disk's *usage* is the bytes of its replicas divided by its capacity. So disks of different sizes can be compared.

use std::collections::BTreeMap;

use corelog_base::{CollectTree, GroupId, NodeId};

use crate::record::{NodeState, Partition};
use crate::{Image, Observed};

/// No replica goes to a disk whose usage would then be higher. The rest is for what producers write meanwhile.
const USAGE_FULL: f64 = 0.90;
/// A disk with a higher usage gives replicas away.
const USAGE_SHORT: f64 = 0.80;
/// Balancing fills no disk beyond this. The gap to [`USAGE_SHORT`] keeps a growing replica from moving on at once.
const USAGE_SPARE: f64 = 0.75;
/// A move is given up if its target's usage would end above this, because the partitions have grown since.
const USAGE_HOPELESS: f64 = 0.95;
/// A disk whose usage is further above the cluster's mean gives replicas away.
const ABOVE_MEAN_MAX: f64 = 0.05;

/// How full a disk is, the best first. A disk that nobody has measured counts as `Even`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fill {
    Even,
    /// It has more than its share of the cluster's bytes.
    Heavy,
    /// It is short of free space.
    Short,
    /// It takes no more replicas.
    Full,
}

/// The disks that were measured.
pub(crate) struct Space<'a> {
    observed: &'a Observed,
    disks: BTreeMap<NodeId, Disk>,
    /// Of all disks that take replicas, together.
    usage_mean: f64,
    /// What a new or empty partition is expected to grow to.
    replica_bytes_mean: u64,
}

#[derive(Clone, Copy, Default)]
struct Disk {
    capacity_bytes: u64,
    /// Of the replicas that stay or come.
    target_bytes: u64,
    /// The same with the replicas that leave. Their bytes are not free before their moves end, and some never do.
    peak_bytes: u64,
}

impl Disk {
    /// A disk without capacity is full, also with no bytes.
    fn usage(self, bytes: u64) -> f64 {
        (bytes as f64 + 1.0) / (self.capacity_bytes as f64 + 1.0)
    }
}

impl<'a> Space<'a> {
    /// Counts every partition, so the result is right even if moves have ended since the nodes' reports.
    pub(crate) fn exact(image: &Image, observed: &'a Observed) -> Self {
        let mut space = Self::empty(observed);
        if !space.disks.is_empty() {
            for partition in image.topics().flat_map(|topic| topic.partitions()) {
                space.add(partition);
            }
        }
        space.with_means(image)
    }

    /// Adds only the moves under way to the reports, so the cost doesn't grow with the number of partitions. That is
    /// enough for new partitions, which are empty.
    pub(crate) fn reported(image: &Image, observed: &'a Observed) -> Self {
        let mut space = Self::empty(observed);
        for (disk, usage) in space.disks.values_mut().zip(observed.disks.values()) {
            disk.target_bytes = usage.complete_bytes();
            disk.peak_bytes = usage.complete_bytes();
        }
        for (_, partition, _) in image.moves() {
            let before = Partition {
                moving: None,
                ..partition.clone()
            };
            space.replace(&before, partition);
        }
        space.with_means(image)
    }

    fn empty(observed: &'a Observed) -> Self {
        let disks = observed.disks.iter().map(|(node, usage)| {
            let disk = Disk {
                capacity_bytes: usage.capacity_bytes(),
                ..Disk::default()
            };
            (*node, disk)
        });
        Self {
            observed,
            disks: disks.collect_tree(),
            usage_mean: 0.0,
            replica_bytes_mean: 0,
        }
    }

    fn with_means(mut self, image: &Image) -> Self {
        let mut all = Disk::default();
        let mut replicas = 0;
        for node in image.nodes() {
            let stays = node.state == NodeState::Active && !self.observed.lost.contains(&node.id);
            if let Some(disk) = self.disks.get(&node.id).filter(|_| stays) {
                all.capacity_bytes = all.capacity_bytes.saturating_add(disk.capacity_bytes);
                all.target_bytes = all.target_bytes.saturating_add(disk.target_bytes);
                replicas += u64::from(image.load().of(node.id).replicas);
            }
        }
        self.usage_mean = all.usage(all.target_bytes);
        self.replica_bytes_mean = all.target_bytes / replicas.max(1);
        self
    }

    /// A partition has got another target.
    pub(crate) fn replace(&mut self, before: &Partition, after: &Partition) {
        self.count(before, u64::saturating_sub);
        self.add(after);
    }

    fn add(&mut self, partition: &Partition) {
        self.count(partition, u64::saturating_add);
    }

    fn count(&mut self, partition: &Partition, by: fn(u64, u64) -> u64) {
        for member in partition.members() {
            let bytes = self.replica_bytes(partition.group, member.node);
            let Some(disk) = self.disks.get_mut(&member.node) else {
                continue;
            };
            disk.peak_bytes = by(disk.peak_bytes, bytes);
            if partition.target().contains(member) {
                disk.target_bytes = by(disk.target_bytes, bytes);
            }
        }
    }

    /// What a node's replica of a group takes once it is complete.
    pub(crate) fn replica_bytes(&self, group: GroupId, node: NodeId) -> u64 {
        let disks = &self.observed.disks;
        let own = disks.get(&node).and_then(|disk| disk.replica(group));
        if let Some(own) = own.filter(|own| own.is_complete) {
            return own.bytes;
        }
        let all = disks.values().filter_map(|disk| disk.replica(group));
        all.map(|replica| replica.bytes).max().unwrap_or(0)
    }

    /// How full a node is with so many more bytes.
    pub(crate) fn fill(&self, node: NodeId, more_bytes: u64) -> Fill {
        let Some(disk) = self.disks.get(&node) else {
            return Fill::Even;
        };
        if disk.usage(disk.peak_bytes.saturating_add(more_bytes)) > USAGE_FULL {
            Fill::Full
        } else {
            self.level(self.usage(node, more_bytes))
        }
    }

    /// How full a node is once the replicas that are leaving it have left: at most `Short`.
    pub(crate) fn fill_after_moves(&self, node: NodeId) -> Fill {
        self.level(self.usage(node, 0))
    }

    fn level(&self, usage: f64) -> Fill {
        match usage {
            _ if usage > USAGE_SHORT => Fill::Short,
            _ if usage > self.usage_mean + ABOVE_MEAN_MAX => Fill::Heavy,
            _ => Fill::Even,
        }
    }

    /// How full a node that has so many replicas is for one more that is still empty. Empty replicas grow. So a disk
    /// that couldn't hold as many replicas of the mean size counts as `Heavy`, and a small disk gets few.
    pub(crate) fn fill_for_empty(&self, node: NodeId, replicas: u32) -> Fill {
        let expected_bytes = self
            .replica_bytes_mean
            .saturating_mul(u64::from(replicas) + 1);
        let disk = self.disks.get(&node);
        if disk.is_some_and(|disk| disk.usage(expected_bytes) > USAGE_SHORT) {
            self.fill(node, 0).max(Fill::Heavy)
        } else {
            self.fill(node, 0)
        }
    }

    /// After the moves under way, and with so many more bytes. 0 for a disk that nobody has measured.
    pub(crate) fn usage(&self, node: NodeId, more_bytes: u64) -> f64 {
        let disk = self.disks.get(&node);
        disk.map_or(0.0, |disk| {
            disk.usage(disk.target_bytes.saturating_add(more_bytes))
        })
    }

    /// The usage of a node that has given so many bytes away.
    pub(crate) fn usage_without(&self, node: NodeId, less_bytes: u64) -> f64 {
        let disk = self.disks.get(&node);
        disk.map_or(0.0, |disk| {
            disk.usage(disk.target_bytes.saturating_sub(less_bytes))
        })
    }

    /// The bytes of a node's replicas after the moves under way.
    pub(crate) fn target_bytes(&self, node: NodeId) -> u64 {
        self.disks.get(&node).map_or(0, |disk| disk.target_bytes)
    }

    /// Whether balancing may put so many bytes on a node.
    pub(crate) fn has_spare(&self, node: NodeId, more_bytes: u64) -> bool {
        self.fill(node, more_bytes) != Fill::Full && self.usage(node, more_bytes) <= USAGE_SPARE
    }

    /// The same, and the node stays so far from `Heavy` that the replica doesn't come back when it has grown a little.
    pub(crate) fn stays_even(&self, node: NodeId, more_bytes: u64) -> bool {
        let usage_max = self.usage_mean + ABOVE_MEAN_MAX / 2.0;
        self.has_spare(node, more_bytes) && self.usage(node, more_bytes) <= usage_max
    }

    /// Whether the moves to a node would all but fill its disk.
    pub(crate) fn overflows(&self, node: NodeId) -> bool {
        self.usage(node, 0) > USAGE_HOPELESS
    }
}
