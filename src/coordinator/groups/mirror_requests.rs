//! The mirror's reads and writes of offsets. The check of an offset's author and the write are one
//! step, so no client's commit falls between them.

use corelog_base::{LeaderEpoch, Role, TimestampMs, TopicId};
use corelog_wire::kafka::OffsetAuthor;

use super::group::{Group, Members};
use super::offsets::{Committer, Offset, Stamp};
use super::state::answer;
use super::{
    AuthoredOffset, Committed, Groups, MirrorView, MirrorWrite, OffsetChange, Reply, records,
};
use crate::{At, Effect, Error, Result, Stored, Token};

impl Groups {
    /// Returns a group's committed offsets with their authors, and the mirror's notes. Deleted
    /// topics are omitted.
    pub(super) fn read_for_mirror(&self, env: &At<'_>, group_id: &str) -> Reply {
        let group = self.groups.get(group_id).into_iter();
        let offsets = group.flat_map(|group| group.offsets.from("", 0));
        let offsets = offsets.filter_map(|(topic, partition, offset)| {
            let (topic_id, _) = env.topics.named(topic)?;
            offset.is_of(topic_id).then(|| AuthoredOffset {
                topic: topic.to_owned(),
                partition,
                offset: offset.committed.offset,
                metadata: offset.committed.metadata.clone(),
                author: offset.author(env),
            })
        });
        let notes = self
            .mirror_notes
            .of(group_id)
            .filter_map(|((topic, partition), note)| {
                let (name, _) = env.topics.with_id(*topic)?;
                Some((name.to_owned(), *partition, note.clone()))
            });
        Reply::MirrorView(MirrorView {
            offsets: offsets.collect(),
            notes: notes.collect(),
        })
    }

    /// Applies the mirror's conditional changes to a group's offsets and notes, and replies with
    /// the number skipped.
    ///
    /// An invalid offset change fails the request, but the other changes are still applied.
    pub(super) fn write_for_mirror(
        &mut self,
        env: &At<'_>,
        write: &MirrorWrite,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let group_id = write.group.as_str();
        self.ensure(group_id, env.wall)?;
        self.commits += 1;
        let group = self.groups.get_mut(group_id).ok_or(Error::GroupNotFound)?;
        let mut records = Vec::new();
        let mut outcome = Ok(());
        for change in &write.offsets {
            match change_offset(group, group_id, change, self.commits, env) {
                Ok(record) => records.extend(record),
                Err(error) => outcome = Err(error),
            }
        }
        self.forget(group_id);
        for change in &write.notes {
            let has_target = env
                .topics
                .role(change.topic)
                .is_some_and(|role| role.revision > 0);
            if has_target && topic_name(env, change.topic, change.partition).is_some() {
                records.extend(self.mirror_notes.change(group_id, change));
            }
        }
        let skipped_count = write.offsets.len() + write.notes.len() - records.len();
        if !records.is_empty() {
            effects.push(Effect::Append {
                records,
                producer: None,
            });
        }
        answer(
            token,
            outcome.map(|()| Reply::MirrorWritten { skipped_count }),
            effects,
        )
    }
}

/// Sets or deletes one offset for the mirror, and returns its record.
///
/// Returns None unless the topic is a mirror at the expected revision, and the offset has the
/// expected value. Also returns None if a local client has committed the offset, or may be using
/// it.
fn change_offset/*>apply_offset_change*/(
    group: &mut Group,
    group_id: &str,
    change: &OffsetChange,
    sequence: u64,
    env: &At<'_>,
) -> Result<Option<Stored>> {
    if matches!(group.members, Members::Share(_)) {
        return Err(Error::GroupNotFound);
    }
    if change.metadata.len() > env.settings.groups.offset_metadata_bytes_max as usize {
        return Err(Error::OffsetMetadataTooLarge);
    }
    let partition = change.partition;
    let Some(topic) = topic_name(env, change.topic, partition) else {
        return Ok(None);
    };
    let role = env.topics.role(change.topic).unwrap_or_default();
    let current = group
        .offsets
        .of(topic, partition)
        .filter(|offset| offset.is_of(change.topic));
    let may_write = (role.role, role.revision) == (Role::Mirror, change.revision)
        && current.map(|offset| offset.committed.offset) == change.expected
        && current.is_none_or(|offset| offset.author(env) != OffsetAuthor::Client)
        && !group.offsets.has_open_transaction(topic, partition, env)
        && !may_read(group, topic);
    if !may_write {
        return Ok(None);
    }
    let Some(offset) = change.offset else {
        group.offsets.remove(topic, partition);
        return Ok(Some(records::no_offset(group_id, topic, partition)));
    };
    let offset = Offset {
        // The epochs of the other cluster mean nothing here.
        committed: Committed {
            offset,
            leader_epoch: LeaderEpoch(-1),
            metadata: change.metadata.clone(),
        },
        time: env.wall,
        expires: TimestampMs(-1),
        topic: change.topic,
        place: sequence,
        stamp: Some(Stamp {
            committer: Committer::Mirror,
            generation: role.generation,
        }),
    };
    let record = records::offset(group_id, topic, partition, &offset);
    group.offsets.set(topic, partition, offset);
    Ok(Some(record))
}

/// Returns whether a member may be reading the topic. Members of an unknown protocol type may read
/// any.
fn may_read/*>may_be_consuming*/(group: &Group, topic: &str) -> bool {
    let is_opaque = matches!(&group.members, Members::Classic(classic) if !classic.is_consumers());
    !group.is_empty() && (is_opaque || group.subscribes(topic))
}

fn topic_name/*>topic_name_if_partition_exists*/<'a>(env: &At<'a>, topic: TopicId, partition: i32) -> Option<&'a str> {
    let (name, count) = env.topics.with_id(topic)?;
    (u32::try_from(partition).ok()? < count).then_some(name)
}
