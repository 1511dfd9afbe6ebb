//! Plans changes to the stored state of mirrored cluster pairs: topic patterns, exclusions, and the
//! source's settings.
//!
//! This state changes on request, and as a side effect of changes to topics.

use corelog_base::{
    CollectTree, MirrorExclusion, MirrorRole, MirrorSettingsUpdate, PairChange, PairPattern,
    SourceSetting, SourceSettings, TopicId, UnmirroredTopic,
};

use super::configs::{
    ConfigChange, ConfigOperation, ConfigResource, parse_topic_config, plan_config_records,
};
use crate::config::Configs;
use crate::record::{ConfigScope, ConfigsChanged, MetadataRecord};
use crate::{Error, ErrorKind, MetadataImage, TopicImage, check_topic_name};

/// The most bytes that all mirror patterns and their unmirrored topics may take, so that one
/// response can list them.
pub const PAIR_PATTERNS_BYTES_MAX: usize = 2 << 20;
/// The bytes that each pattern or unmirrored topic counts in addition to its strings.
const ENTRY_OVERHEAD_BYTES: usize = 100;
/// The most topics that can be excluded from mirroring.
const EXCLUSIONS_MAX: usize = 50_000;

/// Returns the records for a change of mirror patterns, exclusions or source settings, or none if
/// it is already in effect.
pub(super) fn plan_pair_change(
    image: &MetadataImage,
    change: &PairChange,
) -> Result<Vec<MetadataRecord>, Error> {
    let is_new = match change {
        PairChange::SetPattern(pattern, unmirrored) => {
            check_pattern_fits(image, pattern, unmirrored)?;
            image.pair_patterns().get(pattern) != Some(unmirrored)
        }
        PairChange::RemovePattern(pattern) => image.pair_patterns().contains_key(pattern),
        PairChange::Exclude(topic, exclusion) => {
            check_exclusion(image, topic)?;
            image.mirror_exclusions().get(topic) != Some(exclusion)
        }
        PairChange::Include(topic) => image.mirror_exclusions().contains_key(topic),
        PairChange::FollowSettings(update) => return plan_follow_settings(image, update),
    };

    Ok(Vec::from_iter(is_new.then(|| MetadataRecord::Pair(change.clone()))))
}

/// Returns the record that keeps a deleted topic from being mirrored again.
///
/// A deletion frees disk space, so it proceeds without this record if the list of exclusions is
/// full.
pub(super) fn exclude_deleted_topic(
    image: &MetadataImage,
    topic: &TopicImage,
) -> Option<MetadataRecord> {
    let target = topic.mirror()?;
    let exclusion = match target.role {
        MirrorRole::Writable => MirrorExclusion::PromotedDeleted(target.source),
        _ => MirrorExclusion::MirrorDeleted(target.source),
    };

    let fits = image.mirror_exclusions().len() < EXCLUSIONS_MAX;
    fits.then(|| MetadataRecord::Pair(PairChange::Exclude(topic.name.clone(), exclusion)))
}

/// Returns the record that clears a topic's exclusion and its reports as unmirrored, when the topic
/// gets a mirror target.
pub(super) fn end_exclusion(image: &MetadataImage, name: &str) -> Option<MetadataRecord> {
    let is_excluded = image.mirror_exclusions().contains_key(name);
    let is_reported = image.unmirrored_topics().any(|unmirrored| unmirrored.topic == name);
    (is_excluded || is_reported).then(|| MetadataRecord::Pair(PairChange::Include(name.to_owned())))
}

