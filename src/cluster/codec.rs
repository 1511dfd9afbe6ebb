//! Encodes and decodes metadata records. One entry of the metadata log has this layout:
//!
//! ```text
//! u16  format of this container, 1        all integers little-endian
//! u16  number of records
//! u32  zero
//! then for each record, 8-byte aligned:
//! u16  kind of record
//! u16  version of this kind
//! u32  length of the archive in bytes
//! ...  the archive (rkyv 0.8, little-endian, aligned, 32-bit pointers), root at its end
//! ...  zeros up to a multiple of 8
//! ```
//!
//! The pair of kind and version selects a frozen type of the modules `v1` to `v8`. Each kind is
//! written in its newest version. There is no checksum here, because the log has a CRC for every
//! entry.

use bytes::{BufMut, Bytes, BytesMut};
use rkyv::rancor;
use rkyv::util::AlignedVec;

use corelog_base::{NodeId, TopicId};

use crate::record::{
    ConfigScope, ConfigsChanged, FEATURE_LEVEL_MAX, LEVEL_FEATURE, MetadataRecord,
    MetadataSnapshot, NodeRegistration, TopicCreated,
};
use crate::v1::{
    ClusterV1, ConfigsChangedV1, FeatureV1, NodeV1, PartitionsAddedV1, ProducerIdsV1, SnapshotV1,
    TopicCreatedV1, TopicDeletedV1,
};
use crate::v2::{GroupConfiguredV1, NodeV2, SnapshotV2, VotersV1};
use crate::v3::{AdmittedV1, MovedV1, MovingV1, NodeRemovedV1, SnapshotV3};
use crate::v4::{NodeFileV1, SettingsV1, SnapshotV4, TopicPinnedV1};
use crate::v5::{PolicyChangeV1, PolicyRequestV1, SnapshotV5};
use crate::v6::{MirrorV1, SnapshotV6};
use crate::v7::{PairChangeV1, SnapshotV7, TierChangeV1};
use crate::v8::{OffsetFloorV1, SnapshotV8};
use crate::{ClusterId, Error, ErrorKind, PolicyRequest};

/// The version of the container layout, in the first two bytes of an entry.
const CONTAINER_FORMAT: u16 = 1;
/// The size of the container's header and of each record's header. Records are also aligned to it.
const HEADER_BYTES: usize = 8;

/// The numbers that identify the kinds of records on disk.
mod kind {
    pub(super) const CLUSTER: u16 = 1;
    pub(super) const NODE: u16 = 2;
    pub(super) const TOPIC_CREATED: u16 = 3;
    pub(super) const PARTITIONS_ADDED: u16 = 4;
    pub(super) const TOPIC_DELETED: u16 = 5;
    pub(super) const CONFIGS_CHANGED: u16 = 6;
    pub(super) const PRODUCER_IDS: u16 = 7;
    pub(super) const FEATURE: u16 = 8;
    pub(super) const SNAPSHOT: u16 = 9;
    pub(super) const VOTERS: u16 = 10;
    pub(super) const GROUP_CONFIGURED: u16 = 11;
    pub(super) const LEARNERS: u16 = 12;
    pub(super) const ADMITTED: u16 = 13;
    pub(super) const NODE_REMOVED: u16 = 14;
    pub(super) const MOVING: u16 = 15;
    pub(super) const MOVED: u16 = 16;
    pub(super) const NODE_FILE: u16 = 17;
    pub(super) const CLUSTER_SETTINGS: u16 = 18;
    pub(super) const TOPIC_PINNED: u16 = 19;
    pub(super) const POLICY: u16 = 20;
    pub(super) const MIRROR: u16 = 21;
    pub(super) const PAIR: u16 = 22;
    pub(super) const TIER: u16 = 23;
    pub(super) const OFFSET_FLOOR: u16 = 24;
}

