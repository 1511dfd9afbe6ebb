//! The records in `__share_group_state` (KIP-932): a snapshot of a partition's delivery state,
//! followed by updates.

use super::stored::{key, value};
use crate::kafka::Array;
use corelog_base::TopicId;

key! {
    0;

    ShareSnapshotKey<'a> {
        group_id: &'a str [0],
        topic_id: TopicId [0],
        partition: i32 [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The complete delivery state of one partition in a share group.
    ShareSnapshotValue<'a> {
        snapshot_epoch: i32 [0..],
        state_epoch: i32 [0..],
        leader_epoch: i32 [0..],
        start_offset: i64 [0..],
        create_timestamp: i64 [0..],
        write_timestamp: i64 [0..],
        state_batches: Array<'a, ShareStateBatch> [0..],
        @tagged {
            /// The number of records from the start offset on whose delivery is complete, or -1 if
            /// unknown.
            0: delivery_complete_count: i32 [0..] = -1,
        }
    }

    /// A range of offsets with the same delivery state and count.
    ShareStateBatch {
        first_offset: i64 [0..],
        /// The last offset of the range, inclusive.
        last_offset: i64 [0..],
        /// The state: 0 available, 2 acknowledged, 3 archiving (KIP-1191), 4 archived.
        delivery_state: i8 [0..],
        delivery_count: i16 [0..],
    }
}

key! {
    1;

    ShareUpdateKey<'a> {
        group_id: &'a str [0],
        topic_id: TopicId [0],
        partition: i32 [0],
    }
}

value! {
    0..=0, flexible 0;

    /// A change to the delivery state since the snapshot.
    ShareUpdateValue<'a> {
        snapshot_epoch: i32 [0..],
        leader_epoch: i32 [0..],
        /// The new start offset, or -1 if it has not changed.
        start_offset: i64 [0..],
        state_batches: Array<'a, ShareStateBatch> [0..],
        @tagged {
            /// The number of records from the start offset on whose delivery is complete, or -1 if
            /// unknown.
            0: delivery_complete_count: i32 [0..] = -1,
        }
    }
}
