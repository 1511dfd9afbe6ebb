//! The facts about pairs of clusters on disk, from level 7 on. Frozen: a change is a new version
//! beside it.

use corelog_base::{
    CollectTree, Exclusion, PairChange, PairPattern, SettingsUpdate, SourceSetting, TopicId,
    UnmirroredTopic,
};
use rkyv::{Archive, Deserialize, Serialize};

use crate::record::Snapshot;
use crate::v6::SnapshotV6;
use crate::{Error, Kind};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) enum PairChangeV1 {
    /// The cluster's id and the pattern; then topic, message and remedy of each finding.
    SetPattern([String; 2], Vec<[String; 3]>),
    RemovePattern([String; 2]),
    Exclude(String, i8, [u8; 16]),
    Include(String),
    FollowSettings(SettingsUpdateV1),
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SettingsUpdateV1 {
    topic: String,
    source: [u8; 16],
    revision: u32,
    values: Vec<(String, String)>,
    source_settings: Vec<SourceSettingV1>,
    replaces_overrides: bool,
}

#[derive(Archive, Serialize, Deserialize)]
struct SourceSettingV1 {
    key: String,
    value: String,
    last_followed: String,
    is_overridden: bool,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV7 {
    before: SnapshotV6,
    pairs: Vec<PairChangeV1>,
}

impl From<PairChange> for PairChangeV1 {
    fn from(change: PairChange) -> Self {
        let key = |pattern: PairPattern| [pattern.source_cluster, pattern.pattern];
        match change {
            PairChange::SetPattern(pattern, unmirrored) => {
                let texts = |one: UnmirroredTopic| [one.topic, one.message, one.remedy];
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
        let pattern = |[source_cluster, pattern]: [String; 2]| PairPattern {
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
                Self::SetPattern(pattern(key), texts.into_iter().map(finding).collect())
            }
            PairChangeV1::RemovePattern(key) => Self::RemovePattern(pattern(key)),
            PairChangeV1::Exclude(topic, number, source) => {
                let unknown = || Error::new(Kind::Malformed, "a topic has an unknown exclusion");
                let exclusion = Exclusion::from_parts(number, TopicId(source));
                Self::Exclude(topic, exclusion.ok_or_else(unknown)?)
            }
            PairChangeV1::Include(topic) => Self::Include(topic),
            PairChangeV1::FollowSettings(update) => Self::FollowSettings(update.into()),
        })
    }
}

impl From<SettingsUpdate> for SettingsUpdateV1 {
    fn from(update: SettingsUpdate) -> Self {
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

impl From<SettingsUpdateV1> for SettingsUpdate {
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

impl From<&Snapshot> for SnapshotV7 {
    fn from(image: &Snapshot) -> Self {
        Self {
            before: SnapshotV6::from(image),
            pairs: image.pairs.iter().cloned().map(Into::into).collect(),
        }
    }
}

impl TryFrom<SnapshotV7> for Snapshot {
    type Error = Error;

    fn try_from(image: SnapshotV7) -> Result<Self, Error> {
        let pairs = image.pairs.into_iter().map(PairChange::try_from);
        Ok(Self {
            pairs: pairs.collect::<Result<_, _>>()?,
            ..Self::try_from(image.before)?
        })
    }
}
