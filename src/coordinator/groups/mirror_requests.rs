//! The mirror's reads and writes of offsets. The check of an offset's author and the write are one
//! step, so no client's commit falls between them.
//!
//! The coordinator renews the mirror's offsets after an eighth of their retention. Offsets in Kafka
//! are committed again by a failback.

use corelog_base::{LeaderEpoch, MirrorRole, TimestampMs, TopicId};
use corelog_wire::kafka::OffsetAuthor;

use super::group::{CoordinatedGroup, GroupMembers};
use super::offsets::{Committer, OffsetOrigin, StoredOffset};
use super::state::emit_reply;
use super::{
    AuthoredOffset, FetchedOffset, GroupCoordinator, GroupReply, MirrorGroupView, MirrorWrite,
    OffsetChange, records,
};
use crate::{
    CoordinatorEffect, CoordinatorEnv, CoordinatorRecord, CoordinatorToken, Error, Result,
};

impl GroupCoordinator {
    /// Returns a group's committed offsets with their authors, and the mirror's notes. Deleted
    /// topics are omitted.
    pub(super) fn read_for_mirror(&self, env: &CoordinatorEnv<'_>, group_id: &str) -> GroupReply {
        let mut view = MirrorGroupView::default();

        if let Some(group) = self.groups.get(group_id) {
            for (topic, partition, offset) in group.offsets.committed_from("", 0) {
                if let Some((topic_id, _)) = env.topics.by_name(topic)
                    && offset.belongs_to(topic_id)
                {
                    view.offsets.push(AuthoredOffset {
                        topic: topic.to_owned(),
                        partition,
                        offset: offset.committed.offset,
                        metadata: offset.committed.metadata.clone(),
                        author: offset.author(env),
                    });
                }
            }
        }

        for ((topic_id, partition), note) in self.mirror_notes.for_group(group_id) {
            if let Some((topic, _)) = env.topics.by_id(*topic_id) {
                view.notes.push((topic.to_owned(), *partition, note.clone()));
            }
        }

        GroupReply::MirrorView(view)
    }

    /// Applies the mirror's conditional changes to a group's offsets and notes, and replies with
    /// the number skipped.
    ///
    /// An invalid offset change fails the request, but the other changes are still applied.
    pub(super) fn write_for_mirror(
        &mut self,
        env: &CoordinatorEnv<'_>,
        write: &MirrorWrite,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        let group_id = write.group.as_str();
        self.ensure_group(group_id, env.wall)?;
        self.commit_sequence += 1;
        let group = self.groups.get_mut(group_id).ok_or(Error::GroupNotFound)?;

        let mut records = Vec::new();
        let mut outcome = Ok(());
        for change in &write.offsets {
            match group.apply_offset_change(group_id, change, self.commit_sequence, env) {
                Ok(Some(record)) => records.push(record),
                Ok(None) => {}
                Err(error) => outcome = Err(error),
            }
        }
        self.drop_if_disposable(group_id);

        for change in &write.notes {
            let has_target = env.topics.role(change.topic).is_some_and(|role| role.revision > 0);
            if !has_target
                || topic_name_if_partition_exists(env, change.topic, change.partition).is_none()
            {
                continue;
            }
            if let Some(record) = self.mirror_notes.compare_and_set(group_id, change) {
                records.push(record);
            }
        }

        // Each applied change has exactly one record.
        let skipped_count = write.offsets.len() + write.notes.len() - records.len();
        if !records.is_empty() {
            effects.push(CoordinatorEffect::Append { records, producer: None });
        }
        emit_reply(token, outcome.map(|()| GroupReply::MirrorSkipped(skipped_count)), effects)
    }
}

impl CoordinatedGroup {
    /// Sets or deletes one offset for the mirror, and returns its record.
    ///
    /// Returns None unless the topic is a mirror at the expected revision, and the offset has the
    /// expected value. Also returns None if a local client has committed the offset, or may be
    /// using it.
    fn apply_offset_change(
        &mut self,
        group_id: &str,
        change: &OffsetChange,
        sequence: u64,
        env: &CoordinatorEnv<'_>,
    ) -> Result<Option<CoordinatorRecord>> {
        if matches!(self.members, GroupMembers::Share(_)) {
            return Err(Error::GroupNotFound);
        }
        if change.metadata.len() > env.settings.groups.offset_metadata_bytes_max as usize {
            return Err(Error::OffsetMetadataTooLarge);
        }

        let partition = change.partition;
        let Some(topic) = topic_name_if_partition_exists(env, change.topic, partition) else {
            return Ok(None);
        };
        let role = env.topics.role(change.topic).unwrap_or_default();
        if role.role != MirrorRole::Mirror || role.revision != change.revision {
            return Ok(None);
        }

        let current =
            self.offsets.get(topic, partition).filter(|offset| offset.belongs_to(change.topic));
        if current.map(|offset| offset.committed.offset) != change.expected {
            return Ok(None);
        }

        let is_used_locally = current
            .is_some_and(|offset| offset.author(env) == OffsetAuthor::Client)
            || self.offsets.has_open_transaction(topic, partition, env)
            || self.may_be_consuming(topic);
        if is_used_locally {
            return Ok(None);
        }

        let Some(offset) = change.offset else {
            self.offsets.remove(topic, partition);
            return Ok(Some(records::offset_tombstone(group_id, topic, partition)));
        };

        let offset = StoredOffset {
            // The epochs of the other cluster mean nothing here.
            committed: FetchedOffset {
                offset,
                leader_epoch: LeaderEpoch(-1),
                metadata: change.metadata.clone(),
            },
            commit_time: env.wall,
            expire_time: TimestampMs(-1),
            topic_id: change.topic,
            sequence,
            sender: None,
            origin: Some(OffsetOrigin {
                committer: Committer::Mirror,
                role_generation: role.generation,
            }),
        };

        let record = records::offset_record(group_id, topic, partition, &offset);
        self.offsets.set(topic, partition, offset);
        Ok(Some(record))
    }

    /// Returns whether a member may be reading the topic. Members of an unknown protocol type may
    /// read any.
    fn may_be_consuming(&self, topic: &str) -> bool {
        if self.is_empty() {
            return false;
        }
        if let GroupMembers::Classic(classic) = &self.members
            && !classic.has_consumer_protocol_type()
        {
            return true;
        }

        self.is_subscribed_to(topic)
    }
}

fn topic_name_if_partition_exists<'a>(
    env: &CoordinatorEnv<'a>,
    topic: TopicId,
    partition: i32,
) -> Option<&'a str> {
    let (name, count) = env.topics.by_id(topic)?;
    let index = u32::try_from(partition).ok()?;
    (index < count).then_some(name)
}
