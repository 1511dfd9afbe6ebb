//! StreamsGroupDescribe (KIP-1071). Version 1 adds a description of the topology (KIP-1331) and the
//! assignor's name.

use super::common::KeyValue;
use super::{StreamsEndpoint, StreamsTaskIds, StreamsTaskOffset, StreamsTopicInfo};
use crate::kafka::table::{message, nullable_structure};
use crate::kafka::{Array, ErrorCode};

message! {
    request StreamsGroupDescribe => StreamsGroupDescribeResponse<'a>;

    /// Requests the state, topology, members and tasks of streams groups.
    StreamsGroupDescribeRequest<'a> {
        group_ids: Array<'a, &'a str> [0..],
        include_authorized_operations: bool [0..],
        include_topology_description: bool [1..],
    }
}

message! {
    response StreamsGroupDescribe;

    StreamsGroupDescribeResponse<'a> {
        throttle_time_ms: i32 [0..],
        groups: Array<'a, DescribedStreamsGroup<'a>> [0..],
    }

    DescribedStreamsGroup<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        group_id: &'a str [0..],
        group_state: &'a str [0..],
        group_epoch: i32 [0..],
        assignment_epoch: i32 [0..],
        topology: Option<DescribedStreamsTopology<'a>> [0..] nullable [0..],
        members: Array<'a, StreamsGroupDescribeMember<'a>> [0..],
        /// A bit set of the operations that the client may perform; `i32::MIN` if not requested.
        authorized_operations: i32 [0..] = i32::MIN,
        topology_description: Option<StreamsTopologyDescription<'a>> [1..] nullable [1..],
        /// The description's status: 0 not requested, 1 not stored, 2 unreadable, 3 included.
        topology_description_status: i8 [1..],
        assignor_name: Option<&'a str> [1..] nullable [1..],
    }

    DescribedStreamsTopology<'a> {
        epoch: i32 [0..],
        /// The subtopologies, or null while topics are missing.
        subtopologies: Option<Array<'a, DescribedStreamsSubtopology<'a>>> [0..] nullable [0..],
    }

    DescribedStreamsSubtopology<'a> {
        subtopology_id: &'a str [0..],
        source_topics: Array<'a, &'a str> [0..],
        repartition_sink_topics: Array<'a, &'a str> [0..],
        state_changelog_topics: Array<'a, StreamsTopicInfo<'a>> [0..],
        repartition_source_topics: Array<'a, StreamsTopicInfo<'a>> [0..],
    }

    StreamsGroupDescribeMember<'a> {
        member_id: &'a str [0..],
        member_epoch: i32 [0..],
        instance_id: Option<&'a str> [0..] nullable [0..],
        rack_id: Option<&'a str> [0..] nullable [0..],
        client_id: &'a str [0..],
        client_host: &'a str [0..],
        topology_epoch: i32 [0..],
        process_id: &'a str [0..],
        user_endpoint: Option<StreamsEndpoint<'a>> [0..] nullable [0..],
        client_tags: Array<'a, KeyValue<'a>> [0..],
        task_offsets: Array<'a, StreamsTaskOffset<'a>> [0..],
        task_end_offsets: Array<'a, StreamsTaskOffset<'a>> [0..],
        assignment: StreamsGroupDescribeAssignment<'a> [0..],
        target_assignment: StreamsGroupDescribeAssignment<'a> [0..],
        is_classic: bool [0..],
    }

    StreamsGroupDescribeAssignment<'a> {
        active_tasks: Array<'a, StreamsTaskIds<'a>> [0..],
        standby_tasks: Array<'a, StreamsTaskIds<'a>> [0..],
        warmup_tasks: Array<'a, StreamsTaskIds<'a>> [0..],
    }

    StreamsTopologyDescription<'a> {
        subtopologies: Array<'a, StreamsTopologyDescriptionSubtopology<'a>> [1..],
        global_stores: Array<'a, StreamsTopologyDescriptionGlobalStore<'a>> [1..],
    }

    StreamsTopologyDescriptionSubtopology<'a> {
        subtopology_id: &'a str [1..],
        nodes: Array<'a, StreamsTopologyDescriptionNode<'a>> [1..],
    }

    StreamsTopologyDescriptionNode<'a> {
        name: &'a str [1..],
        /// The node's type: 1 source, 2 processor, 3 sink.
        node_type: i8 [1..],
        source_topics: Array<'a, &'a str> [1..],
        sink_topic: Option<&'a str> [1..] nullable [1..],
        stores: Array<'a, &'a str> [1..],
        successors: Array<'a, &'a str> [1..],
    }

    StreamsTopologyDescriptionGlobalStore<'a> {
        source: StreamsTopologyDescriptionNode<'a> [1..],
        processor: StreamsTopologyDescriptionNode<'a> [1..],
    }
}

nullable_structure!(DescribedStreamsTopology<'a>);
nullable_structure!(StreamsTopologyDescription<'a>);
