//! Records of `__consumer_offsets`, as Kafka 4.2 writes them.

use bytes::Bytes;
use corelog_wire::kafka::internal::{GroupMetadataKey, OffsetCommitKey, OffsetCommitValue};

use super::offsets::{Committer, Offset};
use crate::Stored;

/// The version in which `OffsetCommitValue` records are written.
const OFFSET_COMMIT_VERSION: i16 = 4;

/// Unwraps an encoded key or value. Encoding cannot fail, because its strings and arrays come from
/// requests, whose lengths fit.
pub(super) fn made/*>expect_encoded*/(encoded: Result<Bytes, corelog_wire::Error>) -> Bytes {
    encoded.expect("the fields of a request fit into a record")
}

/// Encodes the record key of a group's offset in one partition.
fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let key = OffsetCommitKey {
        group,
        topic,
        partition,
    };
    made(key.encode())
}

/// Returns the `OffsetCommit` record that stores an offset.
pub(super) fn offset/*>offset_record*/(group: &str, topic: &str, partition: i32, offset: &Offset) -> Stored {
    let value = OffsetCommitValue {
        offset: offset.committed.offset.0,
        leader_epoch: offset.committed.leader_epoch.0,
        metadata: &offset.committed.metadata,
        commit_timestamp: offset.time.0,
        topic_id: offset.topic,
        expires: offset.expires.0,
        role_generation: offset
            .stamp
            .map_or(-1, |stamp| stamp.generation.cast_signed()),
        is_mirrored: offset
            .stamp
            .is_some_and(|stamp| stamp.committer == Committer::Mirror),
        ..Default::default()
    };
    Stored {
        key: offset_key(group, topic, partition),
        value: Some(made(value.encode(OFFSET_COMMIT_VERSION))),
    }
}

pub(super) fn no_offset/*>offset_tombstone*/(group: &str, topic: &str, partition: i32) -> Stored {
    Stored {
        key: offset_key(group, topic, partition),
        value: None,
    }
}

pub(super) fn no_classic_group/*>classic_group_tombstone*/(group: &str) -> Stored {
    Stored {
        key: made(GroupMetadataKey { group }.encode()),
        value: None,
    }
}
