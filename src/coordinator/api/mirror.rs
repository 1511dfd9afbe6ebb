//! The mirror's requests to a group's coordinator, and their replies.

use corelog_base::{MirrorRole, Offset, TopicId};
use corelog_wire::kafka::OffsetAuthor;

/// A topic's role in mirroring, according to the metadata. The default is that of an ordinary
/// topic.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct TopicRole {
    pub role: MirrorRole,
    /// The generation of the topic's mirror target.
    pub generation: u32,
    /// The revision of the topic's mirror target.
    pub revision: u32,
}

/// The mirror's conditional writes to one group. Each is applied or skipped on its own.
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
    /// The revision that the topic's mirror target must have.
    pub revision: u32,
    /// The offset that must currently be committed, or `None` if there must be none.
    pub expected: Option<Offset>,
    /// The new offset. `None` deletes the offset.
    pub offset: Option<Offset>,
    pub metadata: String,
}

/// A compare-and-set of the mirror's note on one partition. An empty value means no note.
#[derive(Clone, PartialEq, Debug)]
pub struct NoteChange {
    pub topic: TopicId,
    pub partition: i32,
    pub expected: Vec<u8>,
    pub note: Vec<u8>,
}

/// The committed offsets and the mirror's notes of one group.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct MirrorGroupView {
    pub offsets: Vec<AuthoredOffset>,
    /// The mirror's notes, each with its topic and partition.
    pub notes: Vec<(String, i32, Vec<u8>)>,
}

/// A committed offset, and whether a client or the mirror has written it.
#[derive(Clone, PartialEq, Debug)]
pub struct AuthoredOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub metadata: String,
    pub author: OffsetAuthor,
}
