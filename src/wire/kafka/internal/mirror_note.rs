//! The mirror's note on a group's offset in one partition. Only corelog writes this record.

use corelog_base::TopicId;

use super::stored::{key, value};

key! {
    10_000;

    /// The key of the mirror's note on a group's offset in one partition.
    MirrorNoteKey<'a> {
        group: &'a str [0],
        topic_id: TopicId [0],
        partition: i32 [0],
    }
}

value! {
    0..=0, flexible 0;

    /// The state that the mirror process keeps about a group's offset in one partition.
    MirrorNoteValue<'a> {
        /// The note, which is opaque to brokers.
        note: &'a [u8] [0..],
    }
}
