//! Plans the creation of mirror topics and the changes of their roles.

use std::collections::BTreeMap;

use corelog_base::{CollectTree, MirrorRole, MirrorTarget, PairChange, TopicId};

use super::cluster::check_formed;
use super::configs::require_disk_durability;
use super::pairs::{end_exclusion, plan_pair_change, restore_retention};
use super::topics::{TopicSpec, plan_create_topic, require_topic_by_id};
use crate::record::{ConfigScope, ConfigsChanged, MetadataRecord};
use crate::topic_names::is_internal;
use crate::{Error, ErrorKind, MetadataImage, ObservedState, TopicImage};

/// A request to the controller that changes the mirroring of a topic or of a pair of clusters.
///
/// The controller chooses the new revision and generation. A repeated request changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorRequest {
    /// Creates a topic that is a mirror from the start.
    Create(TopicSpec, MirrorTarget),
    /// Replaces a topic's mirror target, if its current revision is the given target's. An ordinary
    /// topic has revision 0.
    Set(TopicId, MirrorTarget),
    /// Changes the stored patterns, exclusions or source settings of a pair of clusters.
    Pair(PairChange),
}

impl MirrorRequest {
    /// Returns the topic that this request creates, if any.
    pub fn new_topic(&self) -> Option<&TopicSpec> {
        match self {
            Self::Create(spec, _) => Some(spec),
            Self::Set(..) | Self::Pair(_) => None,
        }
    }
}

/// Returns the records for a mirror request, which must be appended as one log entry. A new topic
/// gets `new_topic_id`.
///
/// With its first target, a topic gets `durability=disk` as its own setting, and keeps it after a
/// promotion.
///
/// # Errors
/// `FeatureLevelTooLow`, `UnknownTopicId`, `Conflict`, `InvalidRequest`, and those of
/// [`plan_create_topic`].
pub fn plan_mirror(
    image: &MetadataImage,
    observed: &ObservedState,
    request: &MirrorRequest,
    new_topic_id: TopicId,
) -> Result<Vec<MetadataRecord>, Error> {
    check_formed(image, "mirrored topics")?;
    match request {
        MirrorRequest::Create(spec, requested) => {
            plan_create_mirror(image, observed, spec, requested, new_topic_id)
        }
        MirrorRequest::Set(id, requested) => {
            plan_set_target(image, require_topic_by_id(image, *id)?, requested)
        }
        MirrorRequest::Pair(change) => plan_pair_change(image, change),
    }
}

/// Returns the records that create a mirror topic, or none if it already mirrors the same source.
fn plan_create_mirror(
    image: &MetadataImage,
    observed: &ObservedState,
    spec: &TopicSpec,
    requested: &MirrorTarget,
    id: TopicId,
) -> Result<Vec<MetadataRecord>, Error> {
    check_mirror_target(&spec.name, requested)?;
    if requested.role != MirrorRole::Mirror {
        return Err(invalid_request("a new topic can only have the role mirror".into()));
    }

    let current = image.topic_named(&spec.name).and_then(TopicImage::mirror);
    if current
        .is_some_and(|target| (target.role, target.source) == (requested.role, requested.source))
    {
        return Ok(Vec::new());
    }

    let mut records = plan_create_topic(image, observed, spec, id)?;
    let Some(MetadataRecord::TopicCreated(created)) = records.first_mut() else {
        unreachable!("a topic's first record creates it")
    };
    require_disk_durability(&spec.name, &mut created.configs)?;

    let initial = MirrorTarget { revision: 1, generation: 1, ..requested.clone() };
    records.push(MetadataRecord::Mirror(id, initial));
    records.extend(end_exclusion(image, &spec.name));
    Ok(records)
}

