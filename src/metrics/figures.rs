//! What one node has measured in one interval of about a second.
//!
//! A count is that of the interval, not a total since the start. All else is the state at the interval's end.

use crate::{BackgroundFigures, Disk, Group, Hint, Latencies, Mirror, SlowProduce};

/// So many topics, groups and clients are named. The rest of each is summed up in one row.
pub const NAMED_MAX: usize = 1_000;
/// So many of the busiest partitions are named.
pub const HOT_PARTITIONS_MAX: usize = 20;
/// The name of the row that sums up the rest. No topic can have it.
pub const REST: &str = "(other)";

/// See the module.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Figures {
    pub node: i32,
    /// The end of the interval, in milliseconds since 1970.
    pub at_ms: i64,
    /// The length of the interval.
    pub seconds: f64,
    pub cluster: ClusterFigures,
    /// The other nodes, by id.
    pub peers: Vec<PeerFigures>,
    pub cores: Vec<CoreFigures>,
    /// The APIs that were used in the interval.
    pub requests: Vec<RequestFigures>,
    /// Of those that were timed, and committed in the interval.
    pub slowest_produce: Option<SlowProduce>,
    pub disk: Disk,
    /// Of the journals of all cores.
    pub flushes: Latencies,
    /// For how long the oldest flush has run that has not ended yet.
    pub flush_running_seconds: f64,
    pub background: Vec<BackgroundFigures>,
    /// The largest first, and [`REST`] last.
    pub topics: Vec<TopicFigures>,
    /// The busiest first. Only partitions that this node leads, and that had traffic.
    pub hot_partitions: Vec<PartitionFigures>,
    /// The groups that this node coordinates: the largest lag first, and [`REST`] last.
    pub groups: Vec<Group>,
    /// The topics and groups that [`REST`] sums up. They have no series, but the status has them.
    pub other_topics: Vec<TopicFigures>,
    pub other_groups: Vec<Group>,
    /// The costliest of the last minutes first, and [`REST`] last.
    pub clients: Vec<ClientFigures>,
    /// Of the partitions that this node leads, by topic, the worst first.
    pub mirrors: Vec<Mirror>,
    /// Filled in by [`crate::Monitor`].
    pub hints: Vec<Hint>,
}

/// The whole cluster, as this node sees it. No other node is asked, so it is current without a quorum too.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterFigures {
    /// With this one.
    pub nodes: u32,
    /// None while there is none that this node reaches.
    pub controller: Option<i32>,
    /// This node reaches a majority of the controller quorum.
    pub has_quorum: bool,
    /// All nodes read reports above 256 KiB. They do from feature level 6 on.
    pub reads_long_reports: bool,
    pub partitions: u32,
    /// Of those, led by this node.
    pub led: u32,
    pub degraded: Degraded,
    /// Leaderships that this node has won in the interval, by reason: `start`, `transfer`, `leader_lost`, `timeout`.
    pub elections: Vec<Count>,
    /// Partitions whose replicas are changing, by reason: `requested`, `drain`, `replicas`, `balance`.
    pub moving: Vec<Count>,
}

