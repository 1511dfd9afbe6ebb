//! Hands the events of a run to the checker, as its operations.

use std::collections::{HashMap, HashSet};

use corelog_base::Monotonic;
use corelog_history::{
    Action, Checker, Key, Operation, Outcome, Process, Transaction, Value, View,
};

use crate::{Anomalies, Event, Kind, Op, Place, Seen};

/// Where a scenario has transactions, all its consumers read only what is committed.
const VIEW: View = View::Committed;

/// How much a history says.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    pub sent: u64,
    pub acknowledged: u64,
    pub failed: u64,
    pub unknown: u64,
    /// Distinct values that were read.
    pub read: u64,
}

#[derive(Default)]
pub(crate) struct Findings {
    checker: Checker,
    /// The number of events so far. Only their order counts.
    now: Monotonic,
    /// When each operation was invoked that has not ended.
    invoked: HashMap<Open, Monotonic>,
    /// What each whole read has polled so far, by its process and partition.
    wholes: HashMap<(u32, i32), Vec<(i64, Value)>>,
    read: HashSet<u64>,
    counts: Counts,
    /// None if there have been events since the last check.
    anomalies: Option<Anomalies>,
}

/// Names an operation from its invocation to its end.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Open {
    Send { value: u64 },
    End { transaction: u64 },
    Whole { process: u32, partition: i32 },
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.sent += other.sent;
        self.acknowledged += other.acknowledged;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.read += other.read;
    }
}

impl Findings {
    pub(crate) fn counts(&self) -> Counts {
        self.counts
    }

    pub(crate) fn anomalies(&mut self) -> &Anomalies {
        self.anomalies.get_or_insert_with(|| {
            let mut all = Anomalies::default();
            for found in self.checker.anomalies() {
                all.add(found.kind, || {
                    format!("partition {}: {}", found.key.0, found.details)
                });
            }
            all
        })
    }

    pub(crate) fn apply(&mut self, event: &Event) {
        self.now.0 += 1;
        self.anomalies = None;
        let process = event.process;
        let view = VIEW;
        let (open, action, ok) = match (&event.op, event.kind) {
            (Op::Send(place), _) => self.send(event, place),
            (Op::Poll { partition, records }, Kind::Ok) => {
                let key = key(*partition);
                let records = self.poll(process, *partition, records);
                (None, Action::Poll { key, view }, Outcome::Read { records })
            }
            (&Op::Assign { partition, offset }, Kind::Ok) => {
                let key = key(partition);
                (None, Action::Seek { key, offset }, Outcome::Done)
            }
            (&Op::Whole { partition, .. }, kind) => {
                let records = match kind {
                    Kind::Invoke => self.wholes.insert((process, partition), Vec::new()),
                    _ => self.wholes.remove(&(process, partition)),
                };
                let key = key(partition);
                let records = records.unwrap_or_default();
                let open = Some(Open::Whole { process, partition });
                (
                    open,
                    Action::WholeRead { key, view },
                    Outcome::Read { records },
                )
            }
            (
                &Op::End {
                    transaction,
                    commit,
                },
                _,
            ) => {
                let end = Action::End {
                    transaction: Transaction(transaction),
                    committed: commit,
                };
                (Some(Open::End { transaction }), end, Outcome::Done)
            }
            _ => return,
        };
        let outcome = match event.kind {
            Kind::Invoke => None,
            Kind::Ok => Some(ok),
            Kind::Fail => Some(Outcome::Failed),
            Kind::Info => Some(Outcome::Unknown),
        };
        self.add(Process(process), open, action, outcome);
    }

    fn add(
        &mut self,
        process: Process,
        open: Option<Open>,
        action: Action,
        outcome: Option<Outcome>,
    ) {
        let invoked = open.and_then(|open| self.invoked.remove(&open));
        let invoked = invoked.filter(|_| outcome.is_some()).unwrap_or(self.now);
        if outcome.is_none() {
            self.invoked.extend(open.map(|open| (open, invoked)));
        }
        self.checker.add(&Operation {
            process,
            invoked,
            action,
            completed: outcome.map(|outcome| (self.now, outcome)),
        });
    }

    fn send(&mut self, event: &Event, place: &Place) -> (Option<Open>, Action, Outcome) {
        match event.kind {
            Kind::Invoke => self.counts.sent += 1,
            Kind::Ok => self.counts.acknowledged += 1,
            Kind::Fail => self.counts.failed += 1,
            Kind::Info => self.counts.unknown += 1,
        }
        // Each producer numbers its values upwards, and keeps their order also without idempotence.
        self.checker.order(Process(event.process));
        let send = Action::Send {
            key: key(place.partition),
            values: vec![Value(place.value)],
            within: place.transaction.map(Transaction),
        };
        let ok = place
            .offset
            .map_or(Outcome::Written, |base| Outcome::Sent { base });
        (Some(Open::Send { value: place.value }), send, ok)
    }

    fn poll(&mut self, process: u32, partition: i32, seen: &[Seen]) -> Vec<(i64, Value)> {
        self.read.extend(seen.iter().filter_map(|seen| seen.value));
        self.counts.read = self.read.len() as u64;
        // Bytes that are no value stand for one that no producer reaches.
        let record = |seen: &Seen| {
            let altered = u64::MAX - seen.offset.unsigned_abs();
            (seen.offset, Value(seen.value.unwrap_or(altered)))
        };
        let records: Vec<(i64, Value)> = seen.iter().map(record).collect();
        if let Some(whole) = self.wholes.get_mut(&(process, partition)) {
            whole.extend(&records);
        }
        records
    }
}

fn key(partition: i32) -> Key {
    Key(partition.unsigned_abs())
}
