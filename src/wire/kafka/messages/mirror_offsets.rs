//! MirrorOffsets: a group's offsets with their authors, and the mirror's conditional writes. Only
//! corelog has it.

use corelog_base::TopicId;

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request MirrorOffsets => MirrorOffsetsResponse<'a>;

    /// Goes to the group's coordinator. A request without commits and notes reads the group.
    MirrorOffsetsRequest<'a> {
        group_id: &'a str [0..],
        commits: Array<'a, MirrorOffsetsCommit<'a>> [0..],
        notes: Array<'a, MirrorOffsetsNoteChange<'a>> [0..],
    }

    MirrorOffsetsCommit<'a> {
        topic_id: TopicId [0..],
        partition: i32 [0..],
        /// The revision that the topic's target must have.
        revision: u32 [0..],
        /// The offset that the group must have; -1 for none.
        expected: i64 [0..] = -1,
        /// -1 deletes the offset.
        offset: i64 [0..] = -1,
        metadata: &'a str [0..],
    }

    /// A compare-and-set. No bytes stand for no note.
    MirrorOffsetsNoteChange<'a> {
        topic_id: TopicId [0..],
        partition: i32 [0..],
        expected: &'a [u8] [0..],
        note: &'a [u8] [0..],
    }
}

message! {
    response MirrorOffsets;

    MirrorOffsetsResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// `UNSUPPORTED_VERSION` below feature level 7.
        error_code: ErrorCode [0..],
        /// The number of commits and notes whose conditions did not hold.
        skipped_count: u32 [0..],
        /// Only in the answer to a read, as are the notes.
        offsets: Array<'a, MirrorOffsetsOffset<'a>> [0..],
        notes: Array<'a, MirrorOffsetsNote<'a>> [0..],
    }

    MirrorOffsetsOffset<'a> {
        topic: &'a str [0..],
        partition: i32 [0..],
        offset: i64 [0..],
        metadata: &'a str [0..],
        /// See [`OffsetAuthor`].
        author: i8 [0..],
    }

    MirrorOffsetsNote<'a> {
        topic: &'a str [0..],
        partition: i32 [0..],
        note: &'a [u8] [0..],
    }
}

/// The origin of a committed offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetAuthor {
    /// The offset was committed below feature level 7.
    Unknown = 0,
    /// The mirror has committed it since the topic took its present role.
    Mirror = 1,
    /// A client has committed it since the topic took its present role.
    Client = 2,
    /// The offset was committed before the topic took its present role.
    EarlierRole = 3,
}

impl OffsetAuthor {
    pub fn of_number(number: i8) -> Option<Self> {
        let all = [Self::Unknown, Self::Mirror, Self::Client, Self::EarlierRole];
        all.get(usize::try_from(number).ok()?).copied()
    }
}

impl MirrorOffsetsRequest<'_> {
    /// The most commits and notes of one request, together. Each becomes a record that repeats the
    /// group's id.
    pub const PARTS_MAX: usize = 1_000;
    pub const NOTE_BYTES_MAX: usize = 512;
}
