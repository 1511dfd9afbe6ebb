//! A model cluster with racks and disks for the planner's tests. The test decides when moves
//! complete.

use std::collections::BTreeMap;

use corelog_base::{GroupId, NodeId, RaftMember, TopicId};

use crate::record::PartitionRegistration;
use crate::testing::{apply, cluster, id, node, spec, voter};
use crate::{
    DiskUsage, Error, MetadataImage, MetadataRecord, NodeRegistration, NodeState, ObservedState,
    ReplicaSize, TopicSpec, plan_create_topic, plan_maintenance, plan_move_completion,
    plan_node_state, plan_replication_factor,
};

/// A disk capacity that no test fills.
pub(super) const LARGE_DISK_BYTES: u64 = 1 << 40;

/// A metadata image, with the disks and partition sizes from which the nodes' reports are computed.
pub(super) struct ModelCluster {
    pub(super) image: MetadataImage,
    pub(super) observed: ObservedState,
    /// The disk capacity of each node, in bytes.
    pub(super) capacities: BTreeMap<NodeId, u64>,
    /// The size of one replica of each partition.
    pub(super) bytes: BTreeMap<GroupId, u64>,
    topic_count: u8,
}

impl ModelCluster {
    /// Creates one node with a large disk per element of `racks`, with ids from 0. An empty name
    /// means no rack.
    pub(super) fn new(racks: &[&str]) -> Self {
        let mut world = Self {
            image: cluster(0),
            observed: ObservedState::default(),
            capacities: BTreeMap::new(),
            bytes: BTreeMap::new(),
            topic_count: 0,
        };
        world.observed.expects_disk_reports = true;
        for rack in racks {
            world.add_node(rack, LARGE_DISK_BYTES);
        }

        world.run_until_idle();
        world
    }

    pub(super) fn apply(&mut self, records: &[MetadataRecord]) {
        let _ = apply(&mut self.image, records);
    }

    pub(super) fn add_node(&mut self, rack: &str, capacity_bytes: u64) -> NodeId {
        let n = i32::try_from(self.capacities.len()).unwrap();
        if n > 0 {
            let learners = self.image.learners().iter().copied();
            let id = self.image.next_replica();
            let learners = learners.chain([RaftMember { id, ..voter(n) }]);
            self.apply(&[MetadataRecord::Learners(learners.collect())]);
        }

        let rack = Some(rack.to_owned()).filter(|rack| !rack.is_empty());
        self.apply(&[MetadataRecord::Node(NodeRegistration { rack, ..node(n) })]);
        self.capacities.insert(NodeId(n), capacity_bytes);
        self.report_disks();

        NodeId(n)
    }

    /// Lets the nodes from 0 on report these machines.
    pub(super) fn set_machines(&mut self, machines: &[&str]) {
        for (node, machine) in (0..).map(NodeId).zip(machines) {
            let report = self.image.machine_report(node, Some(machine));
            let records = report.map(|report| crate::plan_policy(&self.image, &report, 0).unwrap());
            self.apply(&records.unwrap_or_default());
        }
    }

