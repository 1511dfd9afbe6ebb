//! Translates the events of a run into operations for the checker of `corelog-history`.

use std::collections::{HashMap, HashSet};

use corelog_base::Monotonic;
use corelog_history::{
    Action, Checker, Key, Operation, Outcome, Process, Transaction, Value, View,
};

use crate::{Anomalies, Event, Kind, Op, Place, Seen};

/// The isolation that the checker assumes for all reads. In scenarios with transactions, every
/// consumer reads only committed records.
const VIEW/*>READ_ISOLATION*/: View = View::Committed;

/// How many records of a history were sent, with which results, and how many were read.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts/*>RecordCounts*/ {
    pub sent: u64,
    pub acknowledged: u64,
    /// Sends that certainly had no effect.
    pub failed: u64,
    /// Sends that were not acknowledged, but may have had an effect.
    pub unknown: u64,
    /// Distinct values that were read.
    pub read: u64,
}

/// Feeds events to the history checker, and counts the records in them.
#[derive(Default)]
pub(crate) struct Findings/*>EventChecker*/ {
    checker: Checker,
    /// A logical clock: the number of events so far. Only the order of events matters.
    now: Monotonic,
    /// The invocation time of each operation that has not completed.
    invoked/*>invoked_at*/: HashMap<Open, Monotonic>,
    /// The records that each unfinished full read has polled, by process and partition.
    wholes/*>full_reads*/: HashMap<(u32, i32), Vec<(i64, Value)>>,
    read/*>values_read*/: HashSet<u64>,
    counts: Counts,
    /// The cached result of the last check. Each new event clears it.
    anomalies: Option<Anomalies>,
}

/// Matches the completion of an operation with its invocation.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Open/*>OperationKey*/ {
    Send { value: u64 },
    End/*>EndTransaction*/ { transaction: u64 },
    Whole/*>FullRead*/ { process: u32, partition: i32 },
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

    /// Returns the anomalies in the events so far. Checks again only after new events.
    pub(crate) fn anomalies(&mut self) -> &Anomalies {
        self.anomalies.get_or_insert_with(|| {
            let mut anomalies = Anomalies::default();
            for anomaly in self.checker.anomalies() {
                anomalies.add(anomaly.kind, || {
                    format!("partition {}: {}", anomaly.key.0, anomaly.details)
                });
            }
            anomalies
        })
    }

    /// Passes one event to the checker. Ignores faults, and polls and seeks that did not succeed.
    pub(crate) fn apply(&mut self, event: &Event) {
        self.now.0 += 1;
        self.anomalies = None;
        let process = event.process;
        let view = VIEW;
        let (operation_key, action, outcome_if_ok) = match (&event.op, event.kind) {
            (Op::Send(record), _) => self.send(event, record),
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
                let operation_key = Some(Open::Whole { process, partition });
                (
                    operation_key,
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
            Kind::Ok => Some(outcome_if_ok),
            Kind::Fail => Some(Outcome::Failed),
            Kind::Info => Some(Outcome::Unknown),
        };
        self.add(Process(process), operation_key, action, outcome);
    }

    /// Adds an operation to the checker: its invocation if `outcome` is `None`, and otherwise its
    /// completion. An operation without a key is invoked and completed at the same time.
    fn add/*>add_operation*/(
        &mut self,
        process: Process,
        operation_key: Option<Open>,
        action: Action,
        outcome: Option<Outcome>,
    ) {
        let invoked = operation_key.and_then(|key| self.invoked.remove(&key));
        let invoked = invoked.filter(|_| outcome.is_some()).unwrap_or(self.now);
        if outcome.is_none() {
            self.invoked.extend(operation_key.map(|key| (key, invoked)));
        }
        self.checker.add(&Operation {
            process,
            invoked,
            action,
            completed: outcome.map(|outcome| (self.now, outcome)),
        });
    }

    /// Counts a send event. Returns its key, its action, and its outcome in case of success.
    fn send/*>translate_send*/(&mut self, event: &Event, record: &Place) -> (Option<Open>, Action, Outcome) {
        match event.kind {
            Kind::Invoke => self.counts.sent += 1,
            Kind::Ok => self.counts.acknowledged += 1,
            Kind::Fail => self.counts.failed += 1,
            Kind::Info => self.counts.unknown += 1,
        }
        // Each producer sends ascending values, and keeps their order even without idempotence.
        self.checker.order(Process(event.process));
        let send = Action::Send {
            key: key(record.partition),
            values: vec![Value(record.value)],
            within: record.transaction.map(Transaction),
        };
        let outcome_if_ok = record
            .offset
            .map_or(Outcome::Written, |base| Outcome::Sent { base });
        (Some(Open::Send { value: record.value }), send, outcome_if_ok)
    }

    /// Returns the offsets and values of polled records. Also counts them, and adds them to the
    /// full read of this process if one is in progress.
    fn poll/*>translate_poll*/(&mut self, process: u32, partition: i32, polled: &[Seen]) -> Vec<(i64, Value)> {
        self.read.extend(polled.iter().filter_map(|polled| polled.value));
        self.counts.read = self.read.len() as u64;
        // Altered bytes get a value so high that no producer has sent it.
        let record = |polled: &Seen| {
            let altered = u64::MAX - polled.offset.unsigned_abs();
            (polled.offset, Value(polled.value.unwrap_or(altered)))
        };
        let records: Vec<(i64, Value)> = polled.iter().map(record).collect();
        if let Some(full_read) = self.wholes.get_mut(&(process, partition)) {
            full_read.extend(&records);
        }
        records
    }
}

/// Returns the checker's key for a partition.
fn key/*>partition_key*/(partition: i32) -> Key {
    Key(partition.unsigned_abs())
}
