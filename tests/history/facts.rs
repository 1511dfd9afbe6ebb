//! What a history says of one partition.

use std::collections::BTreeMap;

use corelog_base::Monotonic;

use super::fates::{Fate, Fates};
use crate::history::{Action, Key, Operation, Outcome, Process, Transaction, Value, View};

pub(super) struct Sent {
    pub invoked: Monotonic,
    pub failed: bool,
    pub within: Option<Transaction>,
}

/// A batch that was acknowledged.
pub(super) struct Batch {
    pub first: Value,
    pub invoked: Monotonic,
    pub completed: Monotonic,
    pub base: i64,
    pub last: i64,
}

/// Where a value was at some time.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub at: Monotonic,
    pub offset: i64,
    pub value: Value,
}

/// What one process has read from one seek to the next. Only the places are kept where it did not simply go on.
pub(super) struct Run {
    pub view: View,
    /// How many losses there had been.
    pub life: usize,
    /// The offset that comes next, if no record is passed over.
    next: Option<i64>,
    /// The offset that would have come next, and the one that came.
    pub jumps: Vec<(i64, i64)>,
}

/// A read of all that there is.
pub(super) struct Whole {
    pub view: View,
    /// It must have what was known before this time. None if it must have everything.
    pub invoked: Option<Monotonic>,
    /// Both are sorted.
    records: Vec<(i64, Value)>,
    values: Vec<Value>,
}

/// Where a process is in a partition.
#[derive(Clone, Copy)]
enum Position {
    /// It went to an offset, after so many losses.
    Sought {
        offset: i64,
        life: usize,
    },
    InRun(usize),
}

#[derive(Default)]
pub(super) struct Facts {
    pub sent: BTreeMap<Value, Sent>,
    pub acknowledged: Vec<Place>,
    /// Acknowledged at an offset that nobody knows.
    pub written: Vec<(Monotonic, Value)>,
    pub batches: BTreeMap<Process, Vec<Batch>>,
    /// The first read of each record: by the view, the number of losses before the read's invocation, offset and value.
    reads: BTreeMap<(View, usize, i64, Value), Monotonic>,
    pub runs: Vec<Run>,
    positions: BTreeMap<Process, Position>,
    pub wholes: Vec<Whole>,
    /// Nothing below is promised.
    pub start: i64,
    /// When its end may have gone.
    pub losses: Vec<Monotonic>,
    /// It may not have known once what producers had written.
    pub has_doubted: bool,
    pub is_compacted: bool,
}

/// The partition that an operation is about.
pub(super) fn key(action: &Action) -> Option<Key> {
    match action {
        Action::Send { key, .. }
        | Action::Seek { key, .. }
        | Action::Poll { key, .. }
        | Action::FinalRead { key, .. }
        | Action::WholeRead { key, .. }
        | Action::Trim { key, .. }
        | Action::Loss { key }
        | Action::Doubt { key } => Some(*key),
        Action::End { .. } => None,
    }
}

impl Run {
    fn add(&mut self, records: &[(i64, Value)]) {
        for (offset, _) in records {
            let expected = self.next.replace(offset.saturating_add(1));
            let jump = expected.filter(|expected| expected != offset);
            self.jumps.extend(jump.map(|expected| (expected, *offset)));
        }
    }
}

impl Whole {
    fn new(view: View, invoked: Option<Monotonic>, records: &[(i64, Value)]) -> Self {
        let mut records = records.to_vec();
        let mut values: Vec<Value> = records.iter().map(|(_, value)| *value).collect();
        records.sort_unstable();
        values.sort_unstable();
        Self {
            view,
            invoked,
            records,
            values,
        }
    }

    pub(super) fn has(&self, value: Value) -> bool {
        self.values.binary_search(&value).is_ok()
    }

    pub(super) fn has_at(&self, place: &Place) -> bool {
        self.records
            .binary_search(&(place.offset, place.value))
            .is_ok()
    }

    /// -1 if it has no record.
    pub(super) fn highest(&self) -> i64 {
        self.records.last().map_or(-1, |(offset, _)| *offset)
    }

    pub(super) fn owes(&self, known: Monotonic) -> bool {
        self.invoked.is_none_or(|invoked| known < invoked)
    }
}

impl Facts {
    pub(super) fn add(&mut self, operation: &Operation) {
        let process = operation.process;
        match &operation.action {
            Action::Send { values, within, .. } => self.add_send(operation, values, *within),
            Action::Seek { offset, .. } => {
                let offset = *offset;
                let life = self.losses.len();
                self.positions
                    .insert(process, Position::Sought { offset, life });
            }
            Action::Trim { before, .. } => match operation.completed {
                Some((_, Outcome::Failed)) => {}
                _ => self.start = self.start.max(*before),
            },
            Action::Poll { view, .. } => {
                if let Some((at, Outcome::Read { records })) = &operation.completed {
                    let run = self.run(process, *view);
                    self.runs[run].add(records);
                    self.add_reads(*at, *view, records);
                }
            }
            Action::FinalRead { view, .. } => self.add_whole(operation, *view, None),
            Action::WholeRead { view, .. } => {
                self.add_whole(operation, *view, Some(operation.invoked));
            }
            Action::Loss { .. } => {
                self.losses.push(operation.invoked);
                self.has_doubted = true;
            }
            Action::Doubt { .. } => self.has_doubted = true,
            Action::End { .. } => unreachable!("it is about no partition"),
        }
    }

