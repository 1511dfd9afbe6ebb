//! A model of what one node's log must hold, given what it has reported as durable.

use std::collections::BTreeMap;

use bytes::Bytes;
use corelog_base::{
    CoreId, Entry, EntryKind, GroupId, HardState, LogIndex, LogStart, Offset, PartitionIndex, Term,
    TopicId,
};
use corelog_log::{Checkpoint, Durability, Event};

use crate::placement::owner;

mod judge/*>recovery*/;

pub(crate) use judge::Found;

/// An entry that was appended since the node last started.
struct Appended/*>AppendedEntry*/ {
    entry: Entry,
    /// The weakest durability that the group had between the append and the report that the entry
    /// is persisted.
    asked/*>durability*/: Durability,
}

/// How many of the entries appended since the last start are known to have each level of
/// durability.
#[derive(Clone, Copy, Default)]
struct Sure/*>DurableCounts*/ {
    /// The number of entries that are as durable as the group requires.
    persisted: usize,
    /// The number of entries that survive the end of the process.
    written: usize,
    /// The number of entries that survive a power loss.
    flushed: usize,
}

/// The expected state of one Raft group's log, across all restarts of the node.
pub(crate) struct GroupModel {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    durability: Durability,
    /// The current entries from index 1 on, including those below the log start.
    pub now/*>entries*/: Vec<Entry>,
    /// The entries that were durable when the node last started.
    base/*>entries_at_boot*/: Vec<Entry>,
    /// The appends since the last start, in order. Each replaces all entries from its index on.
    appended: Vec<Appended>,
    sure/*>durable*/: Sure,
    /// Whether the power has failed since the last successful start.
    lost_power: bool,
    /// The hard state that was durable at the last start, followed by those appended since.
    hard_states: Vec<HardState>,
    /// The index in `hard_states` of the latest one that is known to be flushed.
    hard_states_flushed/*>flushed_hard_state_index*/: usize,
    /// The commit index.
    pub committed: LogIndex,
    /// The log start at the node's last start, followed by those set since. The log never reports
    /// which are durable.
    starts/*>log_starts*/: Vec<LogStart>,
    /// The log that will replace this one when a snapshot is installed. A crash may leave either of
    /// them.
    next/*>pending_snapshot*/: Option<Box<GroupModel>>,
    /// The checkpoint of the snapshot that this log began with. It stays until an entry is settled.
    checkpoint: Option<Checkpoint>,
    /// The entries of the logs that snapshots have replaced. Late events may still report them as
    /// persisted or settled.
    gone/*>replaced_entries*/: Vec<(LogIndex, Term)>,
    /// How often a snapshot has replaced the group's log.
    turn/*>generation*/: u32,
}

/// The starting point of an empty log that replaces a group's log.
pub(crate) struct LogSnapshot {
    pub start: LogStart,
    pub next_offset: Offset,
    pub hard_state: HardState,
    /// The opaque state of the partition at the log start.
    pub checkpoint: Option<Bytes>,
}

/// Appends `entry`, after removing all entries from its index on.
fn apply/*>append_truncating*/(entries: &mut Vec<Entry>, entry: &Entry) {
    let kept_count = entry.index.0 as usize - 1;
    assert!(kept_count <= entries.len(), "the workload leaves no gap");
    entries.truncate(kept_count);
    entries.push(entry.clone());
}

/// Returns a rank for comparing durabilities, which is higher for a stronger one.
fn strength/*>durability_rank*/(durability: Durability) -> Option<usize> {
    let ascending = [Durability::Memory, Durability::Written, Durability::Disk];
    ascending.iter().position(|level| *level == durability)
}

impl GroupModel {
    pub(crate) fn new(topic: TopicId, partition: PartitionIndex) -> Self {
        Self {
            topic,
            partition,
            durability: Durability::Disk,
            now: Vec::new(),
            base: Vec::new(),
            appended: Vec::new(),
            sure: Sure::default(),
            lost_power: false,
            hard_states: vec![HardState::default()],
            hard_states_flushed: 0,
            committed: LogIndex(0),
            starts: vec![LogStart::default()],
            next: None,
            checkpoint: None,
            gone: Vec::new(),
            turn: 0,
        }
    }