/// Returns the records that replace the topic's mirror target, by compare-and-set on its revision.
/// The generation increases when the role changes.
///
/// A mirror's source can't be changed.
fn plan_set_target(
    image: &MetadataImage,
    topic: &TopicImage,
    requested: &MirrorTarget,
) -> Result<Vec<MetadataRecord>, Error> {
    let name = &topic.name;
    let current = topic.mirror();
    check_mirror_target(name, requested)?;

    let (revision, role, generation) = current.map_or((0, MirrorRole::Writable, 0), |target| {
        (target.revision, target.role, target.generation)
    });
    let next = MirrorTarget {
        revision: requested.revision.saturating_add(1),
        generation: generation + u32::from(role != requested.role),
        ..requested.clone()
    };

    // Check for a repeated request first, because its revision is outdated by now.
    if current == Some(&next) {
        return Ok(Vec::new());
    }
    if revision != requested.revision {
        let message =
            format!("another command has changed the mirroring of topic {name}: try again");
        return Err(Error::new(ErrorKind::Conflict, message));
    }

    if !is_valid_role_change(role, next.role) {
        let from = role.name();
        let to = next.role.name();
        return Err(invalid_request(format!("topic {name} can't go from the role {from} to {to}")));
    }
    if current
        .is_some_and(|target| target.role == MirrorRole::Mirror && target.source != next.source)
    {
        return Err(invalid_request(format!(
            "topic {name} mirrors another topic: promote it, or delete it"
        )));
    }

    let mut records = Vec::new();
    if current.is_none() {
        // Set the durability on the topic itself, so that no broker default can change it.
        let mut configs = BTreeMap::new();
        require_disk_durability(name, &mut configs)?;
        records.push(MetadataRecord::ConfigsChanged(ConfigsChanged {
            scope: ConfigScope::Topic(topic.id),
            changes: configs.into_iter().map(|(k, v)| (k, Some(v))).collect_tree(),
        }));
        records.extend(end_exclusion(image, name));
    }

    if (role, next.role) == (MirrorRole::Mirror, MirrorRole::Writable) {
        records.extend(restore_retention(topic));
    }
    if role != MirrorRole::Writable && next.role == MirrorRole::Writable && !next.is_drained() {
        records.extend(image.guard_ids_after_unknown_loss(topic));
    }
    if (role, next.role) == (MirrorRole::Fenced, MirrorRole::Mirror) {
        records.extend(pin_cleanup_policy(topic));
    }

    records.push(MetadataRecord::Mirror(topic.id, next));
    Ok(records)
}

/// Returns the record that makes an inherited `cleanup.policy` the topic's own. Otherwise a new
/// default could compact a mirror whose source keeps all records.
fn pin_cleanup_policy(topic: &TopicImage) -> Option<MetadataRecord> {
    const POLICY: &str = "cleanup.policy";
    if topic.configs().contains_key(POLICY) {
        return None;
    }

    let cleanup = &topic.settings().cleanup;
    let policy = match (cleanup.compact, cleanup.delete) {
        (true, true) => "compact,delete",
        (true, false) => "compact",
        (false, true) => "delete",
        (false, false) => "",
    };
    Some(MetadataRecord::ConfigsChanged(ConfigsChanged {
        scope: ConfigScope::Topic(topic.id),
        changes: BTreeMap::from([(POLICY.to_owned(), Some(policy.to_owned()))]),
    }))
}

/// Returns whether a request may change a topic's mirror role from `from` to `to`.
///
/// A writable topic must be fenced before it becomes a mirror, so that its open transactions can
/// end.
fn is_valid_role_change(from: MirrorRole, to: MirrorRole) -> bool {
    match to {
        MirrorRole::Writable => true,
        MirrorRole::Fenced => from != MirrorRole::Mirror,
        MirrorRole::Mirror => from != MirrorRole::Writable,
        MirrorRole::Promoting => false,
    }
}

/// Checks that the topic is not internal, and that the target's note is not too long.
fn check_mirror_target(name: &str, requested: &MirrorTarget) -> Result<(), Error> {
    if is_internal(name) {
        let message = format!("topic {name} is internal, and can't be mirrored");
        return Err(Error::new(ErrorKind::InvalidTopic, message));
    }

    let bytes = requested.note.len();
    let bytes_max = MirrorTarget::NOTE_BYTES_MAX;
    if bytes > bytes_max {
        return Err(invalid_request(format!(
            "the note of a mirrored topic has at most {bytes_max} bytes, not {bytes}"
        )));
    }

    Ok(())
}

fn invalid_request(message: String) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}

#[cfg(test)]
#[path = "mirror_test.rs"]
mod tests;
