//! Projects how full each node's disk will be after the moves in progress.
//!
//! A disk's *usage* is the size of its replicas divided by its capacity, so that disks of different
//! sizes can be compared.

use std::collections::BTreeMap;

use corelog_base::{CollectTree, GroupId, NodeId};

use crate::record::{NodeState, Partition};
use crate::{Image, Observed};

/// The usage beyond which no replica is placed on a disk. The rest is left for what producers write
/// meanwhile.
const USAGE_FULL: f64 = 0.90;
/// The usage above which replicas are moved off a disk.
const USAGE_SHORT/*>USAGE_LOW_ON_SPACE*/: f64 = 0.80;
/// The usage up to which balancing fills a disk. The gap to [`USAGE_SHORT`] keeps a growing replica
/// from being moved again at once.
const USAGE_SPARE/*>BALANCING_USAGE_MAX*/: f64 = 0.75;
/// The projected usage of a target disk above which a move is abandoned. Partitions may have grown
/// since the move was planned.
const USAGE_HOPELESS/*>USAGE_ABORT_MOVE*/: f64 = 0.95;
/// The margin by which a disk's usage may exceed the cluster's mean before replicas are moved off
/// it.
const ABOVE_MEAN_MAX/*>USAGE_ABOVE_MEAN_MAX*/: f64 = 0.05;

/// A classification of how full a disk is, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fill/*>DiskFill*/ {
    /// The usage is near or below the cluster's mean, or the disk has not been reported.
    Even/*>Balanced*/,
    /// The disk holds more than its share of the cluster's bytes.
    Heavy/*>AboveMean*/,
    /// The disk is so short of free space that replicas should move off it.
    Short/*>LowOnSpace*/,
    /// The disk can take no more replicas.
    Full,
}

/// The projected usage of all reported disks after the moves in progress.
pub(crate) struct Space/*>DiskProjection*/<'a> {
    observed: &'a Observed,
    disks: BTreeMap<NodeId, Disk>,
    /// The combined usage of the disks of all active nodes that are not lost.
    usage_mean: f64,
    /// The mean size of a replica, to which a new or empty one is expected to grow.
    replica_bytes_mean: u64,
}

/// The capacity and the projected contents of one node's disk.
#[derive(Clone, Copy, Default)]
struct Disk/*>ProjectedDisk*/ {
    capacity_bytes: u64,
    /// The size of the replicas that stay on the disk or are moving to it.
    target_bytes: u64,
    /// `target_bytes` plus the replicas that are moving away. Their space is not free until their
    /// moves complete, and some moves never do.
    peak_bytes: u64,
}

impl Disk {
    /// Returns `bytes` as a fraction of the capacity. A disk without capacity counts as full, even
    /// with 0 bytes.
    fn usage(self, bytes: u64) -> f64 {
        (bytes as f64 + 1.0) / (self.capacity_bytes as f64 + 1.0)
    }
}

impl<'a> Space<'a> {
    /// Builds the projection by counting every partition. The result is correct even if moves have
    /// completed since the nodes reported.
    pub(crate) fn exact/*>from_all_partitions*/(image: &Image, observed: &'a Observed) -> Self {
        let mut space = Self::empty(observed);
        if !space.disks.is_empty() {
            for partition in image.topics().flat_map(|topic| topic.partitions()) {
                space.add(partition);
            }
        }
        space.with_means(image)
    }

