//! Plans changes to the stored state of mirrored cluster pairs: topic patterns, exclusions, and the
//! source's settings.
//!
//! This state changes on request, and as a side effect of changes to topics.

use corelog_base::{
    CollectTree, Exclusion, PairChange, PairPattern, Role, SettingsUpdate, SourceSetting,
    SourceSettings, UnmirroredTopic,
};

use super::cluster::require_level;
use super::configs::{
    ConfigChange, ConfigOperation, ConfigResource, plan_config_records, topic_config,
};
use crate::config::Configs;
use crate::record::{ConfigScope, ConfigsChanged, LEVEL_OF_MIRROR_FACTS, Record};
use crate::{Error, Image, Kind, Topic, check_topic_name};

/// The most bytes that all mirror patterns and their unmirrored topics may take, so that one
/// response can list them.
pub const PAIR_PATTERNS_BYTES_MAX: usize = 2 << 20;
/// The bytes that each pattern or unmirrored topic counts in addition to its strings.
const ENTRY_BYTES/*>ENTRY_OVERHEAD_BYTES*/: usize = 100;
/// The most topics that can be excluded from mirroring.
const EXCLUSIONS_MAX: usize = 50_000;

/// Checks that the cluster's feature level supports stored mirror patterns and exclusions.
///
/// # Errors
/// `LevelTooLow` while a node may run a release that doesn't store them.
pub fn check_pair_level(image: &Image) -> Result<(), Error> {
    require_level(
        image,
        LEVEL_OF_MIRROR_FACTS,
        "the patterns and exclusions of mirrors",
    )
}

/// Returns the records for a change of mirror patterns, exclusions or source settings, or none if
/// it is already in effect.
pub(super) fn plan_pair/*>plan_pair_change*/(image: &Image, change: &PairChange) -> Result<Vec<Record>, Error> {
    check_pair_level(image)?;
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
        PairChange::FollowSettings(update) => return follow_settings(image, update),
    };
    Ok(Vec::from_iter(is_new.then(|| Record::Pair(change.clone()))))
}

/// Returns the record that keeps a deleted topic from being mirrored again.
///
/// A deletion frees disk space, so it proceeds without this record if the list of exclusions is
/// full.
pub(super) fn exclude_deleted/*>exclude_deleted_topic*/(image: &Image, topic: &Topic) -> Option<Record> {
    let target = topic.mirror()?;
    let exclusion = match target.role {
        Role::Writable => Exclusion::PromotedDeleted(target.source),
        _ => Exclusion::MirrorDeleted(target.source),
    };
    let fits = image.mirror_exclusions().len() < EXCLUSIONS_MAX;
    (fits && image.level() >= LEVEL_OF_MIRROR_FACTS)
        .then(|| Record::Pair(PairChange::Exclude(topic.name.clone(), exclusion)))
}

/// Returns the record that clears a topic's exclusion and its reports as unmirrored, when the topic
/// gets a mirror target.
pub(super) fn end_exclusion(image: &Image, name: &str) -> Option<Record> {
    let is_excluded = image.mirror_exclusions().contains_key(name);
    let is_reported = image.unmirrored_topics().any(|unmirrored| unmirrored.topic == name);
    (is_excluded || is_reported).then(|| Record::Pair(PairChange::Include(name.to_owned())))
}