/// Counts of partitions. A partition may count in several.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Degraded {
    pub offline: u32,
    pub under_replicated: u32,
    pub below_min_isr: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Count {
    pub name: String,
    pub count: u64,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct PeerFigures {
    pub node: i32,
    pub is_reachable: bool,
    /// What it lacks of the partitions that this node leads, estimated from the mean size of their batches.
    pub lag_bytes: u64,
    /// The longest time since it last had all committed records of one of these partitions.
    pub lag_seconds: f64,
    /// Its replicas that are not in the ISR, whoever leads them.
    pub out_of_sync: u32,
    /// This node sends what it lacks more slowly, for the sake of producers.
    pub is_repair_yielding: bool,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct CoreFigures {
    pub core: u16,
    /// The part of the interval in which it worked, from 0 to 1. Spinning is not work.
    pub busy: f64,
    /// The five topics with most of its work, the first with most.
    pub topics: Vec<TopicShare>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct TopicShare {
    pub topic: String,
    /// Of the core's work for partitions, from 0 to 1. It is estimated from batches, reads and bytes.
    pub share: f64,
    /// Its partition with most of that work, led here or not, and the share of that one.
    pub partition: i32,
    pub partition_share: f64,
}

/// A step on the way of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// It has been read, and waits behind earlier requests of its connection.
    Queue,
    /// From there until its response is ready. A fetch waits for records here.
    Handle,
    /// Of a produce, and a part of `Handle`: until the core that owns the partition has appended the batch.
    Hop,
    /// Of a produce, and a part of `Handle`: from there until the batch is durable on the leader.
    Flush,
    /// Of a produce, and a part of `Handle`: from there until a quorum has the batch.
    Replication,
    /// Until the socket has taken the response.
    Send,
    /// `Queue`, `Handle` and `Send` together.
    Total,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct RequestFigures {
    /// Kafka's name, such as `Produce`. Both protocols count together where they have the same name.
    pub api: String,
    pub count: u64,
    /// Responses with an error, by the name of their first one: `NOT_LEADER_OR_FOLLOWER`.
    pub errors: Vec<Count>,
    /// Those that ended in the interval.
    pub phases: Vec<(Phase, Latencies)>,
}

/// What clients have written and read on this node. So the sum over all nodes is that of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub in_bytes: u64,
    pub in_records: u64,
    pub in_batches: u64,
    pub out_bytes: u64,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct TopicFigures {
    pub name: String,
    /// In the whole cluster.
    pub partitions: u32,
    pub degraded: Degraded,
    pub traffic: Traffic,
    /// What this node's replicas have committed, as leaders or followers. Its disk grows by that.
    pub written_bytes: u64,
    /// How many of its partitions have a replica on this node.
    pub replicas: u32,
    /// Of this node's replicas.
    pub size_bytes: u64,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct PartitionFigures {
    pub topic: String,
    pub partition: i32,
    pub core: u16,
    pub traffic: Traffic,
    /// As [`TopicShare::share`].
    pub core_share: f64,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClientFigures {
    /// With `User:`.
    pub principal: String,
    /// Any text that the client has chosen, cut to 128 bytes.
    pub client_id: String,
    /// The IP address of one of its connections.
    pub address: String,
    /// Open on this node.
    pub connections: u32,
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Of the requests, and of the received bytes.
    pub produce_requests: u64,
    pub produce_bytes: u64,
    /// For how long the cores of its connections have worked on its requests. Waiting doesn't count.
    pub busy_seconds: f64,
}

impl Figures {
    pub fn request(&self, api: &str) -> Option<&RequestFigures> {
        self.requests.iter().find(|request| request.api == api)
    }

    /// Of all topics.
    pub fn traffic(&self) -> Traffic {
        let mut all = Traffic::default();
        for topic in &self.topics {
            all += topic.traffic;
        }
        all
    }
}

impl RequestFigures {
    pub fn phase(&self, phase: Phase) -> Option<&Latencies> {
        let found = self.phases.iter().find(|(known, _)| *known == phase);
        found.map(|(_, latencies)| latencies)
    }
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Handle => "handle",
            Self::Hop => "hop",
            Self::Flush => "flush",
            Self::Replication => "replication",
            Self::Send => "send",
            Self::Total => "total",
        }
    }
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.in_bytes += other.in_bytes;
        self.in_records += other.in_records;
        self.in_batches += other.in_batches;
        self.out_bytes += other.out_bytes;
    }
}

impl std::ops::AddAssign for Degraded {
    fn add_assign(&mut self, other: Self) {
        self.offline += other.offline;
        self.under_replicated += other.under_replicated;
        self.below_min_isr += other.below_min_isr;
    }
}