/// Encodes records as the payload of one metadata log entry.
///
/// # Panics
/// If there are more than `u16::MAX` records, or one exceeds `u32::MAX` bytes. Planned
/// changes are far smaller.
pub fn encode(records: &[MetadataRecord]) -> Bytes {
    let mut payload = BytesMut::new();
    payload.put_u16_le(CONTAINER_FORMAT);
    payload.put_u16_le(u16::try_from(records.len()).expect("plans are bounded"));
    payload.put_u32_le(0);

    for record in records {
        let (kind, version, archive) = archive_record(record);
        payload.put_u16_le(kind);
        payload.put_u16_le(version);
        payload.put_u32_le(u32::try_from(archive.len()).expect("plans are bounded"));

        payload.extend_from_slice(&archive);
        let padded = payload.len().next_multiple_of(HEADER_BYTES);
        payload.resize(padded, 0);
    }

    payload.freeze()
}

/// Serializes a value with rkyv. This fails only if a length overflows 32 bits, which the limits on
/// planned changes rule out.
macro_rules! bytes {
    ($value:expr) => {
        rkyv::to_bytes::<rancor::Error>($value).expect("a bounded value is archived")
    };
}

/// Serializes one record. Returns its kind, the version of that kind, and the bytes.
fn archive_record(record: &MetadataRecord) -> (u16, u16, AlignedVec) {
    match record {
        MetadataRecord::Cluster(id) => (kind::CLUSTER, 1, bytes!(&ClusterV1 { id: id.0 })),
        MetadataRecord::Node(node) => (kind::NODE, 2, bytes!(&NodeV2::from(node))),
        MetadataRecord::Voters(voters) => (kind::VOTERS, 1, bytes!(&VotersV1::new(voters))),
        MetadataRecord::Learners(learners) => (kind::LEARNERS, 1, bytes!(&VotersV1::new(learners))),
        MetadataRecord::NodeAdmitted(admitted) => {
            (kind::ADMITTED, 1, bytes!(&AdmittedV1::from(admitted)))
        }
        MetadataRecord::NodeRemoved(node) => {
            let removed = NodeRemovedV1 { node: node.0 };
            (kind::NODE_REMOVED, 1, bytes!(&removed))
        }
        MetadataRecord::TopicCreated(topic) => {
            (kind::TOPIC_CREATED, 1, bytes!(&TopicCreatedV1::from(topic)))
        }
        MetadataRecord::PartitionsAdded { topic, partitions } => {
            let added = PartitionsAddedV1::new(*topic, partitions);
            (kind::PARTITIONS_ADDED, 1, bytes!(&added))
        }
        MetadataRecord::TopicDeleted(topic) => {
            let deleted = TopicDeletedV1 { topic: topic.0 };
            (kind::TOPIC_DELETED, 1, bytes!(&deleted))
        }
        MetadataRecord::MoveStarted { topic, partition, moving } => {
            let moving = MovingV1::new(*topic, *partition, moving);
            (kind::MOVING, 1, bytes!(&moving))
        }
        MetadataRecord::MoveCompleted { topic, partition, replicas } => {
            let moved = MovedV1::new(*topic, *partition, replicas);
            (kind::MOVED, 1, bytes!(&moved))
        }
        MetadataRecord::ConfigsChanged(changed) => archive_configs(changed),
        MetadataRecord::TopicPinned { topic, is_pinned } => {
            let pinned = TopicPinnedV1::new(*topic, *is_pinned);
            (kind::TOPIC_PINNED, 1, bytes!(&pinned))
        }
        MetadataRecord::NodeConfigFile(file) => {
            (kind::NODE_FILE, 1, bytes!(&NodeFileV1::from(file)))
        }
        MetadataRecord::ClusterSettings(values) => {
            (kind::CLUSTER_SETTINGS, 1, bytes!(&SettingsV1::new(values)))
        }
        MetadataRecord::ProducerIds { next } => {
            let next = ProducerIdsV1 { next: *next };
            (kind::PRODUCER_IDS, 1, bytes!(&next))
        }
        MetadataRecord::Feature { name, level } => archive_feature(name, *level),
        MetadataRecord::Snapshot(snapshot) => {
            (kind::SNAPSHOT, 8, bytes!(&SnapshotV8::from(&**snapshot)))
        }
        MetadataRecord::Mirror(topic, target) => {
            (kind::MIRROR, 1, bytes!(&MirrorV1::new(*topic, target)))
        }
        MetadataRecord::Pair(change) => {
            (kind::PAIR, 1, bytes!(&PairChangeV1::from(change.clone())))
        }
        MetadataRecord::Tier(change) => (kind::TIER, 1, bytes!(&TierChangeV1::from(change))),
        MetadataRecord::OffsetFloor(floor) => {
            (kind::OFFSET_FLOOR, 1, bytes!(&OffsetFloorV1::from(floor)))
        }
        MetadataRecord::Policy(change) => (kind::POLICY, 1, bytes!(&PolicyChangeV1::from(change))),
    }
}

