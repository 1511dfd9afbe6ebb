//! The mirror's requests to a group's coordinator, and their replies.

use corelog_base::{Offset, Role, TopicId};
use corelog_wire::kafka::OffsetAuthor;

/// A topic's role by the metadata. The default is that of an ordinary topic.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct TopicRole {
    pub role: Role,
    pub generation: u32,
    pub revision: u32,
}

/// Conditional writes to one group. Each is applied or skipped on its own.
#[derive(Clone, PartialEq, Debug)]
pub struct MirrorWrite {
    pub group: String,
    pub offsets: Vec<OffsetChange>,
    pub notes: Vec<NoteChange>,
}

/// Replaces or deletes an offset of a mirrored topic, unless a client has committed it or a member
/// subscribes to the topic.
#[derive(Clone, PartialEq, Debug)]
pub struct OffsetChange {
    pub topic: TopicId,
    pub partition: i32,
    /// The revision that the topic's target must have.
    pub revision: u32,
    /// The offset that the group must have.
    pub expected: Option<Offset>,
    /// None deletes the offset.
    pub offset: Option<Offset>,
    pub metadata: String,
}

/// A compare-and-set of the mirror's note on one partition. No bytes stand for no note.
#[derive(Clone, PartialEq, Debug)]
pub struct NoteChange {
    pub topic: TopicId,
    pub partition: i32,
    pub expected: Vec<u8>,
    pub note: Vec<u8>,
}

/// All that the mirror reads of one group.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct MirrorView {
    pub offsets: Vec<AuthoredOffset>,
    /// Each with its topic and partition.
    pub notes: Vec<(String, i32, Vec<u8>)>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct AuthoredOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub metadata: String,
    pub author: OffsetAuthor,
}