    /// Notes that a snapshot is being installed. From now on, a crash may leave the old log or the
    /// new one.
    pub(crate) fn begin/*>begin_snapshot*/(&mut self, snapshot: &LogSnapshot) {
        let last_index = snapshot.start.index.0 - 1;
        // The entries before the log start don't exist. Their placeholders are never compared.
        let placeholders = (1..=last_index).map(|index| Entry {
            index: LogIndex(index),
            term: snapshot.start.term_before,
            kind: EntryKind::Batch,
            base_offset: snapshot.next_offset,
            next_offset: snapshot.next_offset,
            data: Bytes::new(),
        });
        let placeholders: Vec<Entry> = placeholders.collect();
        let mut replaced = self.gone.clone();
        replaced.extend(self.now.iter().map(|entry| (entry.index, entry.term)));
        replaced.extend(self.appended.iter().map(|appended| (appended.entry.index, appended.entry.term)));
        let checkpoint = snapshot.checkpoint.clone();
        self.next = Some(Box::new(Self {
            now: placeholders.clone(),
            base: placeholders,
            hard_states: vec![snapshot.hard_state],
            committed: LogIndex(last_index),
            starts: vec![snapshot.start],
            checkpoint: checkpoint.map(|data| Checkpoint {
                index: LogIndex(last_index),
                data,
            }),
            gone: replaced,
            turn: self.turn + 1,
            durability: self.durability,
            ..Self::new(self.topic, self.partition)
        }));
    }

    /// Switches to the log of the pending snapshot if it was installed, and discards it otherwise.
    pub(crate) fn end_begin/*>finish_snapshot*/(&mut self, is_installed: bool) {
        if let Some(next) = self.next.take().filter(|_| is_installed) {
            *self = *next;
        }
    }

    /// Returns how often a snapshot has replaced the log. Returns `None` during an install, when a
    /// read may see either log.
    pub(crate) fn turn/*>generation*/(&self) -> Option<u32> {
        self.next.is_none().then_some(self.turn)
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        LogIndex(self.now.len() as u64)
    }

    /// Returns the offset after the last entry.
    pub(crate) fn end/*>end_offset*/(&self) -> Offset {
        self.now.last().map_or(Offset(0), |entry| entry.next_offset)
    }

    /// Returns the term of the latest hard state.
    pub(crate) fn term(&self) -> Term {
        self.hard_state().term
    }

    /// Returns the latest hard state, which may not be durable yet.
    pub(crate) fn hard_state(&self) -> HardState {
        *self.hard_states.last().expect("the list is never empty")
    }

    /// Returns the latest log start, which may not be durable yet.
    pub(crate) fn start/*>log_start*/(&self) -> LogStart {
        *self.starts.last().expect("the list is never empty")
    }

