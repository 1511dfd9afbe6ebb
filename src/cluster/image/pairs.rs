//! The topics that this cluster shares with others: patterns, exclusions, and the sources' settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use corelog_base::{
    Exclusion, PairChange, PairPattern, Role, SettingsUpdate, SourceSettings, UnmirroredTopic,
};

use super::{Change, Image, Topic};

/// The facts that outlive a topic, or precede it.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Pairs {
    patterns: BTreeMap<PairPattern, Vec<UnmirroredTopic>>,
    exclusions: BTreeMap<String, Exclusion>,
}

impl Pairs {
    /// The mirror process that has reported the topic may no longer run.
    fn withdraw_findings(&mut self, topic: &str) {
        for unmirrored in self.patterns.values_mut() {
            unmirrored.retain(|finding| finding.topic != topic);
        }
    }
}

impl Topic {
    /// The settings of its source, as the mirror process last stored them. On a writable topic, a
    /// value that a client sets replaces the stored one.
    pub fn source_settings(&self) -> &SourceSettings {
        &self.source_settings
    }

    /// Whether it is a mirror whose operator has set a shorter retention than its source has.
    pub fn has_own_retention(&self) -> bool {
        self.is_mirror() && self.shortened_retention().next().is_some()
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.mirror()
            .is_some_and(|target| target.role == Role::Mirror)
    }

    /// The keys that an operator has set below the source's values, with those values.
    pub(crate) fn shortened_retention(&self) -> impl Iterator<Item = (&String, &String)> {
        // -1 is no limit.
        let limit = |value: &String| value.parse().unwrap_or(u64::MAX);
        self.source_settings
            .iter()
            .filter_map(move |(key, source)| {
                let is_shorter = limit(self.configs.get(key)?) < limit(&source.value);
                (source.is_overridden && is_shorter).then_some((key, &source.value))
            })
    }
}

impl Image {
    /// The patterns of all mirror processes, each with the topics for which it found no mirror.
    pub fn pair_patterns(&self) -> &BTreeMap<PairPattern, Vec<UnmirroredTopic>> {
        &self.pairs.patterns
    }

    /// The topics that get no mirror, by name.
    pub fn mirror_exclusions(&self) -> &BTreeMap<String, Exclusion> {
        &self.pairs.exclusions
    }

    /// The findings of all patterns.
    pub fn unmirrored_topics(&self) -> impl Iterator<Item = &UnmirroredTopic> {
        self.pairs.patterns.values().flatten()
    }

    pub(super) fn change_pair(&mut self, change: &PairChange) -> Change {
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
                let id = self.names[update.topic.as_str()];
                let topic = self.topics.get_mut(&id).expect("the topic is there");
                Arc::make_mut(topic).source_settings = update.source_settings.clone();
                return Change::TopicConfigured { topic: id };
            }
        }
        Change::Nothing
    }

    /// The changes that make the present state. Exclusions come first: they remove findings.
    pub(super) fn pair_changes(&self) -> Vec<PairChange> {
        let mut changes = Vec::new();
        for (topic, exclusion) in &self.pairs.exclusions {
            changes.push(PairChange::Exclude(topic.clone(), *exclusion));
        }
        for (pattern, unmirrored) in &self.pairs.patterns {
            changes.push(PairChange::SetPattern(pattern.clone(), unmirrored.clone()));
        }
        for topic in self
            .topics()
            .filter(|topic| !topic.source_settings.is_empty())
        {
            changes.push(PairChange::FollowSettings(SettingsUpdate {
                topic: topic.name.clone(),
                source_settings: topic.source_settings.clone(),
                ..SettingsUpdate::default()
            }));
        }
        changes
    }
}
