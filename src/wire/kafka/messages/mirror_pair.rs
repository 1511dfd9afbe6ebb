//! MirrorPair: reads and changes which topics belong to a pair of clusters. Only corelog has it.

use corelog_base::{
    CollectTree, MirrorExclusion, MirrorSettingsUpdate, PairChange, PairPattern, SourceSetting,
    SourceSettings, TopicId, UnmirroredTopic,
};

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

/// The `kind` that encodes [`PairChange::SetPattern`].
const KIND_SET_PATTERN: i8 = 1;
/// The `kind` that encodes [`PairChange::RemovePattern`].
const KIND_REMOVE_PATTERN: i8 = 2;
/// The `kind` that encodes [`PairChange::Exclude`].
const KIND_EXCLUDE: i8 = 3;
/// The `kind` that encodes [`PairChange::Include`].
const KIND_INCLUDE: i8 = 4;
/// The `kind` that encodes [`PairChange::FollowSettings`].
const KIND_FOLLOW_SETTINGS: i8 = 5;

message! {
    request MirrorPair => MirrorPairResponse<'a>;

    /// Changes and reads the patterns, exclusions and source settings of a pair of mirrored
    /// clusters. The changes are applied first.
    MirrorPairRequest<'a> {
        timeout_ms: i32 [0..] = 60_000,
        changes: Array<'a, PairChangeData<'a>> [0..],
        list_patterns: bool [0..],
        /// The names to describe. The topics need not exist.
        topics: Array<'a, &'a str> [0..],
    }

    /// The wire form of [`PairChange`]. Fields that its kind doesn't use keep their defaults.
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

    /// A pattern of mirrored topics, with the matching topics that are not being mirrored.
    PairPatternData<'a> {
        source_cluster: &'a str [0..],
        pattern: &'a str [0..],
        unmirrored: Array<'a, UnmirroredTopicData<'a>> [0..],
    }

    /// The wire form of [`UnmirroredTopic`]: a topic that is not being mirrored, with reason and
    /// remedy.
    UnmirroredTopicData<'a> {
        topic: &'a str [0..],
        message: &'a str [0..],
        remedy: &'a str [0..],
    }

    /// A setting to apply to a mirror topic.
    PairValueData<'a> {
        key: &'a str [0..],
        value: &'a str [0..],
    }

    /// The wire form of [`SourceSetting`]: one setting of a mirror's source topic.
    SourceSettingData<'a> {
        key: &'a str [0..],
        value: &'a str [0..],
        last_followed: &'a str [0..],
        is_overridden: bool [0..],
    }
}

message! {
    response MirrorPair;

    /// The results of MirrorPair. `changes` and `topics` are in request order.
    MirrorPairResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// The error of the whole request. If it is set, nothing was changed.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        /// Whether the cluster stores patterns, exclusions and source settings. A mirror refuses a
        /// cluster that doesn't.
        stores_facts: bool [0..],
        changes: Array<'a, PairChangeResult<'a>> [0..],
        patterns: Array<'a, PairPatternData<'a>> [0..],
        topics: Array<'a, PairTopicResult<'a>> [0..],
    }

    PairChangeResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }

    /// The exclusion and the source settings of one requested topic.
    PairTopicResult<'a> {
        error_code: ErrorCode [0..],
        /// The reason for the topic's exclusion, as [`MirrorExclusion::to_parts`] encodes it.
        exclusion: i8 [0..],
        excluded_source: TopicId [0..],
        source_settings: Array<'a, SourceSettingData<'a>> [0..],
    }
}

impl MirrorPairRequest<'_> {
    /// The maximum number of changes, and of topics, in one request.
    pub const PARTS_MAX: usize = 500;
}