/// Serializes the level of a feature like [`archive_record`].
fn archive_feature(name: &str, level: u16) -> (u16, u16, AlignedVec) {
    let name = name.to_owned();
    (kind::FEATURE, 1, bytes!(&FeatureV1 { name, level }))
}

/// Serializes a config change like [`archive_record`]. Group configs have their own record kind.
fn archive_configs(changed: &ConfigsChanged) -> (u16, u16, AlignedVec) {
    match &changed.scope {
        ConfigScope::Group(group) => {
            let configured = GroupConfiguredV1::new(group, &changed.changes);
            (kind::GROUP_CONFIGURED, 1, bytes!(&configured))
        }
        _ => {
            let changed = ConfigsChangedV1::from(changed);
            (kind::CONFIGS_CHANGED, 1, bytes!(&changed))
        }
    }
}

/// Decodes the records of one metadata log entry.
///
/// # Errors
/// `Malformed` if the bytes are invalid, or were written by a newer version of corelog.
pub fn decode(data: &[u8]) -> Result<Vec<MetadataRecord>, Error> {
    let ([format, record_count, ..], mut rest) = split_header(data)?;
    if format != CONTAINER_FORMAT {
        return Err(malformed(format!("container format {format} is unknown")));
    }

    let mut records = Vec::new();
    for _ in 0..record_count {
        let ([kind, version, length_low, length_high], body) = split_header(rest)?;
        let archive_bytes = usize::from(length_low) | usize::from(length_high) << 16;
        let archive = body.get(..archive_bytes).ok_or_else(truncated_error)?;
        records.push(decode_record(kind, version, archive)?);
        rest =
            body.get(archive_bytes.next_multiple_of(HEADER_BYTES)..).ok_or_else(truncated_error)?;
    }

    if !rest.is_empty() {
        return Err(malformed(format!("{} bytes after the last record", rest.len())));
    }
    Ok(records)
}

/// Splits off a header as four little-endian `u16` words, and returns them with the remaining
/// bytes.
fn split_header(data: &[u8]) -> Result<([u16; 4], &[u8]), Error> {
    let (head, rest) = data.split_first_chunk::<HEADER_BYTES>().ok_or_else(truncated_error)?;
    let word = |i: usize| u16::from_le_bytes([head[2 * i], head[2 * i + 1]]);
    Ok(([word(0), word(1), word(2), word(3)], rest))
}

/// Validates the aligned archive of a record of `$kind`, and deserializes it as `$type`. Returns
/// from the calling function if the archive is malformed.
macro_rules! deserialize {
    ($type:ty, $kind:expr, $aligned:expr) => {
        rkyv::from_bytes::<$type, rancor::Error>($aligned)
            .map_err(|error| malformed(format!("a record of kind {}: {error}", $kind)))?
    };
}

