//! ConsumerGroupHeartbeat (KIP-848).

use crate::kafka::table::{message, nullable_structure};
use crate::kafka::{Array, ErrorCode};
use corelog_base::TopicId;

message! {
    request ConsumerGroupHeartbeat => ConsumerGroupHeartbeatResponse<'a>;

    /// Joins, stays in or leaves a consumer group. The response carries the assignment.
    ConsumerGroupHeartbeatRequest<'a> {
        group_id: &'a str [0..],
        /// The id that the member has generated. In version 0, it is empty in the first request.
        member_id: &'a str [0..],
        /// The member's epoch. 0 joins, -1 leaves, and -2 leaves as a static member that will
        /// return.
        member_epoch: i32 [0..],
        instance_id: Option<&'a str> [0..] nullable [0..],
        rack_id: Option<&'a str> [0..] nullable [0..],
        /// The time that the member may take to revoke partitions, or -1 if unchanged.
        rebalance_timeout_ms: i32 [0..] = -1,
        /// The subscribed topics, or null if unchanged.
        subscribed_topic_names: Option<Array<'a, &'a str>> [0..] nullable [0..],
        /// The subscribed pattern. Null if unchanged, and empty if there is none.
        subscribed_topic_regex: Option<&'a str> [1..] nullable [1..],
        /// The assignor to use. Null if unchanged, or if the broker may choose.
        server_assignor: Option<&'a str> [0..] nullable [0..],
        /// The partitions that the member owns, or null if unchanged.
        topic_partitions: Option<Array<'a, ConsumerGroupHeartbeatTopicPartitions<'a>>> [0..]
            nullable [0..],
    }

    ConsumerGroupHeartbeatTopicPartitions<'a> {
        topic_id: TopicId [0..],
        partitions: Array<'a, i32> [0..],
    }
}

message! {
    response ConsumerGroupHeartbeat;

    ConsumerGroupHeartbeatResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        member_id: Option<&'a str> [0..] nullable [0..],
        member_epoch: i32 [0..],
        heartbeat_interval_ms: i32 [0..],
        /// The member's new assignment, or null if unchanged.
        assignment: Option<ConsumerGroupHeartbeatAssignment<'a>> [0..] nullable [0..],
    }

    ConsumerGroupHeartbeatAssignment<'a> {
        topic_partitions: Array<'a, ConsumerGroupHeartbeatTopicPartitions<'a>> [0..],
    }
}

nullable_structure!(ConsumerGroupHeartbeatAssignment<'a>);
