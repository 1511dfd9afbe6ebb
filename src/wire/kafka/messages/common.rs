//! Structures that several messages share.

use crate::kafka::Array;
use crate::kafka::table::structure;

structure! {
    /// A broker's address, sent with errors that name a new leader.
    NodeEndpoint<'a> {
        node_id: i32 [0..],
        host: &'a str [0..],
        port: i32 [0..],
        rack: Option<&'a str> [0..] nullable [0..],
    }

    /// The current leader, at which a client should retry. Each field is -1 if unknown.
    LeaderIdAndEpoch {
        leader_id: i32 [0..] = -1,
        leader_epoch: i32 [0..] = -1,
    }

    /// A share consumer's acknowledgement of the records from `first_offset` through `last_offset`.
    AcknowledgementBatch<'a> {
        first_offset: i64 [0..],
        last_offset: i64 [0..],
        /// The type for each record, or one type for all: 0 gap, 1 accept, 2 release, 3 reject, 4
        /// renew.
        acknowledge_types: Array<'a, i8> [0..],
    }

    /// A setting, or a tag of a client.
    KeyValue<'a> {
        key: &'a str [0..],
        value: &'a str [0..],
    }
}
