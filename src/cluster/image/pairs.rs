//! The metadata about mirroring between this cluster and others: topic patterns, exclusions, and
//! the settings of source topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use corelog_base::{
    MirrorExclusion, MirrorRole, MirrorSettingsUpdate, PairChange, PairPattern, SourceSettings,
    UnmirroredTopic,
};

use super::{MetadataChange, MetadataImage, TopicImage};

/// The mirroring metadata that is not stored with a topic, because it may precede or outlive the
/// topic.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct MirrorPairs {
    /// The topic patterns of the mirror processes, each with the matching topics that have no
    /// mirror.
    patterns: BTreeMap<PairPattern, Vec<UnmirroredTopic>>,
    /// The topics that are excluded from mirroring, by name.
    exclusions: BTreeMap<String, MirrorExclusion>,
}

impl MirrorPairs {
    /// Removes `topic` from the unmirrored topics of all patterns. The mirror process that reported
    /// it can't be relied on to do so, because it may no longer run.
    fn withdraw_findings(&mut self, topic: &str) {
        for unmirrored in self.patterns.values_mut() {
            unmirrored.retain(|finding| finding.topic != topic);
        }
    }
}

impl TopicImage {
    /// Returns the settings of the source topic, as the mirror process last stored them. On a
    /// writable topic, a value that a client sets replaces the stored one.
    pub fn source_settings(&self) -> &SourceSettings {
        &self.source_settings
    }

    /// Returns whether this is a mirror on which an operator has set a shorter retention than its
    /// source has.
    pub fn has_shortened_retention(&self) -> bool {
        self.is_mirror() && self.shortened_retention().next().is_some()
    }

    /// Returns whether the topic's target role is to mirror a topic of another cluster.
    pub fn is_mirror(&self) -> bool {
        self.mirror().is_some_and(|target| target.role == MirrorRole::Mirror)
    }

    /// Returns the configs that an operator has set lower than on the source, each with the
    /// source's value.
    pub(crate) fn shortened_retention(&self) -> impl Iterator<Item = (&String, &String)> {
        // -1 means no limit, and doesn't parse as a `u64`.
        let limit = |value: &String| value.parse().unwrap_or(u64::MAX);
        self.source_settings.iter().filter_map(move |(key, source)| {
            let is_shorter = limit(self.configs.get(key)?) < limit(&source.value);
            (source.is_overridden && is_shorter).then_some((key, &source.value))
        })
    }
}

impl MetadataImage {
    /// Returns the topic patterns of all mirror processes, each with the matching topics that have
    /// no mirror.
    pub fn pair_patterns(&self) -> &BTreeMap<PairPattern, Vec<UnmirroredTopic>> {
        &self.pairs.patterns
    }

    /// Returns the topics that are excluded from mirroring, by name.
    pub fn mirror_exclusions(&self) -> &BTreeMap<String, MirrorExclusion> {
        &self.pairs.exclusions
    }

    /// Returns the source topics that match a pattern but have no mirror.
    pub fn unmirrored_topics(&self) -> impl Iterator<Item = &UnmirroredTopic> {
        self.pairs.patterns.values().flatten()
    }

    /// Applies a change to the mirror patterns, the exclusions, or a topic's source settings.
    pub(super) fn apply_pair_change(&mut self, change: &PairChange) -> MetadataChange {
        let pairs = Arc::make_mut(&mut self.pairs);
        match change {
            PairChange::SetPattern(pattern, unmirrored) => {
                pairs.patterns.insert(pattern.clone(), unmirrored.clone());
            }
            PairChange::RemovePattern(pattern) => {
                pairs.patterns.remove(pattern);
            }
            PairChange::Exclude(topic, exclusion) => {
                pairs.exclusions.insert(topic.clone(), *exclusion);
                pairs.withdraw_findings(topic);
            }
            PairChange::Include(topic) => {
                pairs.exclusions.remove(topic);
                pairs.withdraw_findings(topic);
            }
            PairChange::FollowSettings(update) => {
                let id = self.topic_ids_by_name[update.topic.as_str()];
                let topic = self.topics.get_mut(&id).expect("the topic exists");
                Arc::make_mut(topic).source_settings = update.source_settings.clone();
                return MetadataChange::TopicConfigured { topic: id };
            }
        }

        MetadataChange::Nothing
    }

    /// Returns the changes that rebuild the current mirroring metadata, for a snapshot. Exclusions
    /// come first, because applying one removes findings.
    pub(super) fn pair_changes(&self) -> Vec<PairChange> {
        let mut changes = Vec::new();
        for (topic, exclusion) in &self.pairs.exclusions {
            changes.push(PairChange::Exclude(topic.clone(), *exclusion));
        }
        for (pattern, unmirrored) in &self.pairs.patterns {
            changes.push(PairChange::SetPattern(pattern.clone(), unmirrored.clone()));
        }

        for topic in self.topics().filter(|topic| !topic.source_settings.is_empty()) {
            changes.push(PairChange::FollowSettings(MirrorSettingsUpdate {
                topic: topic.name.clone(),
                source_settings: topic.source_settings.clone(),
                ..MirrorSettingsUpdate::default()
            }));
        }

        changes
    }
}
