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
    pub(super) fn read_for_mirror(&self, at: &At<'_>, id: &str) -> Reply {
        let group = self.groups.get(id).into_iter();
        let offsets = group.flat_map(|group| group.offsets.from("", 0));
        let offsets = offsets.filter_map(|(topic, partition, offset)| {
            let (topic_id, _) = at.topics.named(topic)?;
            offset.is_of(topic_id).then(|| AuthoredOffset {
                topic: topic.to_owned(),
                partition,
                offset: offset.committed.offset,
                metadata: offset.committed.metadata.clone(),
                author: offset.author(at),
            })
        });
        let notes = self
            .mirror_notes
            .of(id)
            .filter_map(|((topic, partition), note)| {
                let (name, _) = at.topics.with_id(*topic)?;
                Some((name.to_owned(), *partition, note.clone()))
            });
        Reply::MirrorView(MirrorView {
            offsets: offsets.collect(),
            notes: notes.collect(),
        })
    }

    /// A refused offset fails the request, but the other changes are applied.
    pub(super) fn write_for_mirror(
        &mut self,
        at: &At<'_>,
        write: &MirrorWrite,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        let id = write.group.as_str();
        self.ensure(id, at.wall)?;
        self.commits += 1;
        let group = self.groups.get_mut(id).ok_or(Error::GroupNotFound)?;
        let mut records = Vec::new();
        let mut outcome = Ok(());
        for change in &write.offsets {
            match change_offset(group, id, change, self.commits, at) {
                Ok(record) => records.extend(record),
                Err(error) => outcome = Err(error),
            }
        }
        self.forget(id);
        for change in &write.notes {
            let has_target = at
                .topics
                .role(change.topic)
                .is_some_and(|role| role.revision > 0);
            if has_target && topic_name(at, change.topic, change.partition).is_some() {
                records.extend(self.mirror_notes.change(id, change));
            }
        }
        let skipped_count = write.offsets.len() + write.notes.len() - records.len();
        if !records.is_empty() {
            out.push(Effect::Append {
                records,
                producer: None,
            });
        }
        answer(
            token,
            outcome.map(|()| Reply::MirrorWritten { skipped_count }),
            out,
        )
    }
}

/// Applies a change and returns its record. None if one of its conditions doesn't hold.
fn change_offset(
    group: &mut Group,
    id: &str,
    change: &OffsetChange,
    place: u64,
    at: &At<'_>,
) -> Result<Option<Stored>> {
    if matches!(group.members, Members::Share(_)) {
        return Err(Error::GroupNotFound);
    }
    if change.metadata.len() > at.settings.groups.offset_metadata_bytes_max as usize {
        return Err(Error::OffsetMetadataTooLarge);
    }
    let partition = change.partition;
    let Some(topic) = topic_name(at, change.topic, partition) else {
        return Ok(None);
    };
    let role = at.topics.role(change.topic).unwrap_or_default();
    let present = group
        .offsets
        .of(topic, partition)
        .filter(|offset| offset.is_of(change.topic));
    let may_write = (role.role, role.revision) == (Role::Mirror, change.revision)
        && present.map(|offset| offset.committed.offset) == change.expected
        && present.is_none_or(|offset| offset.author(at) != OffsetAuthor::Client)
        && !group.offsets.has_open_transaction(topic, partition, at)
        && !may_read(group, topic);
    if !may_write {
        return Ok(None);
    }
    let Some(offset) = change.offset else {
        group.offsets.remove(topic, partition);
        return Ok(Some(records::no_offset(id, topic, partition)));
    };
    let offset = Offset {
        // The epochs of the other cluster mean nothing here.
        committed: Committed {
            offset,
            leader_epoch: LeaderEpoch(-1),
            metadata: change.metadata.clone(),
        },
        time: at.wall,
        expires: TimestampMs(-1),
        topic: change.topic,
        place,
        stamp: Some(Stamp {
            committer: Committer::Mirror,
            generation: role.generation,
        }),
    };
    let record = records::offset(id, topic, partition, &offset);
    group.offsets.set(topic, partition, offset);
    Ok(Some(record))
}

/// Whether a member may read the topic. Members of an unknown protocol may read any.
fn may_read(group: &Group, topic: &str) -> bool {
    let is_opaque = matches!(&group.members, Members::Classic(classic) if !classic.is_consumers());
    !group.is_empty() && (is_opaque || group.subscribes(topic))
}

/// The name of a topic that has this partition.
fn topic_name<'a>(at: &At<'a>, topic: TopicId, partition: i32) -> Option<&'a str> {
    let (name, count) = at.topics.with_id(topic)?;
    (u32::try_from(partition).ok()? < count).then_some(name)
}
