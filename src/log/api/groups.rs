//! Creates, configures, inspects and removes groups, and stores their aside files.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex, LogStart, Offset, PartitionIndex, Slot, Term, TopicId};

use crate::aside_files::AsideFiles;
use crate::codec::count_u32;
use crate::repair::former_log::FormerLog;
use crate::settle::removal::remove_held_group;
use crate::state::group::Group;
use crate::{CorruptRange, Error, GroupConfig, GroupStats, Kind, Log, Position, TermStart};

impl Log {
    /// Adds an empty group; synchronous, because nothing is promised before its first append is
    /// persisted: a group that is missing after a crash is created again from metadata. Its folder
    /// is made with its first segment, so that a partition that never settles costs no file.
    ///
    /// # Errors
    /// `GroupExists`, `Fenced`, `Closed`.
    pub fn create_group(
        &self,
        group: GroupId,
        topic: TopicId,
        partition: PartitionIndex,
        config: GroupConfig,
    ) -> Result<(), Error> {
        self.with(|c| {
            if c.disk.is_closing() {
                return Err(Error::new(Kind::Closed, "create group").group(group));
            }
            if c.disk.is_fenced() {
                return Err(Error::new(Kind::Fenced, "create group").group(group));
            }
            if c.groups.contains_key(&group) {
                return Err(Error::new(Kind::GroupExists, "create group").group(group));
            }
            c.groups
                .insert(group, Group::new(&c.options.dir, topic, partition, config));
            Ok(())
        })
    }

    /// For a group that metadata knows, that the scan did not find, when
    /// [`crate::Scan::is_incomplete`]: everything in it counts as corrupt.
    pub fn create_corrupt_group(
        &self,
        group: GroupId,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        self.create_group(group, topic, partition, GroupConfig::default())?;
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.corruption.push(CorruptRange {
                    first: LogIndex(1),
                    last: LogIndex(u64::MAX),
                    base_offset: Offset(0),
                    next_offset: Offset(i64::MAX),
                });
            }
            c.queue_record(group);
            c.fill();
        });
        self.wake.write.notify();
        Ok(())
    }

    /// Whether this replica may have voted and acknowledged what its log does not say, because an earlier
    /// log was lost. Flushed before what is appended next. Unknown groups are ignored.
    pub fn set_lost_state(&self, group: GroupId, has_lost_state: bool) {
        let is_new = self.with(|c| {
            let Some(state) = c.groups.get_mut(&group) else {
                return false;
            };
            let is_new = state.has_lost_state != has_lost_state;
            state.has_lost_state = has_lost_state;
            if is_new {
                c.queue_record(group);
                c.fill();
            }
            is_new
        });
        if is_new {
            self.wake.write.notify();
        }
        if !has_lost_state && self.with(|c| c.forget_former(group)) {
            FormerLog::new(self, group).set_aside_in_background();
        }
    }

    /// Whose log this is, before anything is appended: see [`crate::RestoredGroup::replica`]. If another replica goes
    /// on with a log, that is durable before anything that is appended afterwards.
    pub fn set_replica(&self, group: GroupId, replica: u64) {
        let is_other = self.with(|c| {
            let Some(state) = c.groups.get_mut(&group) else {
                return false;
            };
            let before = std::mem::replace(&mut state.replica, replica);
            let is_other = before != 0 && before != replica;
            if is_other {
                c.queue_record(group);
                c.fill();
            }
            is_other
        });
        if is_other {
            self.wake.write.notify();
        }
    }

    /// The members that another replica's log has said last, for a log that is rebuilt from a snapshot: see
    /// [`crate::RestoredGroup::members`].
    pub fn set_members(&self, group: GroupId, members: Option<(LogIndex, Bytes)>) {
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.members = state.members.take().max(members);
            }
        });
    }

    /// A snapshot names members by an entry that this log may not have reached. If the log goes on without them, it never
    /// will. From now on they count as of its last entry, so that any later one with members replaces them.
    pub fn backdate_members(&self, group: GroupId, are_given_up: impl FnOnce(&Bytes) -> bool) {
        self.with(|c| {
            let Some(state) = c.groups.get_mut(&group) else {
                return;
            };
            let last = state.last().index;
            if let Some((index, members)) = &mut state.members
                && *index > last
                && are_given_up(members)
            {
                *index = last;
                c.queue_record(group);
                c.fill();
            }
        });
        self.wake.write.notify();
    }

    /// Settings of a group; unknown groups are ignored.
    pub fn configure(&self, group: GroupId, config: GroupConfig) {
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.config = config;
            }
        });
    }

    /// Where a group stands: the hot calls find it there without a look-up. None if it is not here.
    pub fn slot(&self, group: GroupId) -> Option<Slot> {
        self.with(|c| c.groups.slot(group))
    }

    /// The term of an entry from the start's index minus one up to the last; None outside.
    pub fn term_at(&self, group: GroupId, index: LogIndex) -> Option<Term> {
        self.with(|c| c.groups.get(&group)?.term_at(index))
    }

    /// Every term since the log start, ascending.
    pub fn terms(&self, group: GroupId) -> Vec<TermStart> {
        self.with(|c| {
            c.groups
                .get(&group)
                .map(|g| g.terms.clone())
                .unwrap_or_default()
        })
    }

    pub fn log_start(&self, group: GroupId) -> Option<LogStart> {
        self.with(|c| Some(c.groups.get(&group)?.start))
    }

    /// The last entry that was appended.
    pub fn last(&self, group: GroupId) -> Option<Position> {
        self.with(|c| c.groups.get(&group).map(Group::last))
    }

    pub fn stats(&self, group: GroupId) -> Option<GroupStats> {
        self.with(|c| {
            let state = c.groups.get(&group)?;

            // A move shows its progress by these.
            let copied = state.repair.copied_segments().iter();
            let copied_bytes: u64 = copied.map(|segment| segment.bytes).sum();
            Some(GroupStats {
                bytes: copied_bytes.max(state.segments.bytes() + state.settleable_bytes),
                start: state.start.offset,
                end: state.last().next_offset,
                segments: count_u32(state.segments.list().len()),
            })
        })
    }

    /// Log lines use this name from now on. It is not stored.
    pub fn set_name(&self, group: GroupId, name: String) {
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.name = Some(name.into());
            }
        });
    }

    /// Everything below is in segments; 0 if the group is unknown.
    pub fn settled_upto(&self, group: GroupId) -> Offset {
        self.with(|c| {
            let state = c.groups.get(&group);
            state.map_or(Offset(0), |g| g.flushed_settled().next_offset)
        })
    }

    /// After the deletion committed, or a quorum has confirmed the records: drops the entries and unlinks the folder. Fine if the group is
    /// unknown. Idempotent, and called again at boot for deletions that were cut short.
    ///
    /// # Errors
    /// `Io` if the folder cannot be removed.
    pub async fn remove_group(
        &self,
        group: GroupId,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        let hold = self.hold(group).await;
        let removed = remove_held_group(self, &hold, topic, partition).await;
        self.release_hold(hold);
        self.wake.release.notify();
        removed
    }
}

