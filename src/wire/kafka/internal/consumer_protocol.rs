//! The consumer protocol, which members of a classic group embed in the opaque bytes of JoinGroup
//! and SyncGroup.
//!
//! The broker decodes it when it migrates a group. A newer version is decoded as the newest known
//! one, because versions only add fields. Empty bytes mean an empty assignment.

use super::stored::value;
use crate::kafka::Array;
use crate::kafka::api::NEVER;

value! {
    0..=3, flexible NEVER, newer;

    /// A classic consumer's subscription, as sent in JoinGroup.
    ConsumerProtocolSubscription<'a> {
        topics: Array<'a, &'a str> [0..],
        /// Opaque data of the client's assignor.
        user_data: Option<&'a [u8]> [0..] nullable [0..],
        owned_partitions: Array<'a, ConsumerProtocolPartitions<'a>> [1..],
        /// The member's last generation, or -1 if unknown.
        generation_id: i32 [2..] = -1,
        rack_id: Option<&'a str> [3..] nullable [3..],
    }

    ConsumerProtocolPartitions<'a> {
        topic: &'a str [0..],
        partitions: Array<'a, i32> [0..],
    }
}

value! {
    0..=3, flexible NEVER, newer;

    /// A classic consumer's assignment, as sent in SyncGroup.
    ConsumerProtocolAssignment<'a> {
        assigned_partitions: Array<'a, ConsumerProtocolPartitions<'a>> [0..],
        /// Opaque data of the client's assignor.
        user_data: Option<&'a [u8]> [0..] nullable [0..],
    }
}
