//! The records in `__consumer_offsets` for streams groups (KIP-1071).

use super::stored::{key, value};
use crate::kafka::{Array, KeyValue, StreamsEndpoint, StreamsSubtopology, StreamsTaskIds};

key! {
    17;

    StreamsGroupMetadataKey<'a> {
        group_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// A streams group's epoch, and the inputs of its last assignment.
    StreamsGroupMetadataValue<'a> {
        epoch: i32 [0..],
        metadata_hash: i64 [0..],
        @tagged {
            /// The epoch of the topology whose topics all exist, or -1 if some are missing.
            0: validated_topology_epoch: i32 [0..] = -1,
            /// The settings with which the target assignment was computed.
            1: last_assignment_configs: Option<Array<'a, KeyValue<'a>>> [0..] nullable [0..]
                = Some(Array::default()),
            2: stored_description_topology_epoch: i32 [0..] = -1,
            3: failed_description_topology_epoch: i32 [0..] = -1,
        }
    }
}

key! {
    19;

    StreamsGroupMemberMetadataKey<'a> {
        group_id: &'a str [0],
        member_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// A streams group member's identity and endpoint.
    StreamsGroupMemberMetadataValue<'a> {
        instance_id: Option<&'a str> [0..] nullable [0..],
        rack_id: Option<&'a str> [0..] nullable [0..],
        client_id: &'a str [0..],
        client_host: &'a str [0..],
        rebalance_timeout_ms: i32 [0..] = -1,
        topology_epoch: i32 [0..],
        process_id: &'a str [0..],
        user_endpoint: Option<StreamsEndpoint<'a>> [0..] nullable [0..],
        client_tags: Array<'a, KeyValue<'a>> [0..],
    }
}

key! {
    20;

    StreamsGroupTargetAssignmentMetadataKey<'a> {
        group_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The group epoch for which the target assignment was computed.
    StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch: i32 [0..],
        @tagged {
            /// The time in ms at which the target assignment was computed, or 0 if unknown.
            0: assignment_timestamp: i64 [0..],
        }
    }
}

key! {
    21;

    StreamsGroupTargetAssignmentMemberKey<'a> {
        group_id: &'a str [0],
        member_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The tasks that one member should eventually own.
    StreamsGroupTargetAssignmentMemberValue<'a> {
        active_tasks: Array<'a, StreamsTaskIds<'a>> [0..],
        standby_tasks: Array<'a, StreamsTaskIds<'a>> [0..],
        warmup_tasks: Array<'a, StreamsTaskIds<'a>> [0..],
    }
}

key! {
    22;

    StreamsGroupCurrentMemberAssignmentKey<'a> {
        group_id: &'a str [0],
        member_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The tasks that one member owns now, and those that it must give up.
    StreamsGroupCurrentMemberAssignmentValue<'a> {
        member_epoch: i32 [0..],
        previous_member_epoch: i32 [0..],
        /// The reconciliation state: 1 stable, 2 has tasks to revoke, 3 waits for other members to
        /// release tasks.
        state: i8 [0..],
        active_tasks: Array<'a, HeldStreamsTaskIds<'a>> [0..],
        standby_tasks: Array<'a, HeldStreamsTaskIds<'a>> [0..],
        warmup_tasks: Array<'a, HeldStreamsTaskIds<'a>> [0..],
        active_tasks_pending_revocation: Array<'a, HeldStreamsTaskIds<'a>> [0..],
        standby_tasks_pending_revocation: Array<'a, HeldStreamsTaskIds<'a>> [0..],
        warmup_tasks_pending_revocation: Array<'a, HeldStreamsTaskIds<'a>> [0..],
    }

    /// The tasks of one subtopology that a member owns.
    HeldStreamsTaskIds<'a> {
        subtopology_id: &'a str [0..],
        partitions: Array<'a, i32> [0..],
        @tagged {
            /// The epoch at which each active task was assigned.
            0: assignment_epochs: Option<Array<'a, i32>> [0..] nullable [0..]
                = Some(Array::default()),
        }
    }
}

key! {
    23;

    StreamsGroupTopologyKey<'a> {
        group_id: &'a str [0],
    }
}

value! {
    0..=0, flexible 0;

    StreamsGroupTopologyValue<'a> {
        epoch: i32 [0..],
        subtopologies: Array<'a, StreamsSubtopology<'a>> [0..],
    }
}
