//! The records in `__consumer_offsets` for committed offsets and for classic groups.

use super::stored::{key, value};
use crate::kafka::Array;
use corelog_base::TopicId;

key! {
    1 or 0;

    /// The key of a group's committed offset in one partition.
    OffsetCommitKey<'a> {
        group: &'a str [0],
        topic: &'a str [0],
        partition: i32 [0],
    }
}

value! {
    0..=4, flexible 4;

    /// A committed offset.
    ///
    /// Kafka 4.2 writes version 4, or version 1 if the offset has its own expiry. Version 1 has no
    /// topic id, so corelog always writes version 4, with the expiry in a tag of its own.
    OffsetCommitValue<'a> {
        offset: i64 [0..],
        /// The leader epoch of the last consumed record, or -1 if unknown.
        leader_epoch: i32 [3..] = -1,
        metadata: &'a str [0..],
        commit_timestamp: i64 [0..],
        /// The time in ms at which the offset expires, or -1 if it lives as long as its group.
        expire_timestamp: i64 [1] = -1,
        @tagged {
            0: topic_id: TopicId [4..],
            /// corelog's equivalent of `expire_timestamp` in version 4.
            10_000: expires: i64 [4..] = -1,
            /// The generation of the topic's mirror role at the commit; -1 below feature level 7.
            10_001: role_generation: i32 [4..] = -1,
            /// Whether the mirror process committed the offset, rather than a client.
            10_002: is_mirrored: bool [4..],
        }
    }
}

key! {
    2;

    GroupMetadataKey<'a> {
        group: &'a str [0],
    }
}

value! {
    0..=4, flexible 4;

    /// The state and the members of a classic group. Kafka 4.2 writes version 3.
    GroupMetadataValue<'a> {
        protocol_type: &'a str [0..],
        generation: i32 [0..],
        /// The chosen protocol. It is null in an empty group, as is the leader.
        protocol: Option<&'a str> [0..] nullable [0..],
        leader: Option<&'a str> [0..] nullable [0..],
        /// The time in ms at which the group entered its state, or -1 if unknown.
        current_state_timestamp: i64 [2..] = -1,
        members: Array<'a, GroupMetadataMember<'a>> [0..],
    }

    GroupMetadataMember<'a> {
        member_id: &'a str [0..],
        group_instance_id: Option<&'a str> [3..] nullable [3..],
        client_id: &'a str [0..],
        client_host: &'a str [0..],
        /// The rebalance timeout in ms, or -1 to use the session timeout.
        rebalance_timeout: i32 [1..] = -1,
        /// The session timeout in ms.
        session_timeout: i32 [0..],
        subscription: &'a [u8] [0..],
        assignment: &'a [u8] [0..],
    }
}