/// Decodes the archive of one record, whose type is selected by `kind` and `version`.
fn decode_record(kind: u16, version: u16, archive: &[u8]) -> Result<MetadataRecord, Error> {
    let aligned = copy_aligned(archive);
    /// Validates the archive and deserializes it as the given type.
    macro_rules! value {
        ($type:ty) => {
            deserialize!($type, kind, &aligned)
        };
    }

    Ok(match (kind, version) {
        (kind::CLUSTER, 1) => MetadataRecord::Cluster(ClusterId(value!(ClusterV1).id)),
        (kind::NODE, 1) => MetadataRecord::Node(NodeRegistration::from(value!(NodeV1))),
        (kind::NODE, 2) => MetadataRecord::Node(NodeRegistration::try_from(value!(NodeV2))?),
        (kind::VOTERS, 1) => MetadataRecord::Voters(value!(VotersV1).into_members()),
        (kind::LEARNERS, 1) => MetadataRecord::Learners(value!(VotersV1).into_members()),
        (kind::ADMITTED, 1) => MetadataRecord::NodeAdmitted(value!(AdmittedV1).into()),
        (kind::NODE_REMOVED, 1) => MetadataRecord::NodeRemoved(NodeId(value!(NodeRemovedV1).node)),
        (kind::TOPIC_CREATED, 1) => {
            MetadataRecord::TopicCreated(TopicCreated::from(value!(TopicCreatedV1)))
        }
        (kind::PARTITIONS_ADDED, 1) => {
            let (topic, partitions) = value!(PartitionsAddedV1).into_parts();
            MetadataRecord::PartitionsAdded { topic, partitions }
        }
        (kind::TOPIC_DELETED, 1) => {
            MetadataRecord::TopicDeleted(TopicId(value!(TopicDeletedV1).topic))
        }
        (kind::MOVING, 1) => {
            let (topic, partition, moving) = value!(MovingV1).into_parts()?;
            MetadataRecord::MoveStarted { topic, partition, moving }
        }
        (kind::MOVED, 1) => {
            let (topic, partition, replicas) = value!(MovedV1).into_parts();
            MetadataRecord::MoveCompleted { topic, partition, replicas }
        }
        (kind::CONFIGS_CHANGED, 1) => {
            MetadataRecord::ConfigsChanged(ConfigsChanged::try_from(value!(ConfigsChangedV1))?)
        }
        (kind::GROUP_CONFIGURED, 1) => {
            MetadataRecord::ConfigsChanged(value!(GroupConfiguredV1).into_configs_changed())
        }
        (kind::TOPIC_PINNED, 1) => value!(TopicPinnedV1).into(),
        (kind::NODE_FILE, 1) => MetadataRecord::NodeConfigFile(value!(NodeFileV1).into()),
        (kind::CLUSTER_SETTINGS, 1) => {
            MetadataRecord::ClusterSettings(value!(SettingsV1).into_configs())
        }
        (kind::PRODUCER_IDS, 1) => MetadataRecord::ProducerIds { next: value!(ProducerIdsV1).next },
        (kind::FEATURE, 1) => checked_feature_record(value!(FeatureV1))?,
        (kind::SNAPSHOT, _) => decode_snapshot(version, &aligned)?,
        (kind::PAIR, 1) => MetadataRecord::Pair(value!(PairChangeV1).try_into()?),
        (kind::TIER, 1) => MetadataRecord::Tier(value!(TierChangeV1).into()),
        (kind::OFFSET_FLOOR, 1) => MetadataRecord::OffsetFloor(value!(OffsetFloorV1).into()),
        (kind::MIRROR, 1) => value!(MirrorV1).into_record()?,
        (kind::POLICY, 1) => MetadataRecord::Policy(value!(PolicyChangeV1).try_into()?),
        _ => return Err(unknown_record_error(kind, version)),
    })
}