/// Returns the record that tracks which of a topic's mirrored settings a client has chosen itself.
///
/// `desired` has all of the topic's settings after the request. The `explicit` changes count as
/// chosen even if their value stays.
///
/// On a mirror, a chosen retention overrides the source's. On any other topic, a chosen value is no
/// longer a safeguard from its time as a mirror, so reverse mirroring follows it.
pub(super) fn record_chosen_settings(
    topic: &TopicImage,
    desired: &Configs,
    explicit: &[ConfigChange],
) -> Option<MetadataRecord> {
    let is_chosen = |key: &str| {
        topic.configs().get(key) != desired.get(key)
            || explicit.iter().any(|change| change.name == key)
    };

    let mut settings = topic.source_settings().clone();
    if topic.is_mirror() {
        for key in SourceSetting::RETENTION_KEYS {
            if let Some(source) = settings.get_mut(key).filter(|_| is_chosen(key)) {
                source.is_overridden = desired.get(key).is_some_and(|value| *value != source.value);
            }
        }
    } else {
        settings.retain(|key, _| desired.contains_key(key));
        for (key, source) in settings.iter_mut().filter(|(key, _)| is_chosen(key)) {
            *source = followed_setting(&desired[key]);
        }
    }

    source_settings_record(topic, settings)
}

/// Refuses to turn compaction on for a mirror whose source has none. It would remove records that
/// the source keeps, and no comparison of log ends would notice.
pub(super) fn check_mirror_compaction(
    image: &MetadataImage,
    records: &[MetadataRecord],
) -> Result<(), Error> {
    const POLICY: &str = "cleanup.policy";
    // No topic has this id, so it gets the defaults.
    let compacts_by_default = image.topic_settings(TopicId::ZERO).cleanup.compact;

    for record in records {
        if let MetadataRecord::ConfigsChanged(changed) = record
            && let ConfigScope::Topic(id) = changed.scope
            && let Some(policy) = changed.changes.get(POLICY)
            && policy.as_ref().map_or(compacts_by_default, |policy| policy.contains("compact"))
            && let Some(topic) = image.topic(id).filter(|topic| topic.is_mirror())
            // Until settings of the source are stored, its policy is not known.
            && !topic.source_settings().is_empty()
            // The source's policy is stored only while it differs from the mirror's.
            && !topic.settings().cleanup.compact
            && let source = topic.source_settings().get(POLICY)
            && !source.is_some_and(|source| source.value.contains("compact"))
        {
            let message = format!(
                "topic {} is a mirror, and compaction would remove records that its source keeps: \
                 set {POLICY} at the source, or promote the topic first",
                topic.name
            );
            return Err(Error::new(ErrorKind::InvalidConfig, message));
        }
    }

    Ok(())
}

/// Returns the records that give a mirror its source's retention where its own is shorter.
///
/// They accompany each promotion and failover, after which the topic has the only replicas of its
/// new records.
pub(super) fn restore_retention(topic: &TopicImage) -> Vec<MetadataRecord> {
    let mut settings = topic.source_settings().clone();
    for (key, value) in topic.shortened_retention() {
        settings.insert(key.clone(), followed_setting(value));
    }
    let Some(stored) = source_settings_record(topic, settings) else {
        return Vec::new();
    };

    let restored = MetadataRecord::ConfigsChanged(ConfigsChanged {
        scope: ConfigScope::Topic(topic.id),
        changes: (topic.shortened_retention())
            .map(|(key, value)| (key.clone(), Some(value.clone())))
            .collect_tree(),
    });
    vec![restored, stored]
}

