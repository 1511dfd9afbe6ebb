//! OffsetCommit. Versions 0 and 1 kept offsets elsewhere and are not supported.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};
use corelog_base::TopicId;

message! {
    request OffsetCommit => OffsetCommitResponse<'a>;

    /// Stores a group's offsets.
    OffsetCommitRequest<'a> {
        group_id: &'a str [0..],
        /// The classic generation or the member epoch, or -1 for a commit without membership.
        generation_id_or_member_epoch: i32 [1..] = -1,
        member_id: &'a str [1..],
        group_instance_id: Option<&'a str> [7..] nullable [7..],
        /// How long to keep the offsets, or -1 for the broker's setting, which later versions
        /// always use.
        retention_time_ms: i64 [2..=4] = -1,
        topics: Array<'a, OffsetCommitRequestTopic<'a>> [0..],
    }

    OffsetCommitRequestTopic<'a> {
        name: &'a str [0..=9],
        topic_id: TopicId [10..],
        partitions: Array<'a, OffsetCommitRequestPartition<'a>> [0..],
    }

    OffsetCommitRequestPartition<'a> {
        partition_index: i32 [0..],
        committed_offset: i64 [0..],
        /// The leader epoch of the last consumed record, or -1 if unknown.
        committed_leader_epoch: i32 [6..] = -1,
        committed_metadata: Option<&'a str> [0..] nullable [0..],
    }
}

message! {
    response OffsetCommit;

    OffsetCommitResponse<'a> {
        throttle_time_ms: i32 [3..],
        topics: Array<'a, OffsetCommitResponseTopic<'a>> [0..],
    }

    OffsetCommitResponseTopic<'a> {
        name: &'a str [0..=9],
        topic_id: TopicId [10..],
        partitions: Array<'a, OffsetCommitResponsePartition> [0..],
    }

    OffsetCommitResponsePartition {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
    }
}