/// Decodes the aligned archive of a snapshot record of the given version.
fn decode_snapshot(version: u16, aligned: &[u8]) -> Result<MetadataRecord, Error> {
    let kind = kind::SNAPSHOT;
    let snapshot = match version {
        1 => {
            let snapshot = MetadataSnapshot::from(deserialize!(SnapshotV1, kind, aligned));
            return Ok(MetadataRecord::Snapshot(Box::new(snapshot)));
        }
        2 => MetadataSnapshot::try_from(deserialize!(SnapshotV2, kind, aligned))?,
        3 => MetadataSnapshot::try_from(deserialize!(SnapshotV3, kind, aligned))?,
        4 => MetadataSnapshot::try_from(deserialize!(SnapshotV4, kind, aligned))?,
        5 => MetadataSnapshot::try_from(deserialize!(SnapshotV5, kind, aligned))?,
        6 => MetadataSnapshot::try_from(deserialize!(SnapshotV6, kind, aligned))?,
        7 => MetadataSnapshot::try_from(deserialize!(SnapshotV7, kind, aligned))?,
        8 => MetadataSnapshot::try_from(deserialize!(SnapshotV8, kind, aligned))?,
        _ => return Err(unknown_record_error(kind, version)),
    };

    checked_snapshot_record(snapshot)
}

/// Encodes a request to change users, ACLs or quotas, for forwarding to the controller.
pub fn encode_policy_request(request: &PolicyRequest) -> Bytes {
    bytes!(&PolicyRequestV1::from(request)).into_vec().into()
}

/// Decodes the result of [`encode_policy_request`].
///
/// # Errors
/// `Malformed` if the bytes are invalid.
pub fn decode_policy_request(archive: &[u8]) -> Result<PolicyRequest, Error> {
    let request = rkyv::from_bytes::<PolicyRequestV1, rancor::Error>(&copy_aligned(archive));
    let request = request.map_err(|error| malformed(format!("a request: {error}")))?;
    request.try_into()
}

/// Copies the bytes into a buffer that is aligned for rkyv. Slices from the log or the network may
/// have any alignment.
pub(crate) fn copy_aligned(archive: &[u8]) -> AlignedVec<16> {
    let mut aligned = AlignedVec::with_capacity(archive.len());
    aligned.extend_from_slice(archive);
    aligned
}

fn unknown_record_error(kind: u16, version: u16) -> Error {
    malformed(format!(
        "a newer version of corelog wrote a record that this one does not support (kind {kind}, \
         version {version}): start the newer one"
    ))
}

/// Converts a decoded feature to a record, unless [`check_level`] rejects it.
fn checked_feature_record(FeatureV1 { name, level }: FeatureV1) -> Result<MetadataRecord, Error> {
    check_level(&name, level)?;
    Ok(MetadataRecord::Feature { name, level })
}

/// Wraps a decoded snapshot in a record, unless [`check_level`] rejects one of its features.
fn checked_snapshot_record(snapshot: MetadataSnapshot) -> Result<MetadataRecord, Error> {
    for (name, level) in &snapshot.features {
        check_level(name, *level)?;
    }
    Ok(MetadataRecord::Snapshot(Box::new(snapshot)))
}

/// Rejects a feature level above the highest one that this version supports. Such a cluster may
/// rely on behaviour that this version lacks.
fn check_level(feature: &str, level: u16) -> Result<(), Error> {
    if feature != LEVEL_FEATURE || level <= FEATURE_LEVEL_MAX {
        return Ok(());
    }
    Err(malformed(format!(
        "the cluster has reached feature level {level}, and this version of corelog supports levels up to \
         {FEATURE_LEVEL_MAX}: start a newer one"
    )))
}

fn truncated_error() -> Error {
    malformed("metadata ends early".into())
}

/// Creates an error of the kind `Malformed`.
fn malformed(message: String) -> Error {
    Error::new(ErrorKind::Malformed, message)
}

#[cfg(test)]
#[path = "codec_test.rs"]
mod tests;
