//! The facts about pairs of clusters change: on request, and together with the topics.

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

/// The size of all patterns with their findings. One response lists them.
pub const PAIR_PATTERNS_BYTES_MAX: usize = 2 << 20;
/// What a pattern or a finding counts beside its texts.
const ENTRY_BYTES: usize = 100;
const EXCLUSIONS_MAX: usize = 50_000;

/// # Errors
/// `LevelTooLow` while a node may run a version that stores no such facts.
pub fn check_pair_level(image: &Image) -> Result<(), Error> {
    require_level(
        image,
        LEVEL_OF_MIRROR_FACTS,
        "the patterns and exclusions of mirrors",
    )
}

pub(super) fn plan_pair(image: &Image, change: &PairChange) -> Result<Vec<Record>, Error> {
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

/// The record that keeps a deleted topic from being mirrored again. A deletion frees disk space,
/// so it goes ahead without this record if the list is full.
pub(super) fn exclude_deleted(image: &Image, topic: &Topic) -> Option<Record> {
    let target = topic.mirror()?;
    let exclusion = match target.role {
        Role::Writable => Exclusion::PromotedDeleted(target.source),
        _ => Exclusion::MirrorDeleted(target.source),
    };
    let fits = image.mirror_exclusions().len() < EXCLUSIONS_MAX;
    (fits && image.level() >= LEVEL_OF_MIRROR_FACTS)
        .then(|| Record::Pair(PairChange::Exclude(topic.name.clone(), exclusion)))
}

/// The record that ends the exclusion and the findings of a topic which gets a target.
pub(super) fn end_exclusion(image: &Image, name: &str) -> Option<Record> {
    let is_excluded = image.mirror_exclusions().contains_key(name);
    let is_reported = image.unmirrored_topics().any(|one| one.topic == name);
    (is_excluded || is_reported).then(|| Record::Pair(PairChange::Include(name.to_owned())))
}

/// The record that notes which settings a client has chosen. `wanted` has all of the topic's
/// settings after the request, and `named` the changes that count even if a value stays.
///
/// On a mirror, a chosen retention overrides the source's. On any other topic, a chosen value is
/// no longer a safeguard from its time as a mirror, so the way back follows it.
pub(super) fn note_chosen_settings(
    topic: &Topic,
    wanted: &Configs,
    named: &[ConfigChange],
) -> Option<Record> {
    let is_chosen = |key: &str| {
        topic.configs().get(key) != wanted.get(key) || named.iter().any(|one| one.name == key)
    };
    let mut settings = topic.source_settings().clone();
    if topic.is_mirror() {
        for key in SourceSetting::RETENTION_KEYS {
            if let Some(source) = settings.get_mut(key).filter(|_| is_chosen(key)) {
                source.is_overridden = wanted.get(key).is_some_and(|own| *own != source.value);
            }
        }
    } else {
        settings.retain(|key, _| wanted.contains_key(key));
        for (key, source) in settings.iter_mut().filter(|(key, _)| is_chosen(key)) {
            *source = followed_setting(&wanted[key]);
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
            // The mirror process of 0.3.0 stores none, and follows with a client's request.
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

/// The records that give a mirror its source's retention where its own is shorter. They go with
/// each promotion and failover: the topic then has the only replicas of its new records.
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

fn follow_settings(image: &Image, update: &SettingsUpdate) -> Result<Vec<Record>, Error> {
    let expected = Some((Role::Mirror, update.source, update.revision));
    let topic = image.topic_named(&update.topic).filter(|topic| {
        topic
            .mirror()
            .map(|has| (has.role, has.source, has.revision))
            == expected
    });
    let Some(topic) = topic else {
        let why = format!(
            "a command has changed the mirroring of topic {}",
            update.topic
        );
        return Err(Error::new(Kind::Conflict, why));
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
    // No operator has chosen these values.
    records.retain(|record| !matches!(record, Record::Pair(_)));
    records.extend(store_source_settings(topic, settings));
    Ok(records)
}

fn followed_setting(value: &str) -> SourceSetting {
    SourceSetting {
        value: value.to_owned(),
        last_followed: value.to_owned(),
        is_overridden: false,
    }
}

/// None if the topic has these already.
fn store_source_settings(topic: &Topic, source_settings: SourceSettings) -> Option<Record> {
    (source_settings != *topic.source_settings()).then(|| {
        Record::Pair(PairChange::FollowSettings(SettingsUpdate {
            topic: topic.name.clone(),
            source_settings,
            ..SettingsUpdate::default()
        }))
    })
}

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
        .map(|(other, found)| pattern_bytes(other, found))
        .sum();
    if others_bytes + pattern_bytes(pattern, unmirrored) <= PAIR_PATTERNS_BYTES_MAX {
        return Ok(());
    }
    let why = format!(
        "the patterns of all mirrors may take {PAIR_PATTERNS_BYTES_MAX} bytes: remove unused ones \
         with `corelog mirror exclude`"
    );
    Err(Error::new(Kind::InvalidRequest, why))
}

fn pattern_bytes(pattern: &PairPattern, unmirrored: &[UnmirroredTopic]) -> usize {
    let findings = (unmirrored.iter())
        .map(|one| ENTRY_BYTES + one.topic.len() + one.message.len() + one.remedy.len());
    ENTRY_BYTES + pattern.source_cluster.len() + pattern.pattern.len() + findings.sum::<usize>()
}

fn check_exclusion(image: &Image, name: &str) -> Result<(), Error> {
    check_topic_name(name)?;
    let exclusions = image.mirror_exclusions();
    if exclusions.len() < EXCLUSIONS_MAX || exclusions.contains_key(name) {
        return Ok(());
    }
    let why = format!("at most {EXCLUSIONS_MAX} topics can be excluded from mirroring");
    Err(Error::new(Kind::InvalidRequest, why))
}

#[cfg(test)]
#[path = "pairs_test.rs"]
mod tests;
