//! The mirror's note on one group's offset in one partition. The destination's coordinator stores
//! it for both directions. It is JSON, so keys may be added.

use serde::{Deserialize, Serialize};

use crate::difference::SwitchDirection;

/// The offsets of both clusters when the mirror last compared them.
///
/// Kafka and share groups store no author. There, an offset belongs to the mirror while it has a
/// value of this note.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OffsetNote {
    /// The destination is the sender.
    #[serde(skip_serializing_if = "is_default")]
    pub is_back: bool,
    /// The sender's offset.
    pub sent: Option<i64>,
    /// The source's offset when `promote --reverse` began the way back of a writable topic.
    #[serde(skip_serializing_if = "is_default")]
    pub reversed: Option<i64>,
    /// The receiver's last offset that the mirror may replace.
    pub held: Option<i64>,
    /// The offset of a write that may have arrived. It is noted before the write.
    #[serde(skip_serializing_if = "is_default")]
    pub pending: Option<i64>,
    /// The offset that a client had committed at the receiver when the sender's offset changed.
    #[serde(skip_serializing_if = "is_default")]
    pub conflict: Option<i64>,
    /// A share group has acknowledged all offsets from `sent` up to this one, exclusive.
    #[serde(skip_serializing_if = "is_default")]
    pub acknowledged_end: Option<i64>,
    /// `held` is from before the last switch.
    #[serde(skip_serializing_if = "is_default")]
    pub is_earlier: bool,
    /// The receiver's offset is older than the first note, and its author is still unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unknown: bool,
    /// Members have read the topic at the receiver since the sender's last commit.
    #[serde(skip_serializing_if = "is_default")]
    pub had_members: bool,
}

impl OffsetNote {
    /// Reads a note for the given direction. None if it can't be read.
    pub(super) fn decode(bytes: &[u8], direction: SwitchDirection) -> Option<Self> {
        let note: Self = serde_json::from_slice(bytes).ok()?;
        let is_back = direction == SwitchDirection::ToSource;
        if note.is_back == is_back {
            return Some(note);
        }
        Some(Self {
            is_back,
            sent: note.pending.or(note.held),
            held: note.reversed.or(note.sent),
            is_earlier: true,
            ..Self::default()
        })
    }

    pub(super) fn encode(&self, direction: SwitchDirection) -> Vec<u8> {
        let note = Self {
            is_back: direction == SwitchDirection::ToSource,
            ..self.clone()
        };
        serde_json::to_vec(&note).expect("a note has only strings as keys")
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
