//! What a cluster stores about the topics that it shares with another cluster, beside their roles.

use std::collections::BTreeMap;

use crate::TopicId;

/// A change of these facts. It may be repeated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PairChange {
    /// Adds a pattern, or replaces its findings.
    SetPattern(PairPattern, Vec<UnmirroredTopic>),
    RemovePattern(PairPattern),
    /// Keeps the topic with this name from getting a mirror.
    Exclude(String, Exclusion),
    /// Removes the exclusion of the topic with this name.
    Include(String),
    FollowSettings(SettingsUpdate),
}

/// A pattern of topic names that a mirror process has been started with.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PairPattern {
    /// The id of the other cluster.
    pub source_cluster: String,
    pub pattern: String,
}

/// A topic that matches a pattern, and whose records don't reach the other cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UnmirroredTopic {
    pub topic: String,
    /// A sentence without its full stop, which names the topic.
    pub message: String,
    pub remedy: String,
}

/// The reason why a topic gets no mirror. The ids are those of the topic in the other cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exclusion {
    /// An operator has asked for it. It holds for any topic of that name.
    Requested,
    /// The topic was deleted here while the other cluster took its writes.
    MirrorDeleted(TopicId),
    /// The topic was deleted here while it was writable.
    PromotedDeleted(TopicId),
}

/// New settings for a mirror, together with those of its source.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct SettingsUpdate {
    pub topic: String,
    /// The topic's id in the other cluster.
    pub source: TopicId,
    /// The revision that the mirror's target must have. So a late request changes nothing.
    pub revision: u32,
    /// The values to set on the mirror, by key.
    pub values: BTreeMap<String, String>,
    /// Replaces all that are stored. The controller decides [`SourceSetting::is_overridden`].
    pub source_settings: SourceSettings,
    /// Whether `values` also replace a retention that an operator has set on the mirror.
    pub replaces_overrides: bool,
}

/// The source's retention, and each other setting in which a mirror differs from it, by key.
pub type SourceSettings = BTreeMap<String, SourceSetting>;

/// One setting of a mirror's source.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct SourceSetting {
    pub value: String,
    /// The mirror's value before it began to differ.
    pub last_followed: String,
    /// An operator has set another value on the mirror.
    pub is_overridden: bool,
}

impl SourceSetting {
    /// The keys that an operator may override on a mirror.
    pub const RETENTION_KEYS: [&str; 2] = ["retention.bytes", "retention.ms"];
}

impl Exclusion {
    /// Its number and its topic id, as they are stored and sent. No exclusion has the number 0.
    pub fn to_parts(self) -> (i8, TopicId) {
        match self {
            Self::Requested => (1, TopicId::ZERO),
            Self::MirrorDeleted(source) => (2, source),
            Self::PromotedDeleted(source) => (3, source),
        }
    }

    pub fn from_parts(number: i8, source: TopicId) -> Option<Self> {
        match number {
            1 => Some(Self::Requested),
            2 => Some(Self::MirrorDeleted(source)),
            3 => Some(Self::PromotedDeleted(source)),
            _ => None,
        }
    }
}