    /// The run that a process goes on with; a new one after a seek or a loss.
    fn run(&mut self, process: Process, view: View) -> usize {
        let now = self.losses.len();
        let next = match self.positions.get(&process).copied() {
            Some(Position::InRun(run)) if self.runs[run].life == now => return run,
            Some(Position::Sought { offset, life }) if life == now => Some(offset),
            _ => None,
        };
        let run = self.start_run(view, next);
        self.positions.insert(process, Position::InRun(run));
        run
    }

    fn start_run(&mut self, view: View, next: Option<i64>) -> usize {
        self.runs.push(Run {
            view,
            life: self.losses.len(),
            next,
            jumps: Vec::new(),
        });
        self.runs.len() - 1
    }

    fn add_whole(&mut self, read: &Operation, view: View, invoked: Option<Monotonic>) {
        if let Some((at, Outcome::Read { records })) = &read.completed {
            self.wholes.push(Whole::new(view, invoked, records));
            let run = self.start_run(view, None);
            self.runs[run].add(records);
            self.add_reads(*at, view, records);
        }
    }

    fn add_reads(&mut self, at: Monotonic, view: View, records: &[(i64, Value)]) {
        for (offset, value) in records {
            let read = (view, self.losses.len(), *offset, *value);
            let first = self.reads.entry(read).or_insert(at);
            *first = at.min(*first);
        }
    }

    pub(super) fn reads(&self) -> impl Iterator<Item = (View, Place)> {
        let reads = self.reads.iter();
        reads.map(|(&(view, _, offset, value), &at)| (view, Place { at, offset, value }))
    }

    /// The last final read with this view.
    pub(super) fn last(&self, view: View) -> Option<&Whole> {
        let mut wholes = self.wholes.iter();
        wholes.rfind(|whole| whole.view == view && whole.invoked.is_none())
    }

    fn add_send(&mut self, operation: &Operation, values: &[Value], within: Option<Transaction>) {
        let invoked = operation.invoked;
        let failed = matches!(operation.completed, Some((_, Outcome::Failed)));
        for value in values {
            // A part was on its way before it was one.
            let sent = self.sent.entry(*value).or_insert(Sent {
                invoked,
                failed,
                within,
            });
            sent.failed = failed;
        }
        match operation.completed {
            Some((at, Outcome::Sent { base })) => {
                let places = values.iter().zip(base..).map(|(value, offset)| Place {
                    at,
                    offset,
                    value: *value,
                });
                self.acknowledged.extend(places);
                let batches = self.batches.entry(operation.process).or_default();
                batches.extend(values.first().map(|first| Batch {
                    first: *first,
                    invoked,
                    completed: at,
                    base,
                    last: base + values.len() as i64 - 1,
                }));
            }
            Some((at, Outcome::Written)) => {
                self.written.extend(values.iter().map(|value| (at, *value)));
            }
            _ => {}
        }
    }

    /// How many losses there had been by then.
    pub(super) fn life(&self, at: Monotonic) -> usize {
        self.losses.partition_point(|loss| *loss <= at)
    }

    pub(super) fn within(&self, value: Value) -> Option<Transaction> {
        self.sent.get(&value)?.within
    }

    pub(super) fn fate(&self, value: Value, fates: &Fates) -> Fate {
        let sent = self.sent.get(&value);
        sent.map_or(Fate::Aborted, |sent| fates.of(sent.within))
    }

    /// Since when a reader with this view must find a value that was acknowledged `at` some time. None if it need not.
    pub(super) fn owed_since(
        &self,
        view: View,
        value: Value,
        at: Monotonic,
        fates: &Fates,
    ) -> Option<Monotonic> {
        match (view, self.fate(value, fates)) {
            (View::All, _) => Some(at),
            (View::Committed, Fate::Committed { known, .. }) => Some(at.max(known)),
            (View::Committed, _) => None,
        }
    }

    /// What a reader with this view must find, each with the time since which it must. A record that was read is as good
    /// as acknowledged, because nobody may see what can vanish.
    pub(super) fn promised(&self, view: View, fates: &Fates) -> Vec<(Place, Monotonic)> {
        let owed =
            |place: &Place| Some((*place, self.owed_since(view, place.value, place.at, fates)?));
        let reads = self
            .reads()
            .filter(|(seen, _)| view == View::All || *seen == view);
        let reads = reads.map(|(_, place)| (place, place.at));
        self.acknowledged
            .iter()
            .filter_map(owed)
            .chain(reads)
            .collect()
    }
}
