//! The metadata of a *pair*, two clusters that mirror topics between them: patterns, exclusions and
//! the source's settings. The topics' roles are stored separately.
//!
//! `mirror run` stores each pattern with up to 20 topics that health warns of, and 2 MiB in all.
//!
//! A name is excluded by `mirror exclude`, or by the controller in the entry that deletes a topic
//! with a target. Beyond 50,000 names, deletions are not recorded. `mirror run` reads the
//! exclusions after it has listed the topics, and the quorum confirms that read.
//!
//! `mirror run` and the switches store the source's retention, and each setting in which the mirror
//! differs. They do so in one entry with the mirror's settings, and only at the target's revision.
//! The controller marks a retention as overridden when any other request sets it.

use std::collections::BTreeMap;

use crate::TopicId;

/// An idempotent change to the patterns, exclusions or followed settings of a pair of mirrored
/// clusters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PairChange {
    /// Adds a pattern, or replaces its list of unmirrored topics.
    SetPattern(PairPattern, Vec<UnmirroredTopic>),
    RemovePattern(PairPattern),
    /// Excludes the topic with this name from mirroring.
    Exclude(String, MirrorExclusion),
    /// Removes the exclusion of the topic with this name.
    Include(String),
    /// Updates the settings of a mirror to follow those of its source.
    FollowSettings(MirrorSettingsUpdate),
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
    /// The reason, as a sentence that names the topic and has no full stop.
    pub message: String,
    /// The action that an operator should take.
    pub remedy: String,
}

/// The reason why a topic is excluded from mirroring. Each id is the topic's id in the other
/// cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorExclusion {
    /// An operator requested the exclusion. It applies to any topic of that name.
    Requested,
    /// The topic was deleted in this cluster while producers wrote to the other cluster.
    MirrorDeleted(TopicId),
    /// The topic was deleted in this cluster while it was writable.
    PromotedDeleted(TopicId),
}

/// New settings for a mirror, together with those of its source.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MirrorSettingsUpdate {
    pub topic: String,
    /// The topic's id in the other cluster.
    pub source: TopicId,
    /// The revision that the mirror's target must have, so that a stale request changes nothing.
    pub revision: u32,
    /// The values to set on the mirror, by key.
    pub values: BTreeMap<String, String>,
    /// The source's settings, which replace all stored ones. The controller decides
    /// [`SourceSetting::is_overridden`].
    pub source_settings: SourceSettings,
    /// Whether `values` also replace a retention that an operator has set on the mirror.
    pub replaces_overrides: bool,
}

/// The source's retention, and each other setting in which a mirror differs from it, by key.
pub type SourceSettings = BTreeMap<String, SourceSetting>;

/// One setting of a mirror's source.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct SourceSetting {
    /// The value at the source.
    pub value: String,
    /// The mirror's value before it began to differ from the source's.
    pub last_followed: String,
    /// Whether an operator has set a different value on the mirror.
    pub is_overridden: bool,
}

impl SourceSetting {
    /// The keys that an operator may override on a mirror.
    pub const RETENTION_KEYS: [&str; 2] = ["retention.bytes", "retention.ms"];
}

impl MirrorExclusion {
    /// Returns the number and the topic id with which the exclusion is stored and sent. The number
    /// is never 0.
    pub fn to_parts(self) -> (i8, TopicId) {
        match self {
            Self::Requested => (1, TopicId::ZERO),
            Self::MirrorDeleted(source) => (2, source),
            Self::PromotedDeleted(source) => (3, source),
        }
    }

    /// Decodes the result of [`MirrorExclusion::to_parts`]. Returns `None` for an unknown number.
    pub fn from_parts(number: i8, source: TopicId) -> Option<Self> {
        match number {
            1 => Some(Self::Requested),
            2 => Some(Self::MirrorDeleted(source)),
            3 => Some(Self::PromotedDeleted(source)),
            _ => None,
        }
    }
}
