//! StreamsGroupHeartbeat (KIP-1071).

use super::common::KeyValue;
use crate::kafka::table::{message, nullable_structure};
use crate::kafka::{Array, ErrorCode};

message! {
    request StreamsGroupHeartbeat => StreamsGroupHeartbeatResponse<'a>;

    /// Joins, stays in or leaves a streams group. The response carries the member's tasks.
    StreamsGroupHeartbeatRequest<'a> {
        group_id: &'a str [0..],
        /// The id that the member has generated.
        member_id: &'a str [0..],
        /// The member's epoch. 0 joins, -1 leaves, and -2 leaves as a static member that will
        /// return.
        member_epoch: i32 [0..],
        /// The epoch of the endpoint information that the member last received.
        endpoint_information_epoch: i32 [0..],
        instance_id: Option<&'a str> [0..] nullable [0..],
        rack_id: Option<&'a str> [0..] nullable [0..],
        /// The time that the member may take to revoke tasks, or -1 if unchanged.
        rebalance_timeout_ms: i32 [0..] = -1,
        /// The application's topology. Only a joining member sends it.
        topology: Option<StreamsTopology<'a>> [0..] nullable [0..],
        /// The active tasks that the member owns, or null if unchanged.
        active_tasks: Option<Array<'a, StreamsTaskIds<'a>>> [0..] nullable [0..],
        standby_tasks: Option<Array<'a, StreamsTaskIds<'a>>> [0..] nullable [0..],
        warmup_tasks: Option<Array<'a, StreamsTaskIds<'a>>> [0..] nullable [0..],
        /// The id of the Streams instance in which the member is a thread.
        process_id: Option<&'a str> [0..] nullable [0..],
        user_endpoint: Option<StreamsEndpoint<'a>> [0..] nullable [0..],
        client_tags: Option<Array<'a, KeyValue<'a>>> [0..] nullable [0..],
        /// The restore progress of each task, as the sum of its changelog offsets.
        task_offsets: Option<Array<'a, StreamsTaskOffset<'a>>> [0..] nullable [0..],
        task_end_offsets: Option<Array<'a, StreamsTaskOffset<'a>>> [0..] nullable [0..],
        /// Whether all members of the group are to shut down.
        shutdown_application: bool [0..],
    }

    StreamsTopology<'a> {
        epoch: i32 [0..],
        subtopologies: Array<'a, StreamsSubtopology<'a>> [0..],
    }

    StreamsSubtopology<'a> {
        subtopology_id: &'a str [0..],
        source_topics: Array<'a, &'a str> [0..],
        source_topic_regex: Array<'a, &'a str> [0..],
        state_changelog_topics: Array<'a, StreamsTopicInfo<'a>> [0..],
        repartition_sink_topics: Array<'a, &'a str> [0..],
        repartition_source_topics: Array<'a, StreamsTopicInfo<'a>> [0..],
        copartition_groups: Array<'a, StreamsCopartitionGroup<'a>> [0..],
    }

    /// Topics that must have the same number of partitions, as indexes into the subtopology's
    /// lists.
    StreamsCopartitionGroup<'a> {
        source_topics: Array<'a, i16> [0..],
        source_topic_regex: Array<'a, i16> [0..],
        repartition_source_topics: Array<'a, i16> [0..],
    }

    /// An internal changelog or repartition topic of a topology.
    StreamsTopicInfo<'a> {
        name: &'a str [0..],
        /// The number of partitions, or 0 if it is derived from other topics.
        partitions: i32 [0..],
        /// The replication factor, or 0 for the broker's default.
        replication_factor: i16 [0..],
        topic_configs: Array<'a, KeyValue<'a>> [0..],
    }

    StreamsTaskIds<'a> {
        subtopology_id: &'a str [0..],
        partitions: Array<'a, i32> [0..],
    }

    StreamsTaskOffset<'a> {
        subtopology_id: &'a str [0..],
        partition: i32 [0..],
        offset: i64 [0..],
    }

    /// The address at which a Streams instance serves interactive queries.
    StreamsEndpoint<'a> {
        host: &'a str [0..],
        port: u16 [0..],
    }
}

message! {
    response StreamsGroupHeartbeat;

    StreamsGroupHeartbeatResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        member_id: &'a str [0..],
        member_epoch: i32 [0..],
        heartbeat_interval_ms: i32 [0..],
        acceptable_recovery_lag_legacy: i32 [0],
        task_offset_interval_ms: i32 [0..],
        acceptable_recovery_lag: i64 [1..] = -1,
        status: Option<Array<'a, StreamsGroupStatus<'a>>> [0..] nullable [0..] = Some(Array::default()),
        /// The assigned active tasks, or null if unchanged.
        active_tasks: Option<Array<'a, StreamsTaskIds<'a>>> [0..] nullable [0..],
        standby_tasks: Option<Array<'a, StreamsTaskIds<'a>>> [0..] nullable [0..],
        warmup_tasks: Option<Array<'a, StreamsTaskIds<'a>>> [0..] nullable [0..],
        /// Whether the member must send a description of its topology (KIP-1331).
        topology_description_required: bool [1..],
        endpoint_information_epoch: i32 [0..],
        /// The partitions that each endpoint serves, or null if unchanged.
        partitions_by_user_endpoint: Option<Array<'a, StreamsEndpointPartitions<'a>>> [0..]
            nullable [0..],
    }

    StreamsGroupStatus<'a> {
        status_code: i8 [0..],
        status_detail: &'a str [0..],
    }

    /// One member's endpoint, and the partitions that it serves.
    StreamsEndpointPartitions<'a> {
        user_endpoint: StreamsEndpoint<'a> [0..],
        active_partitions: Array<'a, StreamsTopicPartitions<'a>> [0..],
        standby_partitions: Array<'a, StreamsTopicPartitions<'a>> [0..],
    }

    StreamsTopicPartitions<'a> {
        topic: &'a str [0..],
        partitions: Array<'a, i32> [0..],
    }
}

nullable_structure!(StreamsTopology<'a>);
nullable_structure!(StreamsEndpoint<'a>);
