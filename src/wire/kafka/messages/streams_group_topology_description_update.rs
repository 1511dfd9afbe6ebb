//! StreamsGroupTopologyDescriptionUpdate.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request StreamsGroupTopologyDescriptionUpdate => StreamsGroupTopologyDescriptionUpdateResponse<'a>;

    /// Sends the description of a streams group's topology to its coordinator (KIP-1331).
    StreamsGroupTopologyDescriptionUpdateRequest<'a> {
        group_id: &'a str [0..],
        member_id: &'a str [0..],
        topology_epoch: i32 [0..],
        topology_description: PushedTopology<'a> [0..],
    }

    /// A topology description as a member sends it.
    PushedTopology<'a> {
        subtopologies: Array<'a, PushedSubtopology<'a>> [0..],
        global_stores: Array<'a, PushedGlobalStore<'a>> [0..],
    }

    PushedSubtopology<'a> {
        subtopology_id: &'a str [0..],
        nodes: Array<'a, PushedTopologyNode<'a>> [0..],
    }

    PushedGlobalStore<'a> {
        source: PushedTopologyNode<'a> [0..],
        processor: PushedTopologyNode<'a> [0..],
    }

    PushedTopologyNode<'a> {
        name: &'a str [0..],
        /// The node's type: 1 source, 2 processor, 3 sink.
        node_type: i8 [0..],
        source_topics: Array<'a, &'a str> [0..],
        sink_topic: Option<&'a str> [0..] nullable [0..],
        stores: Array<'a, &'a str> [0..],
        successors: Array<'a, &'a str> [0..],
    }
}

message! {
    response StreamsGroupTopologyDescriptionUpdate;

    StreamsGroupTopologyDescriptionUpdateResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }
}
