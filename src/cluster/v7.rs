//! The on-disk records for mirror patterns, exclusions and source settings, from feature level 7
//! on. The format is frozen: a change needs a new version.

use corelog_base::{
    CollectTree, MirrorExclusion, MirrorSettingsUpdate, PairChange, PairPattern, SourceSetting,
    TopicId, UnmirroredTopic,
};
use rkyv::{Archive, Deserialize, Serialize};

use crate::record::MetadataSnapshot;
use crate::v6::SnapshotV6;
use crate::{Error, ErrorKind};

/// The on-disk form of a [`PairChange`].
#[derive(Archive, Serialize, Deserialize)]
pub(crate) enum PairChangeV1 {
    /// Sets a pattern. Holds the source cluster's id and the pattern, and then the name, message
    /// and remedy of each unmirrored topic.
    SetPattern([String; 2], Vec<[String; 3]>),
    /// Removes a pattern. Holds the source cluster's id and the pattern.
    RemovePattern([String; 2]),
    /// Excludes a topic from mirroring. Holds its name and the result of
    /// [`MirrorExclusion::to_parts`].
    Exclude(String, i8, [u8; 16]),
    /// Removes the exclusion of the topic with this name.
    Include(String),
    /// Stores the settings of a mirror's source topic.
    FollowSettings(SettingsUpdateV1),
}

/// The on-disk form of a [`MirrorSettingsUpdate`].
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SettingsUpdateV1 {
    topic: String,
    source: [u8; 16],
    revision: u32,
    values: Vec<(String, String)>,
    source_settings: Vec<SourceSettingV1>,
    replaces_overrides: bool,
}

/// The on-disk form of a [`SourceSetting`], with its config name.
#[derive(Archive, Serialize, Deserialize)]
struct SourceSettingV1 {
    key: String,
    value: String,
    last_followed: String,
    is_overridden: bool,
}

/// The on-disk form of a [`MetadataSnapshot`] at feature level 7. It adds mirror patterns,
/// exclusions and source settings.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV7 {
    /// The fields of the previous version.
    base: SnapshotV6,
    pairs: Vec<PairChangeV1>,
}

impl From<PairChange> for PairChangeV1 {
    fn from(change: PairChange) -> Self {
        let key = |pattern: PairPattern| [pattern.source_cluster, pattern.pattern];
        match change {
            PairChange::SetPattern(pattern, unmirrored) => {
                let texts =
                    |finding: UnmirroredTopic| [finding.topic, finding.message, finding.remedy];
                Self::SetPattern(key(pattern), unmirrored.into_iter().map(texts).collect())
            }
            PairChange::RemovePattern(pattern) => Self::RemovePattern(key(pattern)),
            PairChange::Exclude(topic, exclusion) => {
                let (number, source) = exclusion.to_parts();
                Self::Exclude(topic, number, source.0)
            }
            PairChange::Include(topic) => Self::Include(topic),
            PairChange::FollowSettings(update) => Self::FollowSettings(update.into()),
        }
    }
}

impl TryFrom<PairChangeV1> for PairChange {
    type Error = Error;

    fn try_from(change: PairChangeV1) -> Result<Self, Error> {
        let to_pattern = |[source_cluster, pattern]: [String; 2]| PairPattern {
            source_cluster,
            pattern,
        };
        let finding = |[topic, message, remedy]: [String; 3]| UnmirroredTopic {
            topic,
            message,
            remedy,
        };
        Ok(match change {
            PairChangeV1::SetPattern(key, texts) => {
                Self::SetPattern(to_pattern(key), texts.into_iter().map(finding).collect())
            }
            PairChangeV1::RemovePattern(key) => Self::RemovePattern(to_pattern(key)),
            PairChangeV1::Exclude(topic, number, source) => {
                let unknown =
                    || Error::new(ErrorKind::Malformed, "a topic has an unknown exclusion");
                let exclusion = MirrorExclusion::from_parts(number, TopicId(source));
                Self::Exclude(topic, exclusion.ok_or_else(unknown)?)
            }
            PairChangeV1::Include(topic) => Self::Include(topic),
            PairChangeV1::FollowSettings(update) => Self::FollowSettings(update.into()),
        })
    }
}

impl From<MirrorSettingsUpdate> for SettingsUpdateV1 {
    fn from(update: MirrorSettingsUpdate) -> Self {
        let stored = |(key, setting): (String, SourceSetting)| SourceSettingV1 {
            key,
            value: setting.value,
            last_followed: setting.last_followed,
            is_overridden: setting.is_overridden,
        };
        Self {
            topic: update.topic,
            source: update.source.0,
            revision: update.revision,
            values: update.values.into_iter().collect(),
            source_settings: update.source_settings.into_iter().map(stored).collect(),
            replaces_overrides: update.replaces_overrides,
        }
    }
}

impl From<SettingsUpdateV1> for MirrorSettingsUpdate {
    fn from(update: SettingsUpdateV1) -> Self {
        let source_settings = update.source_settings.into_iter().map(|stored| {
            let setting = SourceSetting {
                value: stored.value,
                last_followed: stored.last_followed,
                is_overridden: stored.is_overridden,
            };
            (stored.key, setting)
        });
        Self {
            topic: update.topic,
            source: TopicId(update.source),
            revision: update.revision,
            values: update.values.into_iter().collect_tree(),
            source_settings: source_settings.collect_tree(),
            replaces_overrides: update.replaces_overrides,
        }
    }
}

impl From<&MetadataSnapshot> for SnapshotV7 {
    fn from(snapshot: &MetadataSnapshot) -> Self {
        Self {
            base: SnapshotV6::from(snapshot),
            pairs: snapshot.pairs.iter().cloned().map(Into::into).collect(),
        }
    }
}

impl TryFrom<SnapshotV7> for MetadataSnapshot {
    type Error = Error;

    fn try_from(stored: SnapshotV7) -> Result<Self, Error> {
        let pairs = stored.pairs.into_iter().map(PairChange::try_from);
        Ok(Self {
            pairs: pairs.collect::<Result<_, _>>()?,
            ..Self::try_from(stored.base)?
        })
    }
}