    /// Builds the projection from the reported totals plus the moves in progress, so that the cost
    /// doesn't grow with the number of partitions. This is accurate enough for placing new
    /// partitions, which are empty.
    pub(crate) fn reported/*>from_reports*/(image: &Image, observed: &'a Observed) -> Self {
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

    /// Creates a projection with the reported capacities and no replicas.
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

    /// Computes the mean usage and the mean replica size over the active nodes that are not lost.
    fn with_means(mut self, image: &Image) -> Self {
        let mut total = Disk::default();
        let mut replicas = 0;
        for node in image.nodes() {
            let stays = node.state == NodeState::Active && !self.observed.lost.contains(&node.id);
            if let Some(disk) = self.disks.get(&node.id).filter(|_| stays) {
                total.capacity_bytes = total.capacity_bytes.saturating_add(disk.capacity_bytes);
                total.target_bytes = total.target_bytes.saturating_add(disk.target_bytes);
                replicas += u64::from(image.load().of(node.id).replicas);
            }
        }
        self.usage_mean = total.usage(total.target_bytes);
        self.replica_bytes_mean = total.target_bytes / replicas.max(1);
        self
    }

    /// Updates the projection after a partition's target has changed.
    pub(crate) fn replace(&mut self, before: &Partition, after: &Partition) {
        self.count(before, u64::saturating_sub);
        self.add(after);
    }

    /// Adds the sizes of a partition's replicas to their disks.
    fn add(&mut self, partition: &Partition) {
        self.count(partition, u64::saturating_add);
    }

    /// Adds or subtracts the sizes of a partition's replicas on their disks, according to `adjust`.
    fn count/*>adjust_partition*/(&mut self, partition: &Partition, adjust: fn(u64, u64) -> u64) {
        for member in partition.members() {
            let bytes = self.replica_bytes(partition.group, member.node);
            let Some(disk) = self.disks.get_mut(&member.node) else {
                continue;
            };
            disk.peak_bytes = adjust(disk.peak_bytes, bytes);
            if partition.target().contains(member) {
                disk.target_bytes = adjust(disk.target_bytes, bytes);
            }
        }
    }

    /// Returns the expected size of the replica of `group` on `node` once it is complete: its
    /// reported size, or else that of the largest replica.
    pub(crate) fn replica_bytes(&self, group: GroupId, node: NodeId) -> u64 {
        let disks = &self.observed.disks;
        let reported = disks.get(&node).and_then(|disk| disk.replica(group));
        if let Some(reported) = reported.filter(|reported| reported.is_complete) {
            return reported.bytes;
        }
        let replicas = disks.values().filter_map(|disk| disk.replica(group));
        replicas.map(|replica| replica.bytes).max().unwrap_or(0)
    }

    /// Classifies how full a node's disk would be with `more_bytes` added. Replicas that are moving
    /// away still count towards [`Fill::Full`].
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

    /// Classifies how full a node's disk will be after the moves in progress. The result is never
    /// [`Fill::Full`].
    pub(crate) fn fill_after_moves(&self, node: NodeId) -> Fill {
        self.level(self.usage(node, 0))
    }

    /// Classifies a usage. The result is never [`Fill::Full`].
    fn level/*>classify*/(&self, usage: f64) -> Fill {
        match usage {
            _ if usage > USAGE_SHORT => Fill::Short,
            _ if usage > self.usage_mean + ABOVE_MEAN_MAX => Fill::Heavy,
            _ => Fill::Even,
        }
    }

    /// Classifies a node's disk for one more replica that is still empty, given that the node has
    /// `replicas` already.
    ///
    /// Empty replicas grow. So a disk that couldn't hold that many replicas of the mean size counts
    /// as at least [`Fill::Heavy`], and a small disk gets few of them.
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

    /// Returns the used fraction of a node's disk after the moves in progress, with `more_bytes`
    /// added. Returns 0 for a disk that has not been reported.
    pub(crate) fn usage(&self, node: NodeId, more_bytes: u64) -> f64 {
        let disk = self.disks.get(&node);
        disk.map_or(0.0, |disk| {
            disk.usage(disk.target_bytes.saturating_add(more_bytes))
        })
    }

    /// Returns the used fraction of a node's disk after the moves in progress, with `less_bytes`
    /// removed.
    pub(crate) fn usage_without(&self, node: NodeId, less_bytes: u64) -> f64 {
        let disk = self.disks.get(&node);
        disk.map_or(0.0, |disk| {
            disk.usage(disk.target_bytes.saturating_sub(less_bytes))
        })
    }

    /// Returns the size of a node's replicas after the moves in progress.
    pub(crate) fn target_bytes(&self, node: NodeId) -> u64 {
        self.disks.get(&node).map_or(0, |disk| disk.target_bytes)
    }

    /// Returns whether balancing may add `more_bytes` to a node.
    pub(crate) fn has_spare/*>has_spare_capacity*/(&self, node: NodeId, more_bytes: u64) -> bool {
        self.fill(node, more_bytes) != Fill::Full && self.usage(node, more_bytes) <= USAGE_SPARE
    }

    /// Returns whether balancing may add `more_bytes` to a node while it stays well below
    /// [`Fill::Heavy`]. The margin keeps the replica from moving back when it has grown a little.
    pub(crate) fn stays_even/*>stays_balanced*/(&self, node: NodeId, more_bytes: u64) -> bool {
        let usage_max = self.usage_mean + ABOVE_MEAN_MAX / 2.0;
        self.has_spare(node, more_bytes) && self.usage(node, more_bytes) <= usage_max
    }

    /// Returns whether the moves to a node would almost fill its disk.
    pub(crate) fn overflows(&self, node: NodeId) -> bool {
        self.usage(node, 0) > USAGE_HOPELESS
    }
}
