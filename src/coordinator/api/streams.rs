//! What a member of a group of Kafka Streams says, and what it is told.

use std::collections::{BTreeMap, BTreeSet};

use corelog_wire::kafka::{Array, StreamsTaskIds};

use super::groups::Client;
use super::topology::{InternalTopic, Topology};

/// A part of the topology, for one partition of its input.
pub type Task = (String, i32);

/// What a member works on, or is to work on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tasks {
    /// It processes the input.
    pub active: BTreeSet<Task>,
    /// It keeps a copy of the state.
    pub standby: BTreeSet<Task>,
    /// It restores the state, to become active.
    pub warmup: BTreeSet<Task>,
}

/// Where a program answers queries of its state: host and port.
pub type Endpoint = (String, u16);

/// A heartbeat. What is None has not changed.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StreamsHeartbeat {
    pub group: String,
    pub client: Client,
    /// Made by the member.
    pub member: String,
    /// 0 joins, -1 leaves, -2 leaves as a static member that comes back.
    pub epoch: i32,
    /// Of the endpoints that the member knows.
    pub endpoints_epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub rebalance_ms: Option<i32>,
    /// Only said by a member that joins.
    pub topology: Option<Topology>,
    /// What the member has.
    pub owned: Option<Tasks>,
    /// The program that the member is a thread of.
    pub process: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<BTreeMap<String, String>>,
    /// How far the state of tasks is restored: sums over their changelogs.
    pub offsets: Option<BTreeMap<Task, i64>>,
    pub end_offsets: Option<BTreeMap<Task, i64>>,
    /// Every member of the group is to stop.
    pub shutdown: bool,
}

/// The answer to a heartbeat.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StreamsBeat {
    pub member: String,
    pub epoch: i32,
    /// None if they have not changed.
    pub tasks: Option<Tasks>,
    /// Each with a text for people.
    pub statuses: Vec<(Status, String)>,
    pub endpoints_epoch: i32,
    /// None if the member knows them.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// Topics that are to be made, with as many partitions as they need.
    pub missing: Vec<InternalTopic>,
}

/// Why a group does not work, or not with all of its members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// The member has an older topology than the group.
    StaleTopology,
    MissingSources,
    /// Topics that belong together have different numbers of partitions.
    WronglyPartitioned,
    MissingInternal,
    /// A member has asked for every member to stop.
    Shutdown,
    /// A new group waits for more members.
    Delayed,
}

/// What one member can answer queries about: partitions of topics that its tasks read.
#[derive(Clone, PartialEq, Debug)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: BTreeMap<String, Vec<i32>>,
    pub standby: BTreeMap<String, Vec<i32>>,
}

/// A group of Kafka Streams.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribedStreams {
    pub state: &'static str,
    pub epoch: i32,
    pub assignment_epoch: i32,
    /// With the partitions that there are.
    pub topology: Option<Topology>,
    /// All topics are there.
    pub ready: bool,
    pub members: Vec<DescribedStreamsMember>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct DescribedStreamsMember {
    pub id: String,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub epoch: i32,
    pub client: Client,
    pub topology_epoch: i32,
    pub process: String,
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<String, String>,
    pub offsets: BTreeMap<Task, i64>,
    pub end_offsets: BTreeMap<Task, i64>,
    pub assigned: Tasks,
    pub target: Tasks,
}

impl Tasks {
    /// Every task, whatever its role.
    pub(crate) fn each(&self) -> impl Iterator<Item = &Task> {
        let idle = self.standby.iter().chain(&self.warmup);
        self.active.iter().chain(idle)
    }

    pub(crate) fn holds(&self, task: &Task) -> bool {
        [&self.active, &self.standby, &self.warmup]
            .iter()
            .any(|tasks| tasks.contains(task))
    }

    pub(crate) fn len(&self) -> usize {
        self.active.len() + self.standby.len() + self.warmup.len()
    }
}

/// The partitions of each part.
pub(crate) fn by_part(tasks: &BTreeSet<Task>) -> BTreeMap<&str, Vec<i32>> {
    let mut parts: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (part, partition) in tasks {
        parts.entry(part).or_default().push(*partition);
    }
    parts
}

pub fn task_ids(tasks: &BTreeSet<Task>) -> Array<'_, StreamsTaskIds<'_>> {
    let parts = by_part(tasks).into_iter();
    parts
        .map(|(subtopology_id, partitions)| StreamsTaskIds {
            subtopology_id,
            partitions: partitions.into(),
        })
        .collect()
}