impl<'a> PairChangeData<'a> {
    /// Converts a change. Any exclusion is sent as [`MirrorExclusion::Requested`], because only the
    /// controller records deletions.
    pub fn from_change(change: &'a PairChange) -> Self {
        let pattern_change = |kind, pattern| Self { kind, pattern, ..Default::default() };
        let topic_change = |kind, topic: &'a str| Self { kind, topic, ..Default::default() };

        match change {
            PairChange::SetPattern(pattern, unmirrored) => {
                pattern_change(KIND_SET_PATTERN, PairPatternData::from_pattern(pattern, unmirrored))
            }
            PairChange::RemovePattern(pattern) => {
                pattern_change(KIND_REMOVE_PATTERN, PairPatternData::from_pattern(pattern, &[]))
            }
            PairChange::Exclude(topic, _) => topic_change(KIND_EXCLUDE, topic),
            PairChange::Include(topic) => topic_change(KIND_INCLUDE, topic),
            PairChange::FollowSettings(update) => Self {
                source: update.source,
                revision: update.revision,
                values: (update.values.iter())
                    .map(|(key, value)| PairValueData { key, value })
                    .collect(),
                source_settings: SourceSettingData::from_settings(&update.source_settings),
                replaces_overrides: update.replaces_overrides,
                ..topic_change(KIND_FOLLOW_SETTINGS, &update.topic)
            },
        }
    }

    /// Converts back to a change. Returns `None` for an unknown kind.
    pub fn to_change(&self) -> Option<PairChange> {
        let topic = self.topic.to_owned();
        let (pattern, unmirrored) = self.pattern.to_pattern();

        Some(match self.kind {
            KIND_SET_PATTERN => PairChange::SetPattern(pattern, unmirrored),
            KIND_REMOVE_PATTERN => PairChange::RemovePattern(pattern),
            KIND_EXCLUDE => PairChange::Exclude(topic, MirrorExclusion::Requested),
            KIND_INCLUDE => PairChange::Include(topic),
            KIND_FOLLOW_SETTINGS => PairChange::FollowSettings(MirrorSettingsUpdate {
                topic,
                source: self.source,
                revision: self.revision,
                values: (self.values.iter())
                    .map(|entry| (entry.key.to_owned(), entry.value.to_owned()))
                    .collect_tree(),
                source_settings: SourceSettingData::to_settings(&self.source_settings),
                replaces_overrides: self.replaces_overrides,
            }),
            _ => return None,
        })
    }
}

impl<'a> PairPatternData<'a> {
    /// Converts a pattern and its unmirrored topics, and borrows their strings.
    pub fn from_pattern(pattern: &'a PairPattern, unmirrored: &'a [UnmirroredTopic]) -> Self {
        let unmirrored = unmirrored.iter().map(|entry| UnmirroredTopicData {
            topic: &entry.topic,
            message: &entry.message,
            remedy: &entry.remedy,
        });
        Self {
            source_cluster: &pattern.source_cluster,
            pattern: &pattern.pattern,
            unmirrored: unmirrored.collect(),
        }
    }

    /// Converts back to an owned pattern and its unmirrored topics.
    pub fn to_pattern(&self) -> (PairPattern, Vec<UnmirroredTopic>) {
        let pattern = PairPattern {
            source_cluster: self.source_cluster.to_owned(),
            pattern: self.pattern.to_owned(),
        };
        let unmirrored = self.unmirrored.iter().map(|entry| UnmirroredTopic {
            topic: entry.topic.to_owned(),
            message: entry.message.to_owned(),
            remedy: entry.remedy.to_owned(),
        });
        (pattern, unmirrored.collect())
    }
}

impl<'a> SourceSettingData<'a> {
    /// Converts a map of source settings to an array, in key order.
    pub fn from_settings(settings: &'a SourceSettings) -> Array<'a, Self> {
        let entries = settings.iter().map(|(key, setting)| Self {
            key,
            value: &setting.value,
            last_followed: &setting.last_followed,
            is_overridden: setting.is_overridden,
        });
        entries.collect()
    }

    /// Converts an array back to a map of source settings.
    pub fn to_settings(array: &Array<'a, Self>) -> SourceSettings {
        let entries = array.iter().map(|entry| {
            let setting = SourceSetting {
                value: entry.value.to_owned(),
                last_followed: entry.last_followed.to_owned(),
                is_overridden: entry.is_overridden,
            };
            (entry.key.to_owned(), setting)
        });
        entries.collect_tree()
    }
}
