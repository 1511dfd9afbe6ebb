//! ShareFetch (KIP-932). Version 0 was a preview and is not supported.

use super::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint};
use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode, Records};
use corelog_base::TopicId;

message! {
    request ShareFetch => ShareFetchResponse<'a>;

    /// Acquires records for a share consumer, and acknowledges earlier ones.
    ShareFetchRequest<'a> {
        group_id: Option<&'a str> [0..] nullable [0..],
        member_id: Option<&'a str> [0..] nullable [0..],
        /// The session's epoch, which increases by 1 per request. 0 opens a session, and -1 closes
        /// it.
        share_session_epoch: i32 [0..],
        max_wait_ms: i32 [0..],
        min_bytes: i32 [0..],
        max_bytes: i32 [0..] = i32::MAX,
        /// The limit of acquired records. It may be exceeded up to the end of a batch.
        max_records: i32 [1..],
        batch_size: i32 [1..],
        /// The mode: 0 whole batches, 1 no more records than `max_records`.
        share_acquire_mode: i8 [2..],
        /// Whether any acknowledgement renews an acquisition lock.
        is_renew_ack: bool [2..],
        topics: Array<'a, ShareFetchTopic<'a>> [0..],
        forgotten_topics_data: Array<'a, ShareFetchForgottenTopic<'a>> [0..],
    }

    ShareFetchTopic<'a> {
        topic_id: TopicId [0..],
        partitions: Array<'a, ShareFetchPartition<'a>> [0..],
    }

    ShareFetchPartition<'a> {
        partition_index: i32 [0..],
        acknowledgement_batches: Array<'a, AcknowledgementBatch<'a>> [0..],
    }

    ShareFetchForgottenTopic<'a> {
        topic_id: TopicId [0..],
        partitions: Array<'a, i32> [0..],
    }
}

message! {
    response ShareFetch;

    ShareFetchResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        acquisition_lock_timeout_ms: i32 [1..],
        responses: Array<'a, ShareFetchableTopicResponse<'a>> [0..],
        node_endpoints: Array<'a, NodeEndpoint<'a>> [0..],
    }

    ShareFetchableTopicResponse<'a> {
        topic_id: TopicId [0..],
        partitions: Array<'a, ShareFetchPartitionData<'a>> [0..],
    }

    ShareFetchPartitionData<'a> {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        acknowledge_error_code: ErrorCode [0..],
        acknowledge_error_message: Option<&'a str> [0..] nullable [0..],
        current_leader: LeaderIdAndEpoch [0..],
        /// The record batches. Never null, because Kafka's own consumer rejects that.
        records: Records<'a> [0..] = Records::EMPTY,
        /// The offsets that this member has acquired. It must not deliver the other records.
        acquired_records: Array<'a, AcquiredRecords> [0..],
    }

    /// A range of offsets that a share consumer has acquired.
    AcquiredRecords {
        first_offset: i64 [0..],
        /// The last offset of the range, inclusive.
        last_offset: i64 [0..],
        delivery_count: i16 [0..],
    }
}