/// Returns the records that apply the source topic's settings to its mirror, except those that a
/// client has overridden.
///
/// Fails with `Conflict` if the topic's mirror target has changed since the update was made.
fn plan_follow_settings(
    image: &MetadataImage,
    update: &MirrorSettingsUpdate,
) -> Result<Vec<MetadataRecord>, Error> {
    let expected = Some((MirrorRole::Mirror, update.source, update.revision));
    let topic = image.topic_named(&update.topic).filter(|topic| {
        topic.mirror().map(|target| (target.role, target.source, target.revision)) == expected
    });
    let Some(topic) = topic else {
        let message = format!("a command has changed the mirroring of topic {}", update.topic);
        return Err(Error::new(ErrorKind::Conflict, message));
    };

    let stays_overridden = |key: &str| {
        let stored = topic.source_settings().get(key);
        !update.replaces_overrides && stored.is_some_and(|stored| stored.is_overridden)
    };

    let mut settings = SourceSettings::new();
    for (key, source) in &update.source_settings {
        let value = parse_topic_config(key, Some(&source.value))?.1;
        let setting = SourceSetting {
            is_overridden: stays_overridden(key) && topic.configs().get(key) != Some(&value),
            last_followed: parse_topic_config(key, Some(&source.last_followed))?.1,
            value,
        };
        settings.insert(key.clone(), setting);
    }

    let followed = update.values.iter().filter(|(key, _)| !stays_overridden(key));
    let changes = Vec::from_iter(followed.map(|(key, value)| ConfigChange {
        name: key.clone(),
        operation: ConfigOperation::Set,
        value: Some(value.clone()),
    }));
    let resource = ConfigResource::Topic(update.topic.clone());
    let mut records = plan_config_records(image, &resource, &changes, false)?;
    // Drop the record that would mark these values as chosen by a client.
    records.retain(|record| !matches!(record, MetadataRecord::Pair(_)));

    records.extend(source_settings_record(topic, settings));
    Ok(records)
}

/// Returns the state of a setting whose `value` is the same on the source and the mirror.
fn followed_setting(value: &str) -> SourceSetting {
    SourceSetting { value: value.to_owned(), last_followed: value.to_owned(), is_overridden: false }
}

/// Returns the record that stores the source's settings for the topic, or `None` if they are
/// unchanged.
fn source_settings_record(
    topic: &TopicImage,
    source_settings: SourceSettings,
) -> Option<MetadataRecord> {
    (source_settings != *topic.source_settings()).then(|| {
        MetadataRecord::Pair(PairChange::FollowSettings(MirrorSettingsUpdate {
            topic: topic.name.clone(),
            source_settings,
            ..MirrorSettingsUpdate::default()
        }))
    })
}

/// Checks that all patterns stay within [`PAIR_PATTERNS_BYTES_MAX`] if this one is stored.
fn check_pattern_fits(
    image: &MetadataImage,
    pattern: &PairPattern,
    unmirrored: &[UnmirroredTopic],
) -> Result<(), Error> {
    let others = image.pair_patterns().iter().filter(|(other, _)| *other != pattern);
    let others_bytes: usize = others.map(|(other, topics)| pattern_bytes(other, topics)).sum();
    if others_bytes + pattern_bytes(pattern, unmirrored) <= PAIR_PATTERNS_BYTES_MAX {
        return Ok(());
    }

    let message = format!(
        "the patterns of all mirrors may take {PAIR_PATTERNS_BYTES_MAX} bytes: remove unused ones \
         with `corelog mirror exclude`"
    );
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

/// Returns the bytes that a pattern and its unmirrored topics count against the limit.
fn pattern_bytes(pattern: &PairPattern, unmirrored: &[UnmirroredTopic]) -> usize {
    let findings = (unmirrored.iter()).map(|entry| {
        ENTRY_OVERHEAD_BYTES + entry.topic.len() + entry.message.len() + entry.remedy.len()
    });
    ENTRY_OVERHEAD_BYTES
        + pattern.source_cluster.len()
        + pattern.pattern.len()
        + findings.sum::<usize>()
}

/// Checks that `name` is a valid topic name, and that the list of exclusions has space for it.
fn check_exclusion(image: &MetadataImage, name: &str) -> Result<(), Error> {
    check_topic_name(name)?;
    let exclusions = image.mirror_exclusions();
    if exclusions.len() < EXCLUSIONS_MAX || exclusions.contains_key(name) {
        return Ok(());
    }
    let message = format!("at most {EXCLUSIONS_MAX} topics can be excluded from mirroring");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

#[cfg(test)]
#[path = "pairs_test.rs"]
mod tests;
