//! DescribeCluster.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request DescribeCluster => DescribeClusterResponse<'a>;

    DescribeClusterRequest {
        include_cluster_authorized_operations: bool [0..],
        /// 1 brokers, 2 controllers.
        endpoint_type: i8 [1..] = 1,
        include_fenced_brokers: bool [2..],
        @tagged {
            /// corelog's own; other brokers pass over it.
            10_000: corelog_health: bool [0..],
            /// The client reads the findings of the answer.
            10_001: corelog_findings: bool [0..],
            /// Asks whether this node may stop.
            10_002: corelog_may_stop: i32 [0..] = -1,
            /// Asks for the status: 1 its hints, 2 also its figures, 3 also its findings.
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
        /// A bit set of operations; `i32::MIN` if not asked for.
        cluster_authorized_operations: i32 [0..] = i32::MIN,
        @tagged {
            /// corelog's own, if the request asks for it.
            10_000: corelog_health: ClusterHealth<'a> [0..],
            /// Of the program that answers; told with its health.
            10_001: corelog_version: &'a str [0..],
            /// The time by the clock that its health goes by, in milliseconds since 1970.
            10_002: corelog_now_ms: i64 [0..],
            /// What nodes have found, problems first; told with the health.
            10_003: corelog_findings: Array<'a, ClusterFinding<'a>> [0..],
            /// The answer to the question for health, or else for a stop: 1 yes, 2 no. 0 if the broker can't say.
            10_004: corelog_verdict: i8 [0..],
            /// Why the node may not stop.
            10_005: corelog_obstacles: Array<'a, ClusterStopObstacle<'a>> [0..],
            /// What the status page shows, as JSON.
            10_100: corelog_status: &'a [u8] [0..],
        }
    }

    /// How the cluster is, as the node that answers sees it.
    ClusterHealth<'a> {
        partitions: i32 [0..],
        leaderless: i32 [0..],
        under_replicated: i32 [0..],
        nodes: Array<'a, ClusterHealthNode> [0..],
        /// The first of the partitions that lack a leader or a copy.
        lacking: Array<'a, ClusterHealthPartition<'a>> [0..],
    }

    ClusterFinding<'a> {
        kind: &'a str [0..],
        /// Or a warning, with which the cluster is still healthy.
        is_problem: bool [0..],
        /// -1 if it is about the cluster.
        node_id: i32 [0..] = -1,
        /// The first ones. The message and the command are those of the very first.
        partitions: Array<'a, ClusterFindingPartition<'a>> [0..],
        partition_count: i32 [0..],
        message: &'a str [0..],
        /// Empty if no command ends it.
        command: &'a str [0..],
    }

    ClusterStopObstacle<'a> {
        message: &'a str [0..],
        /// Waiting doesn't end it: the replicas are too few to do without any one.
        is_by_design: bool [0..],
    }

    ClusterFindingPartition<'a> {
        topic: &'a str [0..],
        partition_index: i32 [0..],
    }

    ClusterHealthNode {
        node_id: i32 [0..],
        cores: i32 [0..],
        is_reachable: bool [0..],
        /// Milliseconds since 1970; -1 if that was always so.
        since_ms: i64 [0..] = -1,
        leads: i32 [0..],
        holds: i32 [0..],
        @tagged {
            /// It takes partitions: nobody has drained it. Earlier versions don't tell.
            0: is_active: bool [0..],
        }
    }

    ClusterHealthPartition<'a> {
        topic: &'a str [0..],
        partition_index: i32 [0..],
        /// -1 if there is none.
        leader_id: i32 [0..] = -1,
        copies: i32 [0..],
        behind: Array<'a, ClusterHealthCopy> [0..],
    }

    ClusterHealthCopy {
        node_id: i32 [0..],
        since_ms: i64 [0..],
        has_forgotten: bool [0..],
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
    /// A value of `corelog_verdict`.
    pub const fn verdict_of(is_yes: bool) -> i8 {
        if is_yes { 1 } else { 2 }
    }

    /// None from a broker that gives no verdict.
    pub fn verdict(&self) -> Option<bool> {
        (self.corelog_verdict != 0).then_some(self.corelog_verdict == Self::verdict_of(true))
    }
}