/// Files that a group's owner stores beside its segments.
impl Log {
    /// Durable when Ok. Replaces what has this name already. Only for a group with settled entries,
    /// which has a folder.
    ///
    /// # Errors
    /// `NoSuchGroup`, or `Io`: nothing was put aside.
    pub async fn put_aside(&self, group: GroupId, name: Offset, data: &[u8]) -> Result<(), Error> {
        AsideFiles::new(self, group).put(name, data).await
    }

    /// The names of all that was put aside, ascending: [`Log::read_aside`] reads it.
    ///
    /// # Errors
    /// `Corrupt` if a file is missing that the owner names; `NoSuchGroup` or `Io`.
    pub async fn aside(&self, group: GroupId) -> Result<Vec<Offset>, Error> {
        AsideFiles::new(self, group).names().await
    }

    /// Puts something aside for the log that is to take the group's place: see [`Log::begin_copy`].
    ///
    /// # Errors
    /// As [`Log::put_aside`].
    pub async fn copy_aside(&self, group: GroupId, name: Offset, data: &[u8]) -> Result<(), Error> {
        AsideFiles::new(self, group)
            .put_for_snapshot(name, data)
            .await
    }

    /// What was put aside under this name. None if it can't be read, and the name lies below the log start or in a
    /// compacted segment: no record is left that it told of.
    ///
    /// # Errors
    /// `Corrupt` if the file is missing or corrupt: the broker is told. `OutOfRange` in its place if the owner names no
    /// such file. `NoSuchGroup`, `Io`.
    pub async fn read_aside(&self, group: GroupId, name: Offset) -> Result<Option<Bytes>, Error> {
        AsideFiles::new(self, group).read(name).await
    }

    /// Reads the files that tell of these offsets. The broker is told of each that is missing or corrupt.
    ///
    /// # Errors
    /// `Corrupt` for the first such file; `NoSuchGroup`, `Closed`, `Io`.
    pub async fn check_aside(&self, group: GroupId, offsets: Range<Offset>) -> Result<(), Error> {
        AsideFiles::new(self, group).check(offsets).await
    }

    /// Removes everything whose name is `upto` or below, and lies below the log start or in a compacted segment. What is
    /// left after a failure goes with the next call, or with the group.
    ///
    /// # Errors
    /// `NoSuchGroup` or `Io`.
    pub async fn drop_aside(&self, group: GroupId, upto: Offset) -> Result<(), Error> {
        AsideFiles::new(self, group).remove_through(upto).await
    }
}
