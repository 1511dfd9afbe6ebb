//! MirrorPair: reads and changes which topics belong to a pair of clusters. Only corelog has it.

use corelog_base::{
    CollectTree, Exclusion, PairChange, PairPattern, SettingsUpdate, SourceSetting, SourceSettings,
    TopicId, UnmirroredTopic,
};

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

const SET_PATTERN: i8 = 1;
const REMOVE_PATTERN: i8 = 2;
const EXCLUDE: i8 = 3;
const INCLUDE: i8 = 4;
const FOLLOW_SETTINGS: i8 = 5;

message! {
    request MirrorPair => MirrorPairResponse<'a>;

    /// The broker makes the changes before it reads.
    MirrorPairRequest<'a> {
        timeout_ms: i32 [0..] = 60_000,
        changes: Array<'a, PairChangeData<'a>> [0..],
        list_patterns: bool [0..],
        /// The names to describe. The topics need not exist.
        topics: Array<'a, &'a str> [0..],
    }

    /// See [`PairChange`]. Each kind leaves the fields of the others at their defaults.
    PairChangeData<'a> {
        kind: i8 [0..],
        pattern: PairPatternData<'a> [0..],
        topic: &'a str [0..],
        source: TopicId [0..],
        revision: u32 [0..],
        values: Array<'a, PairValueData<'a>> [0..],
        source_settings: Array<'a, SourceSettingData<'a>> [0..],
        replaces_overrides: bool [0..],
    }

    PairPatternData<'a> {
        source_cluster: &'a str [0..],
        pattern: &'a str [0..],
        unmirrored: Array<'a, UnmirroredTopicData<'a>> [0..],
    }

    UnmirroredTopicData<'a> {
        topic: &'a str [0..],
        message: &'a str [0..],
        remedy: &'a str [0..],
    }

    PairValueData<'a> {
        key: &'a str [0..],
        value: &'a str [0..],
    }

    /// See [`SourceSetting`].
    SourceSettingData<'a> {
        key: &'a str [0..],
        value: &'a str [0..],
        last_followed: &'a str [0..],
        is_overridden: bool [0..],
    }
}

message! {
    response MirrorPair;

    /// `changes` and `topics` have the order of the request.
    MirrorPairResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// Of the whole request, which then has changed nothing.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        /// False below the feature level at which a cluster stores these facts.
        stores_facts: bool [0..],
        changes: Array<'a, PairChangeResult<'a>> [0..],
        patterns: Array<'a, PairPatternData<'a>> [0..],
        topics: Array<'a, PairTopicResult<'a>> [0..],
    }

    PairChangeResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }

    PairTopicResult<'a> {
        error_code: ErrorCode [0..],
        /// See [`Exclusion::to_parts`].
        exclusion: i8 [0..],
        excluded_source: TopicId [0..],
        source_settings: Array<'a, SourceSettingData<'a>> [0..],
    }
}

impl MirrorPairRequest<'_> {
    /// The most changes, and the most topics, of one request.
    pub const PARTS_MAX: usize = 500;
}

impl<'a> PairChangeData<'a> {
    /// An exclusion is sent as [`Exclusion::Requested`]: only the controller records deletions.
    pub fn of(change: &'a PairChange) -> Self {
        let of_pattern = |kind, pattern| Self {
            kind,
            pattern,
            ..Default::default()
        };
        let of_topic = |kind, topic: &'a str| Self {
            kind,
            topic,
            ..Default::default()
        };
        match change {
            PairChange::SetPattern(pattern, unmirrored) => {
                of_pattern(SET_PATTERN, PairPatternData::of(pattern, unmirrored))
            }
            PairChange::RemovePattern(pattern) => {
                of_pattern(REMOVE_PATTERN, PairPatternData::of(pattern, &[]))
            }
            PairChange::Exclude(topic, _) => of_topic(EXCLUDE, topic),
            PairChange::Include(topic) => of_topic(INCLUDE, topic),
            PairChange::FollowSettings(update) => Self {
                source: update.source,
                revision: update.revision,
                values: (update.values.iter())
                    .map(|(key, value)| PairValueData { key, value })
                    .collect(),
                source_settings: SourceSettingData::of_all(&update.source_settings),
                replaces_overrides: update.replaces_overrides,
                ..of_topic(FOLLOW_SETTINGS, &update.topic)
            },
        }
    }

    /// `None` if the kind is not known.
    pub fn to_change(&self) -> Option<PairChange> {
        let topic = self.topic.to_owned();
        let (pattern, unmirrored) = self.pattern.to_pattern();
        Some(match self.kind {
            SET_PATTERN => PairChange::SetPattern(pattern, unmirrored),
            REMOVE_PATTERN => PairChange::RemovePattern(pattern),
            EXCLUDE => PairChange::Exclude(topic, Exclusion::Requested),
            INCLUDE => PairChange::Include(topic),
            FOLLOW_SETTINGS => PairChange::FollowSettings(SettingsUpdate {
                topic,
                source: self.source,
                revision: self.revision,
                values: (self.values.iter())
                    .map(|one| (one.key.to_owned(), one.value.to_owned()))
                    .collect_tree(),
                source_settings: SourceSettingData::to_settings(&self.source_settings),
                replaces_overrides: self.replaces_overrides,
            }),
            _ => return None,
        })
    }
}

impl<'a> PairPatternData<'a> {
    pub fn of(pattern: &'a PairPattern, unmirrored: &'a [UnmirroredTopic]) -> Self {
        let unmirrored = unmirrored.iter().map(|one| UnmirroredTopicData {
            topic: &one.topic,
            message: &one.message,
            remedy: &one.remedy,
        });
        Self {
            source_cluster: &pattern.source_cluster,
            pattern: &pattern.pattern,
            unmirrored: unmirrored.collect(),
        }
    }

    pub fn to_pattern(&self) -> (PairPattern, Vec<UnmirroredTopic>) {
        let pattern = PairPattern {
            source_cluster: self.source_cluster.to_owned(),
            pattern: self.pattern.to_owned(),
        };
        let unmirrored = self.unmirrored.iter().map(|one| UnmirroredTopic {
            topic: one.topic.to_owned(),
            message: one.message.to_owned(),
            remedy: one.remedy.to_owned(),
        });
        (pattern, unmirrored.collect())
    }
}

impl<'a> SourceSettingData<'a> {
    pub fn of_all(settings: &'a SourceSettings) -> Array<'a, Self> {
        let each = settings.iter().map(|(key, setting)| Self {
            key,
            value: &setting.value,
            last_followed: &setting.last_followed,
            is_overridden: setting.is_overridden,
        });
        each.collect()
    }

    pub fn to_settings(all: &Array<'a, Self>) -> SourceSettings {
        let each = all.iter().map(|one| {
            let setting = SourceSetting {
                value: one.value.to_owned(),
                last_followed: one.last_followed.to_owned(),
                is_overridden: one.is_overridden,
            };
            (one.key.to_owned(), setting)
        });
        each.collect_tree()
    }
}