/// Returns the record that tracks which of a topic's mirrored settings a client has chosen itself.
///
/// `desired` has all of the topic's settings after the request. The `explicit` changes count as
/// chosen even if their value stays.
///
/// On a mirror, a chosen retention overrides the source's. On any other topic, a chosen value is no
/// longer a safeguard from its time as a mirror, so reverse mirroring follows it.
pub(super) fn note_chosen_settings/*>record_chosen_settings*/(
    topic: &Topic,
    desired: &Configs,
    explicit: &[ConfigChange],
) -> Option<Record> {
    let is_chosen = |key: &str| {
        topic.configs().get(key) != desired.get(key) || explicit.iter().any(|change| change.name == key)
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
    store_source_settings(topic, settings)
}

/// Refuses to turn compaction on for a mirror whose source has none. It would remove records that
/// the source keeps, and no comparison of log ends would notice.
pub(super) fn check_mirror_compaction(image: &Image, records: &[Record]) -> Result<(), Error> {
    const POLICY: &str = "cleanup.policy";
    for record in records {
        if let Record::ConfigsChanged(changed) = record
            && let ConfigScope::Topic(id) = changed.scope
            && let Some(Some(policy)) = changed.changes.get(POLICY)
            && policy.contains("compact")
            && let Some(topic) = image.topic(id).filter(|topic| topic.is_mirror())
            // The mirror process of 0.3.0 stores no source settings, and applies them with an
            // ordinary client request.
            && !topic.source_settings().is_empty()
            // The source's policy is stored only while it differs from the mirror's.
            && let stored = topic.source_settings().get(POLICY).map(|source| &source.value)
            && let Some(source_policy) = stored.or(topic.configs().get(POLICY))
            && !source_policy.contains("compact")
        {
            let message = format!(
                "topic {} is a mirror, and compaction would remove records that its source keeps: \
                 set {POLICY} at the source, or promote the topic first",
                topic.name
            );
            return Err(Error::new(Kind::InvalidConfig, message));
        }
    }
    Ok(())
}

/// Returns the records that give a mirror its source's retention where its own is shorter.
///
/// They accompany each promotion and failover, after which the topic has the only replicas of its
/// new records.
pub(super) fn restore_retention(topic: &Topic) -> Vec<Record> {
    let mut settings = topic.source_settings().clone();
    for (key, value) in topic.shortened_retention() {
        settings.insert(key.clone(), followed_setting(value));
    }
    let Some(stored) = store_source_settings(topic, settings) else {
        return Vec::new();
    };
    let restored = Record::ConfigsChanged(ConfigsChanged {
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
fn follow_settings/*>plan_follow_settings*/(image: &Image, update: &SettingsUpdate) -> Result<Vec<Record>, Error> {
    let expected = Some((Role::Mirror, update.source, update.revision));
    let topic = image.topic_named(&update.topic).filter(|topic| {
        topic
            .mirror()
            .map(|target| (target.role, target.source, target.revision))
            == expected
    });
    let Some(topic) = topic else {
        let message = format!(
            "a command has changed the mirroring of topic {}",
            update.topic
        );
        return Err(Error::new(Kind::Conflict, message));
    };
    let stays_overridden = |key: &str| {
        let stored = topic.source_settings().get(key);
        !update.replaces_overrides && stored.is_some_and(|stored| stored.is_overridden)
    };
    let mut settings = SourceSettings::new();
    for (key, source) in &update.source_settings {
        let value = topic_config(key, Some(&source.value))?.1;
        let setting = SourceSetting {
            is_overridden: stays_overridden(key) && topic.configs().get(key) != Some(&value),
            last_followed: topic_config(key, Some(&source.last_followed))?.1,
            value,
        };
        settings.insert(key.clone(), setting);
    }
    let followed = update
        .values
        .iter()
        .filter(|(key, _)| !stays_overridden(key));
    let changes = Vec::from_iter(followed.map(|(key, value)| ConfigChange {
        name: key.clone(),
        operation: ConfigOperation::Set,
        value: Some(value.clone()),
    }));
    let resource = ConfigResource::Topic(update.topic.clone());
    let mut records = plan_config_records(image, &resource, &changes, false)?;
    // Drop the record that would mark these values as chosen by a client.
    records.retain(|record| !matches!(record, Record::Pair(_)));
    records.extend(store_source_settings(topic, settings));
    Ok(records)
}

/// Returns the state of a setting whose `value` is the same on the source and the mirror.
fn followed_setting(value: &str) -> SourceSetting {
    SourceSetting {
        value: value.to_owned(),
        last_followed: value.to_owned(),
        is_overridden: false,
    }
}

/// Returns the record that stores the source's settings for the topic, or `None` if they are
/// unchanged.
fn store_source_settings/*>source_settings_record*/(topic: &Topic, source_settings: SourceSettings) -> Option<Record> {
    (source_settings != *topic.source_settings()).then(|| {
        Record::Pair(PairChange::FollowSettings(SettingsUpdate {
            topic: topic.name.clone(),
            source_settings,
            ..SettingsUpdate::default()
        }))
    })
}

/// Checks that all patterns stay within [`PAIR_PATTERNS_BYTES_MAX`] if this one is stored.
fn check_pattern_fits(
    image: &Image,
    pattern: &PairPattern,
    unmirrored: &[UnmirroredTopic],
) -> Result<(), Error> {
    let others = image
        .pair_patterns()
        .iter()
        .filter(|(other, _)| *other != pattern);
    let others_bytes: usize = others
        .map(|(other, topics)| pattern_bytes(other, topics))
        .sum();
    if others_bytes + pattern_bytes(pattern, unmirrored) <= PAIR_PATTERNS_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the patterns of all mirrors may take {PAIR_PATTERNS_BYTES_MAX} bytes: remove unused ones \
         with `corelog mirror exclude`"
    );
    Err(Error::new(Kind::InvalidRequest, message))
}

/// Returns the bytes that a pattern and its unmirrored topics count against the limit.
fn pattern_bytes(pattern: &PairPattern, unmirrored: &[UnmirroredTopic]) -> usize {
    let findings = (unmirrored.iter())
        .map(|entry| ENTRY_BYTES + entry.topic.len() + entry.message.len() + entry.remedy.len());
    ENTRY_BYTES + pattern.source_cluster.len() + pattern.pattern.len() + findings.sum::<usize>()
}

/// Checks that `name` is a valid topic name, and that the list of exclusions has space for it.
fn check_exclusion(image: &Image, name: &str) -> Result<(), Error> {
    check_topic_name(name)?;
    let exclusions = image.mirror_exclusions();
    if exclusions.len() < EXCLUSIONS_MAX || exclusions.contains_key(name) {
        return Ok(());
    }
    let message = format!("at most {EXCLUSIONS_MAX} topics can be excluded from mirroring");
    Err(Error::new(Kind::InvalidRequest, message))
}

#[cfg(test)]
#[path = "pairs_test.rs"]
mod tests;
