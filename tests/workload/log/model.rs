//! What one node's log must hold, as far as it has told.

use std::collections::BTreeMap;

use bytes::Bytes;
use corelog_base::{
    CoreId, Entry, EntryKind, GroupId, HardState, LogIndex, LogStart, Offset, PartitionIndex, Term,
    TopicId,
};
use corelog_log::{Checkpoint, Durability, Event};

use crate::placement::owner;

mod judge;

pub(crate) use judge::Found;

/// An entry that was appended in this life.
struct Appended {
    entry: Entry,
    /// The least that the group has asked for since, until it was told that this is persisted.
    asked: Durability,
}

/// How many of the entries that were appended in this life are there for certain.
#[derive(Clone, Copy, Default)]
struct Sure {
    /// As durable as was asked for.
    persisted: usize,
    /// After the process has ended.
    written: usize,
    /// After a power loss.
    flushed: usize,
}

/// One group, through all lives of the node.
pub(crate) struct GroupModel {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    durability: Durability,
    /// Everything from index 1 on as the log was last told, also what is below the start.
    pub now: Vec<Entry>,
    /// What was durable when this life began.
    base: Vec<Entry>,
    /// What was appended in this life, in order; each entry cuts off what was there from its index on.
    appended: Vec<Appended>,
    sure: Sure,
    /// The power went since this life began.
    lost_power: bool,
    /// The first was durable when this life began; the others were appended since.
    hard_states: Vec<HardState>,
    hard_states_flushed: usize,
    pub committed: LogIndex,
    /// The same for log starts; nobody says when one is durable.
    starts: Vec<LogStart>,
    /// The log that is to take this one's place: a crash leaves one of them.
    next: Option<Box<GroupModel>>,
    /// What began with the log, and is there until something is settled.
    checkpoint: Option<Checkpoint>,
    /// Of the logs before: the log may still tell that these entries are durable, and settled.
    gone: Vec<(LogIndex, Term)>,
    /// So many there were.
    turn: u32,
}

/// Where a log begins in the place of another one.
pub(crate) struct LogSnapshot {
    pub start: LogStart,
    pub next_offset: Offset,
    pub hard_state: HardState,
    pub checkpoint: Option<Bytes>,
}

fn apply(entries: &mut Vec<Entry>, entry: &Entry) {
    let keep = entry.index.0 as usize - 1;
    assert!(keep <= entries.len(), "the workload leaves no gap");
    entries.truncate(keep);
    entries.push(entry.clone());
}

