//! AlterPartitionReassignments (KIP-455).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request AlterPartitionReassignments => AlterPartitionReassignmentsResponse<'a>;

    /// Starts or cancels the reassignment of partitions to other replicas.
    AlterPartitionReassignmentsRequest<'a> {
        timeout_ms: i32 [0..] = 60000,
        allow_replication_factor_change: bool [1..] = true,
        topics: Array<'a, ReassignableTopic<'a>> [0..],
        @tagged {
            /// The nodes to drain, undrain or remove (a corelog extension).
            10_000: corelog_nodes: Array<'a, ReassignableNode> [0..],
        }
    }

    /// The requested state of one node (a corelog extension).
    ReassignableNode {
        node_id: i32 [0..],
        /// The new state: 1 accepts partitions, 2 is drained, 3 is drained and then leaves the
        /// cluster.
        state: i8 [0..],
    }

    ReassignableTopic<'a> {
        name: &'a str [0..],
        partitions: Array<'a, ReassignablePartition<'a>> [0..],
        @tagged {
            /// The topic's new replication factor, if above 0 (a corelog extension). The result is
            /// reported for partition -1.
            10_000: corelog_copies: i16 [0..],
        }
    }

    ReassignablePartition<'a> {
        partition_index: i32 [0..],
        /// The target replicas. Null cancels the reassignment.
        replicas: Option<Array<'a, i32>> [0..] nullable [0..],
    }
}

message! {
    response AlterPartitionReassignments;

    AlterPartitionReassignmentsResponse<'a> {
        throttle_time_ms: i32 [0..],
        allow_replication_factor_change: bool [1..] = true,
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        responses: Array<'a, ReassignableTopicResponse<'a>> [0..],
        @tagged {
            /// The result for each node of the request (a corelog extension). Other brokers omit
            /// it.
            10_000: corelog_nodes: Array<'a, ReassignableNodeResponse<'a>> [0..],
        }
    }

    /// The result of changing one node's state (a corelog extension).
    ReassignableNodeResponse<'a> {
        node_id: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }

    ReassignableTopicResponse<'a> {
        name: &'a str [0..],
        partitions: Array<'a, ReassignablePartitionResponse<'a>> [0..],
    }

    ReassignablePartitionResponse<'a> {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }
}
