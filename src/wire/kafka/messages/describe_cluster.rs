//! DescribeCluster, with corelog's extensions for health and status.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request DescribeCluster => DescribeClusterResponse<'a>;

    /// Requests the cluster's id, controller and brokers.
    DescribeClusterRequest<'a> {
        include_cluster_authorized_operations: bool [0..],
        /// The endpoints to list: 1 brokers, 2 controllers.
        endpoint_type: i8 [1..] = 1,
        include_fenced_brokers: bool [2..],
        @tagged {
            /// Whether to include the cluster's health (a corelog extension). Other brokers ignore
            /// it.
            10_000: corelog_health: bool [0..],
            /// Whether the client reads the findings. Only a broker of 0.6 looks at this: without
            /// it, that broker also counts any problem as an under-replicated partition.
            10_001: corelog_findings: bool [0..],
            /// The node for which to check whether it may be stopped, or -1.
            10_002: corelog_may_stop: i32 [0..] = -1,
            /// The nodes for which to check whether they may be stopped together, in place of one.
            /// A broker of 0.6 ignores them, and gives no verdict.
            10_003: corelog_may_stop_all: Array<'a, i32> [0..],
            /// The parts of the status to include: 1 hints, 2 also metrics, 3 also findings.
            10_100: corelog_status: i8 [0..],
        }
    }
}

message! {
    response DescribeCluster;

    DescribeClusterResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        endpoint_type: i8 [1..] = 1,
        cluster_id: &'a str [0..],
        controller_id: i32 [0..] = -1,
        brokers: Array<'a, DescribeClusterBroker<'a>> [0..],
        /// A bit set of the operations that the client may perform; `i32::MIN` if not requested.
        cluster_authorized_operations: i32 [0..] = i32::MIN,
        @tagged {
            /// The cluster's health, if requested (a corelog extension).
            10_000: corelog_health: ClusterHealth<'a> [0..],
            /// The corelog version of the responding node, sent with the health.
            10_001: corelog_version: &'a str [0..],
            /// The current time on the clock that the health's timestamps use, in milliseconds
            /// since 1970.
            10_002: corelog_now_ms: i64 [0..],
            /// The problems and warnings that nodes have found, problems first. They are sent with
            /// the health.
            10_003: corelog_findings: Array<'a, ClusterFinding<'a>> [0..],
            /// The result of the health check, or else of the may-stop check: 1 yes, 2 no, 0
            /// unknown.
            10_004: corelog_verdict: i8 [0..],
            /// The reasons why the node may not stop.
            10_005: corelog_obstacles: Array<'a, ClusterStopObstacle<'a>> [0..],
            /// The contents of the status page, as JSON.
            10_100: corelog_status: &'a [u8] [0..],
        }
    }

    /// The health of the cluster's nodes and partitions, as the responding node sees it.
    ClusterHealth<'a> {
        /// The total number of partitions.
        partitions: i32 [0..],
        /// The number of offline partitions.
        leaderless: i32 [0..],
        /// The number of under-replicated partitions.
        under_replicated: i32 [0..],
        nodes: Array<'a, ClusterHealthNode> [0..],
        /// The first few partitions that are offline or under-replicated.
        unhealthy: Array<'a, ClusterHealthPartition<'a>> [0..],
    }

    /// A problem or a warning from the health check.
    ClusterFinding<'a> {
        /// The name of the finding's type.
        kind: &'a str [0..],
        /// Whether this is a problem. Otherwise it is a warning, and the cluster still counts as
        /// healthy.
        is_problem: bool [0..],
        /// The affected node, or -1 if the finding concerns the whole cluster.
        node_id: i32 [0..] = -1,
        /// The first few affected partitions. The message and the command refer to the first one.
        partitions: Array<'a, ClusterFindingPartition<'a>> [0..],
        /// The total number of affected partitions.
        partition_count: i32 [0..],
        message: &'a str [0..],
        /// The command that resolves the finding. Empty if there is none.
        command: &'a str [0..],
    }

    /// A reason why a node can't be stopped safely.
    ClusterStopObstacle<'a> {
        message: &'a str [0..],
        /// Whether waiting won't help, because there are too few replicas to spare any.
        is_by_design: bool [0..],
    }

    /// A partition that a finding affects.
    ClusterFindingPartition<'a> {
        topic: &'a str [0..],
        partition_index: i32 [0..],
    }

    /// The reachability and the partition counts of one node.
    ClusterHealthNode {
        node_id: i32 [0..],
        cores: i32 [0..],
        is_reachable: bool [0..],
        /// The time at which reachability last changed, in milliseconds since 1970, or -1 if it
        /// never has.
        since_ms: i64 [0..] = -1,
        /// The number of partitions that the node leads.
        leader_count: i32 [0..],
        /// The number of replicas on the node.
        replica_count: i32 [0..],
        @tagged {
            /// Whether the node accepts partitions, that is, was not drained. Earlier versions
            /// don't send it.
            0: is_active: bool [0..],
        }
    }

    /// A partition that is offline or under-replicated.
    ClusterHealthPartition<'a> {
        topic: &'a str [0..],
        partition_index: i32 [0..],
        /// The leader, or -1 if there is none.
        leader_id: i32 [0..] = -1,
        replica_count: i32 [0..],
        out_of_sync: Array<'a, ClusterHealthReplica> [0..],
    }

    /// A replica that is out of sync.
    ClusterHealthReplica {
        node_id: i32 [0..],
        /// The time since which it is out of sync, in milliseconds since 1970.
        since_ms: i64 [0..],
        has_lost_state: bool [0..],
    }

    DescribeClusterBroker<'a> {
        broker_id: i32 [0..],
        host: &'a str [0..],
        port: i32 [0..],
        rack: Option<&'a str> [0..] nullable [0..],
        is_fenced: bool [2..],
    }
}

impl DescribeClusterResponse<'_> {
    /// Returns the value of `corelog_verdict` for yes or no.
    pub const fn encode_verdict(is_yes: bool) -> i8 {
        if is_yes { 1 } else { 2 }
    }

    /// Returns the result of the health or may-stop check, or `None` if the broker gave none.
    pub fn verdict(&self) -> Option<bool> {
        (self.corelog_verdict != 0).then_some(self.corelog_verdict == Self::encode_verdict(true))
    }
}