    pub(crate) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.now.get((index.0 as usize).checked_sub(1)?)
    }

    /// Returns the term of the entry at `index`, or 0 if there is no such entry.
    pub(crate) fn term_at(&self, index: LogIndex) -> Term {
        self.entry(index).map_or(Term(0), |entry| entry.term)
    }

    pub(crate) fn committed_entries(&self) -> &[Entry] {
        let committed = self.committed.0 as usize;
        self.now.get(..committed).unwrap_or_default()
    }

    pub(crate) fn durability(&self) -> Durability {
        self.durability
    }

    /// Changes the group's durability. A weaker one also applies to the entries that are not
    /// persisted yet.
    pub(crate) fn set_durability(&mut self, durability: Durability) {
        self.durability = durability;
        for appended in &mut self.appended[self.sure.persisted..] {
            if strength(durability) < strength(appended.asked) {
                appended.asked = durability;
            }
        }
    }

    /// Returns the highest index that may be committed: that of the last persisted entry. As in a
    /// replica, the commit doesn't advance until the vote of the current term is flushed.
    pub(crate) fn committable/*>committable_index*/(&self) -> LogIndex {
        let flushed_term = self.hard_states[self.hard_states_flushed].term;
        if flushed_term == self.term() {
            self.persisted()
        } else {
            self.committed
        }
    }

    /// Returns the index of the last current entry that is known to be persisted.
    fn persisted/*>persisted_index*/(&self) -> LogIndex {
        // The entries from the last start count, as far as no append has replaced them.
        let mut persisted = self.base.len();
        for appended in &self.appended {
            persisted = persisted.min(appended.entry.index.0 as usize - 1);
        }
        let reported = self.appended[..self.sure.persisted].iter();
        let not_truncated = reported.filter(|appended| self.entry(appended.entry.index) == Some(&appended.entry));
        let last = not_truncated.map(|appended| appended.entry.index.0 as usize).max();
        LogIndex(persisted.max(last.unwrap_or(0)) as u64)
    }

    /// Records an append that the log has accepted.
    pub(crate) fn append(&mut self, entries: &[Entry], hard_state: Option<HardState>) {
        for entry in entries {
            apply(&mut self.now, entry);
            self.appended.push(Appended {
                entry: entry.clone(),
                asked: self.durability,
            });
        }
        self.hard_states.extend(hard_state);
    }

    pub(crate) fn set_start/*>set_log_start*/(&mut self, start: LogStart) {
        self.starts.push(start);
    }

    /// Marks the appends through this entry as persisted. Panics if the entry was never appended.
    fn told_persisted/*>handle_persisted*/(&mut self, index: LogIndex, term: Term) {
        let is_reported = |entry: &Entry| entry.index == index && entry.term == term;
        if let Some(position) = self.appended.iter().rposition(|appended| is_reported(&appended.entry)) {
            let durability = self.appended[position].asked;
            let count = position + 1;
            let durable = &mut self.sure;
            durable.persisted = durable.persisted.max(count);
            if durability != Durability::Memory {
                durable.written = durable.written.max(count);
            }
            if durability == Durability::Disk {
                durable.flushed = durable.flushed.max(count);
            }
            return;
        }
        let is_known = self.base.get(index.0 as usize - 1).is_some_and(is_reported)
            || self.gone.contains(&(index, term));
        assert!(is_known, "{index:?} of {term:?} was never appended");
    }

    /// Marks the entries through `index` as flushed. Settled entries survive a power loss, whatever
    /// the group's durability.
    fn told_settled/*>handle_settled*/(&mut self, index: LogIndex) {
        if self.gone.iter().any(|(replaced, _)| *replaced == index) {
            // The event may come from a log that a snapshot has replaced.
            return;
        }
        assert!(index <= self.committed, "settled beyond the commit");
        if let Some(position) = self.appended.iter().rposition(|appended| appended.entry.index == index) {
            self.sure.written = self.sure.written.max(position + 1);
            self.sure.flushed = self.sure.flushed.max(position + 1);
        }
    }

    /// Marks all entries as flushed. A clean close loses nothing, whatever the group's durability.
    pub(crate) fn closed/*>record_clean_close*/(&mut self) {
        self.sure.written = self.appended.len();
        self.sure.flushed = self.appended.len();
    }

    /// Notes that the next recovery only has to find the flushed entries.
    pub(crate) fn lost_power/*>record_power_loss*/(&mut self) {
        self.lost_power = true;
    }

    /// Marks a hard state as flushed. Panics if it was never appended.
    fn hard_state_persisted/*>handle_hard_state_persisted*/(&mut self, hard_state: HardState) {
        let next = self.next.as_ref().map(|next| next.hard_state());
        // Ignore the hard states of a replaced log and of a pending snapshot.
        if !self.gone.is_empty() && hard_state.term < self.hard_states[0].term
            || next.is_some_and(|next| next == hard_state)
        {
            return;
        }
        let position = self.hard_states.iter().rposition(|state| *state == hard_state);
        let position = position.expect("a persisted hard state was appended before");
        self.hard_states_flushed = self.hard_states_flushed.max(position);
    }
}

