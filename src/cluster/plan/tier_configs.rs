//! The rules for the configs of a topic that is tiered, or begins or ceases to be.
//!
//! No rule applies to other topics, on which earlier versions stored these configs without effect.

use corelog_base::MirrorRole;

use super::configs::ConfigChange;
use crate::config::{Configs, topic_definition};
use crate::tiering_settings::{
    REMOTE_COPY_DISABLE, REMOTE_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BY_AGE,
    RETENTION_BY_SIZE, RetentionKeys, is_flag_set, numeric_value,
};
use crate::{Durability, Error, ErrorKind, MetadataImage, TopicImage, is_internal};

/// Validates the tiering of a new topic, and adds the configs that it implies.
pub(super) fn prepare_new_tiering(
    image: &MetadataImage,
    name: &str,
    configs: &mut Configs,
) -> Result<(), Error> {
    if !is_flag_set(configs, REMOTE_STORAGE_ENABLE) {
        return Ok(());
    }
    require_tierable(image, name, configs)?;
    check_local_retention(image, configs, RETENTION_BY_AGE)?;
    check_local_retention(image, configs, RETENTION_BY_SIZE)
}

/// Validates the tiering of a topic whose `changes` result in the `desired` configs, and adds the
/// configs that it implies.
pub(super) fn prepare_changed_tiering(
    image: &MetadataImage,
    topic: &TopicImage,
    changes: &[ConfigChange],
    desired: &mut Configs,
) -> Result<(), Error> {
    if !topic.settings().tiering.is_enabled {
        // A value from before this request is no consent to delete the objects that follow it.
        let is_consent_renewed = changes
            .iter()
            .any(|change| change.name == REMOTE_DELETE_ON_DISABLE);
        if is_flag_set(desired, REMOTE_STORAGE_ENABLE) && !is_consent_renewed {
            desired.remove(REMOTE_DELETE_ON_DISABLE);
        }
        return prepare_new_tiering(image, &topic.name, desired);
    }
    if !is_flag_set(desired, REMOTE_STORAGE_ENABLE) {
        return check_disabling(&topic.name, desired);
    }
    require_tierable(image, &topic.name, desired)?;
    let is_changed = |name: &str| topic.configs().get(name) != desired.get(name);
    // A standby takes its total limits from a cluster that knows nothing of its local ones.
    let is_standby = topic
        .mirror()
        .is_some_and(|target| target.role != MirrorRole::Writable);
    for keys in [RETENTION_BY_AGE, RETENTION_BY_SIZE] {
        // A contradiction that came with a broker default must not block unrelated changes.
        if is_changed(keys.local)
            || is_changed(REMOTE_COPY_DISABLE)
            || is_changed(keys.total) && !is_standby
        {
            check_local_retention(image, desired, keys)?;
        }
    }
    Ok(())
}

/// Checks that the topic can be tiered. Sets its cleanup policy and `durability=disk` in `configs`,
/// so that no broker default can change them.
fn require_tierable(image: &MetadataImage, name: &str, configs: &mut Configs) -> Result<(), Error> {
    if is_internal(name) {
        return refuse(format!(
            "topic {name} is internal, and can't have {REMOTE_STORAGE_ENABLE}=true"
        ));
    }
    if image.tier_location().is_none() {
        return refuse(format!(
            "{REMOTE_STORAGE_ENABLE}=true needs a bucket, and this cluster has none: run \
             `corelog tier init s3://BUCKET/PREFIX` first"
        ));
    }
    // An inherited policy is never replaced by `delete`, which would remove records that it keeps.
    let definition = topic_definition("cleanup.policy");
    let policy = image.layers().resource_value(configs, definition);
    if policy.contains("compact") {
        return refuse(format!(
            "a topic with {REMOTE_STORAGE_ENABLE}=true can't be compacted, so topic {name} can't \
             have both that and cleanup.policy={policy}"
        ));
    }
    configs.insert(definition.name.to_owned(), policy);
    // Only the partition's log names its objects, so that log must lose nothing.
    let disk = Durability::Disk.name();
    let durability = configs
        .entry("durability".to_owned())
        .or_insert_with(|| disk.to_owned());
    if durability != disk {
        return refuse(format!(
            "a topic with {REMOTE_STORAGE_ENABLE}=true needs durability={disk}, so topic {name} \
             can't have {durability}"
        ));
    }
    Ok(())
}

/// Checks that a topic which ceases to be tiered allows the deletion of its objects.
fn check_disabling(name: &str, desired: &Configs) -> Result<(), Error> {
    if is_flag_set(desired, REMOTE_DELETE_ON_DISABLE) {
        return Ok(());
    }
    refuse(format!(
        "without {REMOTE_STORAGE_ENABLE}=true, topic {name} loses the records that are only in the \
         bucket: add {REMOTE_DELETE_ON_DISABLE}=true to delete them, or set \
         {REMOTE_COPY_DISABLE}=true instead to keep them and stop uploads"
    ))
}

/// Checks that a local limit is within the total one, and equals it if uploads are stopped.
fn check_local_retention(
    image: &MetadataImage,
    configs: &Configs,
    keys: RetentionKeys,
) -> Result<(), Error> {
    let layers = image.layers();
    let local_limit = keys.local_limit(configs, &layers);
    let total_limit = keys.total_limit(configs, &layers);
    let [local, total] = [keys.local, keys.total]
        .map(|name| format!("{name}={}", numeric_value(name, configs, &layers)));
    let remedy = format!("{}=-2 makes them equal", keys.local);
    if local_limit > total_limit {
        return refuse(format!("{local} must not keep more than {total}: {remedy}"));
    }
    if local_limit < total_limit && is_flag_set(configs, REMOTE_COPY_DISABLE) {
        return refuse(format!(
            "with {REMOTE_COPY_DISABLE}=true new records stay on disk, so {local} must equal \
             {total}: {remedy}"
        ));
    }
    Ok(())
}

fn refuse(message: String) -> Result<(), Error> {
    Err(Error::new(ErrorKind::InvalidConfig, message))
}
