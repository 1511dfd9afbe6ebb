//! The mirror's note on a group's offset in one partition. Only corelog writes this record.

use corelog_base::TopicId;

use super::stored::{key, value};

key! {
    10_000;

    MirrorNoteKey<'a> {
        group: &'a str [0],
        topic_id: TopicId [0],
        partition: i32 [0],
    }
}

value! {
    0..=0, flexible 0;

    MirrorNoteValue<'a> {
        /// Brokers don't read it.
        note: &'a [u8] [0..],
    }
}