fn strength(durability: Durability) -> Option<usize> {
    let all = [Durability::Memory, Durability::Written, Durability::Disk];
    all.iter().position(|one| *one == durability)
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

    /// From now on a crash may leave the log that begins there.
    pub(crate) fn begin(&mut self, begin: &LogSnapshot) {
        let last = begin.start.index.0 - 1;
        // What was before the start is nowhere, and never compared.
        let before = (1..=last).map(|index| Entry {
            index: LogIndex(index),
            term: begin.start.term_before,
            kind: EntryKind::Batch,
            base_offset: begin.next_offset,
            next_offset: begin.next_offset,
            data: Bytes::new(),
        });
        let before: Vec<Entry> = before.collect();
        let mut gone = self.gone.clone();
        gone.extend(self.now.iter().map(|e| (e.index, e.term)));
        gone.extend(self.appended.iter().map(|a| (a.entry.index, a.entry.term)));
        let checkpoint = begin.checkpoint.clone();
        self.next = Some(Box::new(Self {
            now: before.clone(),
            base: before,
            hard_states: vec![begin.hard_state],
            committed: LogIndex(last),
            starts: vec![begin.start],
            checkpoint: checkpoint.map(|data| Checkpoint {
                index: LogIndex(last),
                data,
            }),
            gone,
            turn: self.turn + 1,
            durability: self.durability,
            ..Self::new(self.topic, self.partition)
        }));
    }

    /// The other log has taken this one's place, or never will.
    pub(crate) fn end_begin(&mut self, has_begun: bool) {
        if let Some(next) = self.next.take().filter(|_| has_begun) {
            *self = *next;
        }
    }

    /// Which log of the group this is; None while what is read may be of the next one.
    pub(crate) fn turn(&self) -> Option<u32> {
        self.next.is_none().then_some(self.turn)
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        LogIndex(self.now.len() as u64)
    }

    pub(crate) fn end(&self) -> Offset {
        self.now.last().map_or(Offset(0), |entry| entry.next_offset)
    }

    pub(crate) fn term(&self) -> Term {
        self.hard_state().term
    }

    pub(crate) fn hard_state(&self) -> HardState {
        *self.hard_states.last().expect("there is always a first")
    }

    pub(crate) fn start(&self) -> LogStart {
        *self.starts.last().expect("there is always a first")
    }

    pub(crate) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.now.get((index.0 as usize).checked_sub(1)?)
    }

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

    /// What is not persisted yet may be as little durable as is asked for now.
    pub(crate) fn set_durability(&mut self, durability: Durability) {
        self.durability = durability;
        for appended in &mut self.appended[self.sure.persisted..] {
            if strength(durability) < strength(appended.asked) {
                appended.asked = durability;
            }
        }
    }

    /// What may be committed: entries of the present log that are as durable as was asked for. No
    /// replica commits anything before its vote is flushed.
    pub(crate) fn committable(&self) -> LogIndex {
        let voted = self.hard_states[self.hard_states_flushed].term;
        if voted == self.term() {
            self.persisted()
        } else {
            self.committed
        }
    }

    fn persisted(&self) -> LogIndex {
        let mut persisted = self.base.len();
        for appended in &self.appended {
            persisted = persisted.min(appended.entry.index.0 as usize - 1);
        }
        let told = self.appended[..self.sure.persisted].iter();
        let still = told.filter(|a| self.entry(a.entry.index) == Some(&a.entry));
        let last = still.map(|a| a.entry.index.0 as usize).max();
        LogIndex(persisted.max(last.unwrap_or(0)) as u64)
    }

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

    pub(crate) fn set_start(&mut self, start: LogStart) {
        self.starts.push(start);
    }

    fn told_persisted(&mut self, index: LogIndex, term: Term) {
        let is_it = |entry: &Entry| entry.index == index && entry.term == term;
        if let Some(at) = self.appended.iter().rposition(|a| is_it(&a.entry)) {
            let asked = self.appended[at].asked;
            let count = at + 1;
            let sure = &mut self.sure;
            sure.persisted = sure.persisted.max(count);
            if asked != Durability::Memory {
                sure.written = sure.written.max(count);
            }
            if asked == Durability::Disk {
                sure.flushed = sure.flushed.max(count);
            }
            return;
        }
        let known = self.base.get(index.0 as usize - 1).is_some_and(is_it)
            || self.gone.contains(&(index, term));
        assert!(known, "{index:?} of {term:?} was never appended");
    }

    /// What is in segments stays, whatever was asked for.
    fn told_settled(&mut self, index: LogIndex) {
        if self.gone.iter().any(|(gone, _)| *gone == index) {
            // It may be the log before that tells.
            return;
        }
        assert!(index <= self.committed, "settled beyond the commit");
        if let Some(at) = self.appended.iter().rposition(|a| a.entry.index == index) {
            self.sure.written = self.sure.written.max(at + 1);
            self.sure.flushed = self.sure.flushed.max(at + 1);
        }
    }

    /// The log was closed in order: nothing is lost, however little was asked for.
    pub(crate) fn closed(&mut self) {
        self.sure.written = self.appended.len();
        self.sure.flushed = self.appended.len();
    }

    pub(crate) fn lost_power(&mut self) {
        self.lost_power = true;
    }

    fn hard_state_persisted(&mut self, hard_state: HardState) {
        let next = self.next.as_ref().map(|next| next.hard_state());
        if !self.gone.is_empty() && hard_state.term < self.hard_states[0].term
            || next.is_some_and(|next| next == hard_state)
        {
            return;
        }
        let at = self.hard_states.iter().rposition(|h| *h == hard_state);
        let at = at.expect("a hard state that was appended");
        self.hard_states_flushed = self.hard_states_flushed.max(at);
    }
}

/// The groups of one node.
#[derive(Default)]
pub(crate) struct Model {
    pub groups: BTreeMap<GroupId, GroupModel>,
    /// Metadata has recorded their deletion.
    pub removed: BTreeMap<GroupId, (TopicId, PartitionIndex)>,
    pub next_group: u64,
    /// Writers have come to their end.
    pub rests: bool,
    /// Appends whose persistence was told.
    pub acknowledged: u64,
    pub fenced: u64,
    pub damaged: u64,
    /// What the disk did not give.
    pub unreadable: u64,
}

impl Model {
    pub(crate) fn add_group(&mut self) -> GroupId {
        self.next_group += 1;
        let id = GroupId(self.next_group);
        let mut topic = TopicId::default();
        topic.0[..8].copy_from_slice(&(1 + id.0 / 4).to_be_bytes());
        let partition = PartitionIndex((id.0 % 4) as i32);
        self.groups.insert(id, GroupModel::new(topic, partition));
        id
    }

    pub(crate) fn remove_group(&mut self, id: GroupId) {
        if let Some(group) = self.groups.remove(&id) {
            self.removed.insert(id, (group.topic, group.partition));
        }
    }

    /// Groups with entries of which nobody has said that they are persisted.
    pub(crate) fn waiting(&self) -> Vec<GroupId> {
        let groups = self.groups.iter();
        let waiting = groups.filter(|(_, group)| group.committable() < group.last_index());
        waiting.map(|(id, _)| *id).collect()
    }

    pub(crate) fn lost_power(&mut self) {
        self.groups.values_mut().for_each(GroupModel::lost_power);
    }

    /// The log of one of so many cores was closed in order.
    pub(crate) fn closed(&mut self, core: CoreId, cores: u16) {
        let mine = self.groups.iter_mut();
        let mine = mine.filter(|(id, _)| owner(**id, cores) == core);
        mine.for_each(|(_, group)| group.closed());
    }

    pub(crate) fn event(&mut self, event: &Event) {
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