    /// Updates each node's disk report.
    pub(super) fn report_disks(&mut self) {
        for (node, capacity_bytes) in self.capacities.clone() {
            let hosted = self.partitions().filter(|p| p.has_replica_on(node));
            let sizes = hosted.map(|partition| ReplicaSize {
                group: partition.group,
                bytes: self.bytes_of(partition),
                is_complete: true,
            });
            let sizes: Vec<ReplicaSize> = sizes.collect();

            let used: u64 = sizes.iter().map(|size| size.bytes).sum();
            let usage = DiskUsage::new(capacity_bytes.saturating_sub(used), &sizes);
            self.observed.disks.insert(node, usage);
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &PartitionRegistration> {
        self.image.topics().flat_map(|topic| topic.partitions())
    }

    pub(super) fn bytes_of(&self, partition: &PartitionRegistration) -> u64 {
        self.bytes.get(&partition.group).copied().unwrap_or(0)
    }

    /// Returns the bytes that a node holds after the moves in progress.
    pub(super) fn target_bytes(&self, node: NodeId) -> u64 {
        let hosted = self.partitions();
        let hosted = hosted.filter(|p| p.target().iter().any(|m| m.node == node));
        hosted.map(|partition| self.bytes_of(partition)).sum()
    }

    pub(super) fn create(&mut self, spec: &TopicSpec) -> Result<TopicId, Error> {
        self.topic_count += 1;
        let records = plan_create_topic(&self.image, &self.observed, spec, id(self.topic_count))?;
        self.apply(&records);
        Ok(id(self.topic_count))
    }

    /// Creates a topic with `bytes` in each partition.
    pub(super) fn add_topic(
        &mut self,
        name: &str,
        partitions: i32,
        factor: i16,
        bytes: u64,
    ) -> TopicId {
        let spec = TopicSpec { replication: factor, ..spec(name, partitions) };
        let id = self.create(&spec).unwrap();

        for partition in self.image.topic(id).unwrap().partitions() {
            self.bytes.insert(partition.group, bytes);
        }
        self.report_disks();
        id
    }

    pub(super) fn set_state(&mut self, node: NodeId, state: NodeState) -> Result<(), Error> {
        let records = plan_node_state(&self.image, &self.observed, node, state)?;
        self.apply(&records);
        Ok(())
    }

    pub(super) fn set_factor(&mut self, topic: &str, factor: u16) -> Result<(), Error> {
        let records = plan_replication_factor(&self.image, &self.observed, topic, factor)?;
        self.apply(&records);
        Ok(())
    }

    /// Returns whether a majority of `nodes` can acknowledge the partition's records, once new
    /// replicas have caught up.
    pub(super) fn has_quorum(&self, partition: &PartitionRegistration, nodes: &[NodeId]) -> bool {
        let can_acknowledge = |node: &&NodeId| {
            let lags = self.observed.out_of_sync.contains(&(partition.group, **node));
            !(self.observed.unreachable.contains(node) || lags && partition.has_replica_on(**node))
        };
        2 * nodes.iter().filter(can_acknowledge).count() > nodes.len()
    }

    /// Completes the moves that can finish and that `is_due` selects. Returns whether there were
    /// any.
    pub(super) fn complete_moves(&mut self, mut is_due: impl FnMut() -> bool) -> bool {
        let mut records = Vec::new();
        for (topic, partition, moving) in self.image.moves() {
            let nodes = partition.target_nodes();
            let is_available = |node: &NodeId| {
                partition.has_replica_on(*node) || !self.observed.unreachable.contains(node)
            };
            let can_end = nodes.iter().all(is_available)
                && self.has_quorum(partition, &nodes)
                && self.has_quorum(partition, &partition.replica_nodes());

            if can_end && is_due() {
                let index = partition.index;
                let target = &moving.target;
                records.extend(plan_move_completion(
                    &self.image,
                    topic.id,
                    index,
                    target,
                    moving.epoch,
                ));
            }
        }

        self.apply(&records);
        !records.is_empty()
    }

    /// Runs the planner and completes its moves until it has nothing to do.
    #[track_caller]
    pub(super) fn run_until_idle(&mut self) {
        for _ in 0..1_000 {
            let records = plan_maintenance(&self.image, &self.observed);
            self.apply(&records);
            let has_arrived = self.complete_moves(|| true);
            self.report_disks();
            if records.is_empty() && !has_arrived {
                return;
            }
        }

        panic!("the planner never ends");
    }

    /// Returns how many pairs of these nodes share a rack.
    pub(super) fn rack_pairs(&self, nodes: &[NodeId]) -> usize {
        let rack = |node: &NodeId| self.image.node(*node).and_then(|node| node.rack.as_ref());
        let pairs = nodes.iter().enumerate().map(|(index, first)| {
            let shares_rack = |other: &&NodeId| rack(first).is_some() && rack(first) == rack(other);
            nodes[..index].iter().filter(shares_rack).count()
        });
        pairs.sum()
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        self.image.voters().iter().map(|voter| voter.node).collect()
    }
}
