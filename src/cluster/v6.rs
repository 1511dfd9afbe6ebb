//! The targets of mirrored topics on disk, from level 6 on. Frozen: a change is a new version beside it.

use corelog_base::{MirrorTarget, Role, TopicId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::record::{Record, Snapshot};
use crate::v5::SnapshotV5;
use crate::{Error, Kind};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct MirrorV1 {
    topic: [u8; 16],
    source: [u8; 16],
    revision: u32,
    generation: u32,
    role: u8,
    reverse: bool,
    note: Vec<u8>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV6 {
    before: SnapshotV5,
    mirrors: Vec<MirrorV1>,
}

impl MirrorV1 {
    pub(crate) fn new(topic: TopicId, target: &MirrorTarget) -> Self {
        Self {
            topic: topic.0,
            source: target.source.0,
            revision: target.revision,
            generation: target.generation,
            role: target.role as u8,
            reverse: target.reverse,
            note: target.note.to_vec(),
        }
    }

    pub(crate) fn into_record(self) -> Result<Record, Error> {
        let (topic, target) = self.into_parts()?;
        Ok(Record::Mirror(topic, target))
    }

    fn into_parts(self) -> Result<(TopicId, MirrorTarget), Error> {
        let why = "a topic has a role that this version of corelog doesn't know";
        let target = MirrorTarget {
            revision: self.revision,
            role: Role::of_number(self.role).ok_or_else(|| Error::new(Kind::Malformed, why))?,
            generation: self.generation,
            source: TopicId(self.source),
            reverse: self.reverse,
            note: self.note.into(),
        };
        Ok((TopicId(self.topic), target))
    }
}

impl From<&Snapshot> for SnapshotV6 {
    fn from(image: &Snapshot) -> Self {
        let mirrors = image.mirrors.iter();
        Self {
            before: SnapshotV5::from(image),
            mirrors: mirrors
                .map(|(id, target)| MirrorV1::new(*id, target))
                .collect(),
        }
    }
}

impl TryFrom<SnapshotV6> for Snapshot {
    type Error = Error;

    fn try_from(image: SnapshotV6) -> Result<Self, Error> {
        let mirrors = image.mirrors.into_iter().map(MirrorV1::into_parts);
        Ok(Self {
            mirrors: mirrors.collect::<Result<_, _>>()?,
            ..Self::try_from(image.before)?
        })
    }
}
