//! Mirrored topics are created, and change their roles.

use std::collections::BTreeMap;

use corelog_base::{CollectTree, MirrorTarget, PairChange, Role, TopicId};

use super::cluster::require_level;
use super::configs::keep_on_disk;
use super::pairs::{end_exclusion, plan_pair, restore_retention};
use super::topics::{TopicSpec, plan_create_topic, topic_of};
use crate::names::is_internal;
use crate::record::{ConfigScope, ConfigsChanged, LEVEL_OF_MIRRORS, Record};
use crate::{Error, Image, Kind, Observed, Topic};

/// The controller chooses the new revision and generation. Each request may be repeated, and then changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorRequest {
    /// A new topic that is a mirror from its first moment.
    Create(TopicSpec, MirrorTarget),
    /// Replaces the target that has this target's revision. That of an ordinary topic is 0.
    Set(TopicId, MirrorTarget),
    /// Changes a fact about a pair of clusters. From level 7 on.
    Pair(PairChange),
}

impl MirrorRequest {
    pub fn new_topic(&self) -> Option<&TopicSpec> {
        match self {
            Self::Create(spec, _) => Some(spec),
            Self::Set(..) | Self::Pair(_) => None,
        }
    }

    pub fn is_about_pair(&self) -> bool {
        matches!(self, Self::Pair(_))
    }
}

/// The records of one request, which must be one entry. A new topic gets the id `fresh`.
///
/// # Errors
/// `LevelTooLow`, `UnknownTopicId`, `Conflict`, `InvalidRequest`, and those of [`plan_create_topic`].
pub fn plan_mirror(
    image: &Image,
    observed: &Observed,
    request: &MirrorRequest,
    fresh: TopicId,
) -> Result<Vec<Record>, Error> {
    check_mirror_level(image)?;
    match request {
        MirrorRequest::Create(spec, wanted) => create(image, observed, spec, wanted, fresh),
        MirrorRequest::Set(id, wanted) => set(image, topic_of(image, *id)?, wanted),
        MirrorRequest::Pair(change) => plan_pair(image, change),
    }
}

/// # Errors
/// `LevelTooLow` while a node may run a version that knows no roles.
pub fn check_mirror_level(image: &Image) -> Result<(), Error> {
    require_level(image, LEVEL_OF_MIRRORS, "mirrored topics")
}

fn create(
    image: &Image,
    observed: &Observed,
    spec: &TopicSpec,
    wanted: &MirrorTarget,
    id: TopicId,
) -> Result<Vec<Record>, Error> {
    check(&spec.name, wanted)?;
    if wanted.role != Role::Mirror {
        return Err(invalid("a new topic can only have the role mirror".into()));
    }
    let present = image.topic_named(&spec.name).and_then(Topic::mirror);
    if present.is_some_and(|has| (has.role, has.source) == (wanted.role, wanted.source)) {
        return Ok(Vec::new());
    }
    let mut records = plan_create_topic(image, observed, spec, id)?;
    let Some(Record::TopicCreated(created)) = records.first_mut() else {
        unreachable!("a topic's first record creates it")
    };
    keep_on_disk(&spec.name, &mut created.configs)?;
    let first = MirrorTarget {
        revision: 1,
        generation: 1,
        ..wanted.clone()
    };
    records.push(Record::Mirror(id, first));
    records.extend(end_exclusion(image, &spec.name));
    Ok(records)
}

fn set(image: &Image, topic: &Topic, wanted: &MirrorTarget) -> Result<Vec<Record>, Error> {
    let name = &topic.name;
    let present = topic.mirror();
    check(name, wanted)?;
    let (revision, role, generation) = present.map_or((0, Role::Writable, 0), |has| {
        (has.revision, has.role, has.generation)
    });
    let next = MirrorTarget {
        revision: wanted.revision.saturating_add(1),
        generation: generation + u32::from(role != wanted.role),
        ..wanted.clone()
    };
    if present == Some(&next) {
        return Ok(Vec::new());
    }
    if revision != wanted.revision {
        let why = format!("another command has changed the mirroring of topic {name}: try again");
        return Err(Error::new(Kind::Conflict, why));
    }
    if !may_follow(role, next.role) {
        let from = role.name();
        let to = next.role.name();
        return Err(invalid(format!(
            "topic {name} can't go from the role {from} to {to}"
        )));
    }
    if present.is_some_and(|has| has.role == Role::Mirror && has.source != next.source) {
        return Err(invalid(format!(
            "topic {name} mirrors another topic: promote it, or delete it"
        )));
    }
    let mut records = Vec::new();
    if present.is_none() {
        // The value becomes the topic's own, so that no default of the brokers changes it.
        let mut own = BTreeMap::new();
        keep_on_disk(name, &mut own)?;
        records.push(Record::ConfigsChanged(ConfigsChanged {
            scope: ConfigScope::Topic(topic.id),
            changes: own.into_iter().map(|(k, v)| (k, Some(v))).collect_tree(),
        }));
        records.extend(end_exclusion(image, name));
    }
    if (role, next.role) == (Role::Mirror, Role::Writable) {
        records.extend(restore_retention(topic));
    }
    records.push(Record::Mirror(topic.id, next));
    Ok(records)
}

/// A writable topic is fenced before it becomes a mirror, so that its open transactions can end.
fn may_follow(from: Role, to: Role) -> bool {
    match to {
        Role::Writable => true,
        Role::Fenced => from != Role::Mirror,
        Role::Mirror => from != Role::Writable,
        Role::Promoting => false,
    }
}

fn check(name: &str, wanted: &MirrorTarget) -> Result<(), Error> {
    if is_internal(name) {
        let why = format!("topic {name} is internal, and can't be mirrored");
        return Err(Error::new(Kind::InvalidTopic, why));
    }
    let bytes = wanted.note.len();
    let bytes_max = MirrorTarget::NOTE_BYTES_MAX;
    if bytes > bytes_max {
        return Err(invalid(format!(
            "the note of a mirrored topic has at most {bytes_max} bytes, not {bytes}"
        )));
    }
    Ok(())
}

fn invalid(why: String) -> Error {
    Error::new(Kind::InvalidRequest, why)
}

#[cfg(test)]
#[path = "mirror_test.rs"]
mod tests;
