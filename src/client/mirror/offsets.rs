//! The authors of a group's offsets, and the mirror's conditional writes. Only corelog has these.

use std::collections::BTreeMap;

use corelog_base::{Offset, PartitionIndex, TopicId};
use corelog_wire::kafka::{
    ErrorCode, MirrorOffsetsCommit, MirrorOffsetsNoteChange, MirrorOffsetsRequest,
    MirrorOffsetsResponse, OffsetAuthor,
};

use crate::{Client, Error, OffsetAndMetadata, Reply, TopicPartition};

/// A group's offsets with the author of each, and the notes that the mirror process has stored.
#[derive(Clone, Default, Debug)]
pub struct AuthoredOffsets {
    /// Each committed offset, and whether a client or the mirror process wrote it.
    pub offsets: BTreeMap<TopicPartition, (OffsetAndMetadata, OffsetAuthor)>,
    /// The opaque bytes that the mirror process has stored per partition of the group.
    pub notes: BTreeMap<TopicPartition, Vec<u8>>,
}

/// A change of one offset of a mirrored topic. The coordinator skips it if a client has committed
/// the offset, or if a member subscribes to the topic.
#[derive(Clone, Debug)]
pub struct MirroredOffsetChange {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The revision that the topic's target must have.
    pub revision: u32,
    /// The offset that the group must currently have, or `None` if it must have none.
    pub expected: Option<Offset>,
    /// The offset to commit. `None` deletes the group's offset.
    pub commit: Option<OffsetAndMetadata>,
}

/// A compare-and-set of the mirror's note on one partition of a group. Empty means no note.
#[derive(Clone, Debug)]
pub struct OffsetNoteChange {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The note that must currently be stored.
    pub expected: Vec<u8>,
    /// The note to store.
    pub note: Vec<u8>,
}

impl Client {
    /// Returns a group's offsets with their authors and notes.
    ///
    /// # Errors
    /// If the cluster cannot be reached, doesn't run corelog, or refuses the request.
    pub async fn authored_offsets(&self, group: &str) -> Result<AuthoredOffsets, Error> {
        let request = MirrorOffsetsRequest { group_id: group, ..Default::default() };
        let (_, reply) = self.call_group_coordinator(group, &request, decode_error_code).await?;

        let response: MirrorOffsetsResponse<'_> = reply.decode()?;
        let mut authored = AuthoredOffsets::default();
        for row in response.offsets.iter() {
            let commit = (Offset(row.offset), row.metadata.to_owned());
            let author = OffsetAuthor::from_number(row.author).unwrap_or(OffsetAuthor::Unknown);
            authored
                .offsets
                .insert(TopicPartition::from_wire(row.topic, row.partition), (commit, author));
        }

        for row in response.notes.iter() {
            authored
                .notes
                .insert(TopicPartition::from_wire(row.topic, row.partition), row.note.to_vec());
        }

        Ok(authored)
    }

    /// Commits or deletes a group's mirrored offsets, each only if its conditions hold. A later
    /// read shows which changes were applied.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request. Some changes may have been
    /// applied.
    pub async fn change_mirrored_offsets(
        &self,
        group: &str,
        changes: &[MirroredOffsetChange],
    ) -> Result<(), Error> {
        for chunk in changes.chunks(MirrorOffsetsRequest::PARTS_MAX) {
            let request = MirrorOffsetsRequest {
                group_id: group,
                commits: chunk.iter().map(offset_change_to_wire).collect(),
                ..Default::default()
            };
            self.call_group_coordinator(group, &request, decode_error_code).await?;
        }
        Ok(())
    }

    /// Replaces each of a group's notes that has the expected value, and returns whether all had
    /// it.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request. Some changes may have been
    /// applied.
    pub async fn change_offset_notes(
        &self,
        group: &str,
        changes: &[OffsetNoteChange],
    ) -> Result<bool, Error> {
        let mut are_all_applied = true;
        for chunk in changes.chunks(MirrorOffsetsRequest::PARTS_MAX) {
            let request = MirrorOffsetsRequest {
                group_id: group,
                notes: chunk.iter().map(note_change_to_wire).collect(),
                ..Default::default()
            };
            let (_, reply) =
                self.call_group_coordinator(group, &request, decode_error_code).await?;
            are_all_applied &= reply.decode::<MirrorOffsetsResponse<'_>>()?.skipped_count == 0;
        }
        Ok(are_all_applied)
    }
}

/// Returns the top-level error code of a MirrorOffsets response.
fn decode_error_code(reply: &Reply) -> Result<ErrorCode, Error> {
    Ok(reply.decode::<MirrorOffsetsResponse<'_>>()?.error_code)
}

/// Converts an offset change to its entry in the request, where -1 stands for no offset.
fn offset_change_to_wire(change: &MirroredOffsetChange) -> MirrorOffsetsCommit<'_> {
    let commit = change.commit.as_ref();
    MirrorOffsetsCommit {
        topic_id: change.topic,
        partition: change.partition.0,
        revision: change.revision,
        expected: change.expected.map_or(-1, |offset| offset.0),
        offset: commit.map_or(-1, |(offset, _)| offset.0),
        metadata: commit.map_or("", |(_, metadata)| metadata),
    }
}

/// Converts a note change to its entry in the request.
fn note_change_to_wire(change: &OffsetNoteChange) -> MirrorOffsetsNoteChange<'_> {
    MirrorOffsetsNoteChange {
        topic_id: change.topic,
        partition: change.partition.0,
        expected: &change.expected,
        note: &change.note,
    }
}
