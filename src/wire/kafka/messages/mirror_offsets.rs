//! MirrorOffsets: a group's offsets with their authors, and the mirror's conditional writes. Only
//! corelog has it.

use corelog_base::TopicId;

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request MirrorOffsets => MirrorOffsetsResponse<'a>;

    /// Conditionally writes a group's offsets and the mirror's notes, at the group's coordinator. A
    /// request without commits and notes reads them.
    MirrorOffsetsRequest<'a> {
        group_id: &'a str [0..],
        commits: Array<'a, MirrorOffsetsCommit<'a>> [0..],
        notes: Array<'a, MirrorOffsetsNoteChange<'a>> [0..],
    }

    /// An offset commit that applies only if the target's revision and the current offset are as
    /// expected.
    MirrorOffsetsCommit<'a> {
        topic_id: TopicId [0..],
        partition: i32 [0..],
        /// The revision that the topic's target must have.
        revision: u32 [0..],
        /// The offset that the group must have; -1 for none.
        expected: i64 [0..] = -1,
        /// The new offset, or -1 to delete it.
        offset: i64 [0..] = -1,
        metadata: &'a str [0..],
    }

    /// A compare-and-set of the mirror's note on one partition. Empty bytes mean no note.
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
        /// The error of the whole request.
        error_code: ErrorCode [0..],
        /// The number of commits and notes whose conditions did not hold.
        skipped_count: u32 [0..],
        /// The group's offsets. Like the notes, they are sent only in response to a read.
        offsets: Array<'a, MirrorOffsetsOffset<'a>> [0..],
        notes: Array<'a, MirrorOffsetsNote<'a>> [0..],
    }

    /// A committed offset, with its origin.
    MirrorOffsetsOffset<'a> {
        topic: &'a str [0..],
        partition: i32 [0..],
        offset: i64 [0..],
        metadata: &'a str [0..],
        /// The number of an [`OffsetAuthor`].
        author: i8 [0..],
    }

    /// The mirror's stored note on one partition of the group.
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
    /// Decodes the `author` field. Returns `None` for an unknown number.
    pub fn from_number(number: i8) -> Option<Self> {
        let authors = [Self::Unknown, Self::Mirror, Self::Client, Self::EarlierRole];
        authors.get(usize::try_from(number).ok()?).copied()
    }
}

impl MirrorOffsetsRequest<'_> {
    /// The maximum number of commits and notes in one request, together. Each becomes a record that
    /// repeats the group's id.
    pub const PARTS_MAX: usize = 1_000;
    pub const NOTE_BYTES_MAX: usize = 512;
}
