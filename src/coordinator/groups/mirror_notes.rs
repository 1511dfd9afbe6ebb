//! The mirror's notes on offsets, per group and partition.
//!
//! They describe a group in the other cluster too, so they outlive the group's deletion here: the
//! mirror needs them to repeat that deletion there.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use corelog_base::{Monotonic, TopicId};
use corelog_wire::kafka::internal::{MirrorNoteKey, MirrorNoteValue};

use super::NoteChange;
use super::records::made;
use crate::{At, Stored};

/// The most groups with notes in one coordinator.
const GROUPS_MAX: usize = 200_000;
/// The number of groups that one call of `expire_some` examines.
const EXPIRY_GROUPS: usize = 100;

#[derive(Default)]
pub(super) struct MirrorNotes {
    groups: BTreeMap<String, GroupNotes>,
    /// The last group that `expire_some` has examined.
    expired_through: Option<String>,
}

#[derive(Default)]
struct GroupNotes {
    notes: BTreeMap<(TopicId, i32), Vec<u8>>,
    /// Since when some notes lack their group or topic. A new coordinator counts again.
    orphaned_since: Option<Monotonic>,
}

impl MirrorNotes {
    pub(super) fn of(&self, group: &str) -> impl Iterator<Item = (&(TopicId, i32), &Vec<u8>)> {
        self.groups
            .get(group)
            .into_iter()
            .flat_map(|found| &found.notes)
    }

    /// Applies a change and returns its record. None if the note is not the expected one, or if too
    /// many groups have notes.
    pub(super) fn change(&mut self, group: &str, change: &NoteChange) -> Option<Stored> {
        let partition = (change.topic, change.partition);
        let found = self.groups.get(group);
        let is_full = found.is_none() && self.groups.len() >= GROUPS_MAX;
        let present = found.and_then(|found| found.notes.get(&partition));
        if is_full || present.map_or(&[][..], Vec::as_slice) != change.expected {
            return None;
        }
        self.set(group, partition, &change.note);
        Some(record(group, partition, &change.note))
    }

    pub(super) fn replay(
        &mut self,
        key: &MirrorNoteKey<'_>,
        value: Option<&[u8]>,
    ) -> Result<(), corelog_wire::Error> {
        let value = value.map(MirrorNoteValue::decode).transpose()?;
        self.set(
            key.group,
            (key.topic_id, key.partition),
            value.unwrap_or_default().note,
        );
        Ok(())
    }

    /// The records of all notes.
    pub(super) fn retell(&self) -> impl Iterator<Item = Stored> {
        self.groups.iter().flat_map(|(group, found)| {
            found
                .notes
                .iter()
                .map(move |(partition, note)| record(group, *partition, note))
        })
    }

    /// Removes notes whose group or topic has been gone for the retention of offsets, and returns
    /// the tombstones. The next call goes on with the next groups.
    pub(super) fn expire_some(
        &mut self,
        at: &At<'_>,
        has_group: impl Fn(&str) -> bool,
    ) -> Vec<Stored> {
        let from = self.expired_through.take().map_or(Unbounded, Excluded);
        let some = self
            .groups
            .range_mut::<String, _>((from, Unbounded))
            .take(EXPIRY_GROUPS);
        let mut expired = Vec::new();
        for (index, (group, found)) in some.enumerate() {
            if index + 1 == EXPIRY_GROUPS {
                self.expired_through = Some(group.clone());
            }
            let is_gone = !has_group(group);
            let partitions = found.notes.keys();
            let mut orphans = partitions
                .filter(|(topic, _)| is_gone || at.topics.with_id(*topic).is_none())
                .peekable();
            let since = found.orphaned_since.unwrap_or(at.now);
            found.orphaned_since = orphans.peek().map(|_| since);
            if at.now.since(since) >= at.settings.groups.offsets_retention {
                expired.extend(orphans.map(|partition| (group.clone(), *partition)));
                found.orphaned_since = None;
            }
        }
        let mut tombstones = Vec::new();
        for (group, partition) in expired {
            self.set(&group, partition, &[]);
            tombstones.push(record(&group, partition, &[]));
        }
        tombstones
    }

    fn set(&mut self, group: &str, partition: (TopicId, i32), note: &[u8]) {
        let notes = &mut self.groups.entry(group.to_owned()).or_default().notes;
        if note.is_empty() {
            notes.remove(&partition);
        } else {
            notes.insert(partition, note.to_vec());
        }
        if notes.is_empty() {
            self.groups.remove(group);
        }
    }
}

fn record(group: &str, (topic_id, partition): (TopicId, i32), note: &[u8]) -> Stored {
    let key = MirrorNoteKey {
        group,
        topic_id,
        partition,
    };
    Stored {
        key: made(key.encode()),
        value: (!note.is_empty()).then(|| made(MirrorNoteValue { note }.encode(0))),
    }
}
