//! OffsetFetch. Version 0 read offsets that were kept elsewhere and is not supported.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};
use corelog_base::TopicId;

message! {
    request OffsetFetch => OffsetFetchResponse<'a>;

    /// Reads the committed offsets of one group or, from version 8, of several.
    OffsetFetchRequest<'a> {
        group_id: &'a str [0..=7],
        /// The partitions to read, or null for all. Version 1 has no null, and an empty list means
        /// none.
        topics: Option<Array<'a, OffsetFetchRequestTopic<'a>>> [0..=7] nullable [2..=7]
            = Some(Array::EMPTY),
        groups: Array<'a, OffsetFetchRequestGroup<'a>> [8..],
        /// Whether a partition gets an error while an open transaction has a pending offset for it.
        require_stable: bool [7..],
    }

    OffsetFetchRequestTopic<'a> {
        name: &'a str [0..=7],
        partition_indexes: Array<'a, i32> [0..=7],
    }

    OffsetFetchRequestGroup<'a> {
        group_id: &'a str [8..],
        member_id: Option<&'a str> [9..] nullable [9..],
        /// The member's epoch, or -1 for a request without membership.
        member_epoch: i32 [9..] = -1,
        /// The partitions to read, or null for all.
        topics: Option<Array<'a, OffsetFetchRequestTopics<'a>>> [8..] nullable [8..],
    }

    OffsetFetchRequestTopics<'a> {
        name: &'a str [8..=9],
        topic_id: TopicId [10..],
        partition_indexes: Array<'a, i32> [8..],
    }
}

message! {
    response OffsetFetch;

    OffsetFetchResponse<'a> {
        throttle_time_ms: i32 [3..],
        topics: Array<'a, OffsetFetchResponseTopic<'a>> [0..=7],
        error_code: ErrorCode [2..=7],
        groups: Array<'a, OffsetFetchResponseGroup<'a>> [8..],
    }

    OffsetFetchResponseTopic<'a> {
        name: &'a str [0..=7],
        partitions: Array<'a, OffsetFetchResponsePartition<'a>> [0..=7],
    }

    OffsetFetchResponsePartition<'a> {
        partition_index: i32 [0..=7],
        /// The committed offset, or -1 if there is none.
        committed_offset: i64 [0..=7],
        committed_leader_epoch: i32 [5..=7] = -1,
        metadata: Option<&'a str> [0..=7] nullable [0..=7],
        error_code: ErrorCode [0..=7],
    }

    OffsetFetchResponseGroup<'a> {
        group_id: &'a str [8..],
        topics: Array<'a, OffsetFetchResponseTopics<'a>> [8..],
        error_code: ErrorCode [8..],
    }

    OffsetFetchResponseTopics<'a> {
        name: &'a str [8..=9],
        topic_id: TopicId [10..],
        partitions: Array<'a, OffsetFetchResponsePartitions<'a>> [8..],
    }

    OffsetFetchResponsePartitions<'a> {
        partition_index: i32 [8..],
        /// The committed offset, or -1 if there is none.
        committed_offset: i64 [8..],
        committed_leader_epoch: i32 [8..] = -1,
        metadata: Option<&'a str> [8..] nullable [8..],
        error_code: ErrorCode [8..],
    }
}