/// The expected state of all groups of one node, with counters of the log's events.
#[derive(Default)]
pub(crate) struct Model/*>LogModel*/ {
    pub groups: BTreeMap<GroupId, GroupModel>,
    /// The groups that were deleted, but whose files may still exist.
    pub removed: BTreeMap<GroupId, (TopicId, PartitionIndex)>,
    /// The highest group id that was used or skipped.
    pub next_group/*>last_group_id*/: u64,
    /// Whether the writers must stop.
    pub rests/*>stops_writers*/: bool,
    /// How often the log reported entries as persisted.
    pub acknowledged: u64,
    /// How often a log reported that it is fenced.
    pub fenced/*>fenced_events*/: u64,
    /// The number of reads that reported corruption.
    pub damaged/*>corrupt_reads*/: u64,
    /// How often the log reported that the disk failed to read data.
    pub unreadable/*>unreadable_events*/: u64,
}

impl Model {
    /// Adds an empty group, and returns its new id.
    pub(crate) fn add_group(&mut self) -> GroupId {
        self.next_group += 1;
        let id = GroupId(self.next_group);
        let mut topic = TopicId::default();
        // Four consecutive ids are the partitions of one topic.
        topic.0[..8].copy_from_slice(&(1 + id.0 / 4).to_be_bytes());
        let partition = PartitionIndex((id.0 % 4) as i32);
        self.groups.insert(id, GroupModel::new(topic, partition));
        id
    }

    /// Marks a group as deleted. The caller removes it from the log.
    pub(crate) fn remove_group(&mut self, id: GroupId) {
        if let Some(group) = self.groups.remove(&id) {
            self.removed.insert(id, (group.topic, group.partition));
        }
    }

    /// Returns the groups with entries that can't be committed yet, because the log has not
    /// reported them or their vote as persisted.
    pub(crate) fn waiting/*>unpersisted_groups*/(&self) -> Vec<GroupId> {
        let groups = self.groups.iter();
        let waiting = groups.filter(|(_, group)| group.committable() < group.last_index());
        waiting.map(|(id, _)| *id).collect()
    }

    /// Notes that the next recovery only has to find the flushed entries of each group.
    pub(crate) fn lost_power/*>record_power_loss*/(&mut self) {
        self.groups.values_mut().for_each(GroupModel::lost_power);
    }

    /// Marks all entries of the groups on `core` as flushed, after its log was closed cleanly.
    pub(crate) fn closed/*>record_clean_close*/(&mut self, core: CoreId, core_count: u16) {
        let groups = self.groups.iter_mut();
        let groups = groups.filter(|(id, _)| owner(**id, core_count) == core);
        groups.for_each(|(_, group)| group.closed());
    }

    /// Applies an event of the log to the model. Panics if the event reports corruption.
    pub(crate) fn event/*>handle_event*/(&mut self, event: &Event) {
        match event {
            Event::Persisted { group, index, term } => {
                if let Some(group) = self.groups.get_mut(group) {
                    group.told_persisted(*index, *term);
                    self.acknowledged += 1;
                }
            }
            Event::HardStatePersisted { group, hard_state } => {
                if let Some(group) = self.groups.get_mut(group) {
                    group.hard_state_persisted(*hard_state);
                }
            }
            Event::Settled { group, index } => {
                if let Some(group) = self.groups.get_mut(group) {
                    group.told_settled(*index);
                }
            }
            Event::Fenced { .. } => self.fenced += 1,
            Event::Unreadable { .. } => self.unreadable += 1,
            Event::Pressure(_) => {}
            Event::Corrupt { group, range } => panic!("{group:?} is damaged in {range:?}"),
        }
    }
}
