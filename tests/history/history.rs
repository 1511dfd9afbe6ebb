//! What clients did and saw, as a list of invocations and outcomes.

use std::collections::BTreeSet;
use std::fmt;

use corelog_base::Monotonic;

/// A client. Unless [`History::orders`] says otherwise, it does one thing at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Process(pub u32);

/// A partition, as the workload numbers it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key(pub u32);

/// What a record says; unique in a history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Value(pub u64);

/// So many keys are used again and again in a partition that is compacted.
const RECORD_KEYS: u64 = 7;

impl Value {
    /// The key of its record: of those with the same one, compaction keeps the last. Every third record has
    /// a key of its own.
    pub fn record_key(self) -> u64 {
        if self.shares_its_key() {
            self.0 % RECORD_KEYS
        } else {
            RECORD_KEYS + self.0
        }
    }

    pub fn shares_its_key(self) -> bool {
        !self.0.is_multiple_of(3)
    }
}

/// A transaction, as the workload numbers them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Transaction(pub u64);

/// What a reader wants to see of transactions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum View {
    All,
    /// Nothing of those that are open or were aborted.
    Committed,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Values in the order of their records, in one batch.
    Send {
        key: Key,
        values: Vec<Value>,
        within: Option<Transaction>,
    },
    /// A transaction without an end is never committed.
    End {
        transaction: Transaction,
        committed: bool,
    },
    /// The process goes on with what it reads from this offset on.
    Seek { key: Key, offset: i64 },
    /// Reads on from where the process is.
    Poll { key: Key, view: View },
    /// Reads all there is, after healing. Part of no process's order.
    FinalRead { key: Key, view: View },
    /// Reads all there is while others go on. It must find what was acknowledged or read before its invocation.
    WholeRead { key: Key, view: View },
    /// Everything below the offset may be deleted.
    Trim { key: Key, before: i64 },
    /// The end of the partition may be gone: it had promised less than to keep it.
    Loss { key: Key },
    /// Nothing is gone, but the partition does not know that: it may take what a producer sends behind
    /// something that was refused.
    Doubt { key: Key },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The first value's offset; the others follow.
    Sent { base: i64 },
    /// It is there, and nobody knows where.
    Written,
    /// Refused as a whole. Its parts follow as operations of their own.
    Split,
    /// Offsets and values in the order in which they were read.
    Read { records: Vec<(i64, Value)> },
    /// It happened: what has no other result.
    Done,
    /// It did not and will not happen.
    Failed,
    /// It may have happened, or may still happen.
    Unknown,
}

/// One operation. Without an outcome it was underway when the history ended: unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub process: Process,
    pub invoked: Monotonic,
    pub action: Action,
    pub completed: Option<(Monotonic, Outcome)>,
}

/// Names an operation in its history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OperationId(usize);

/// In the order of invocation.
#[derive(Clone, Default, Debug)]
pub struct History {
    operations: Vec<Operation>,
    /// Processes that number what they send.
    ordered: BTreeSet<Process>,
    compacted: BTreeSet<Key>,
}

impl History {
    /// What this process sends to a partition is written in the order of its values, however many
    /// batches are under way.
    pub fn order(&mut self, process: Process) {
        self.ordered.insert(process);
    }

    pub fn orders(&self, process: Process) -> bool {
        self.ordered.contains(&process)
    }

    /// Records of this partition go once others have their keys.
    pub fn compact(&mut self, key: Key) {
        self.compacted.insert(key);
    }

    pub fn compacts(&self, key: Key) -> bool {
        self.compacted.contains(&key)
    }

    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    pub fn invoke(&mut self, now: Monotonic, process: Process, action: Action) -> OperationId {
        self.operations.push(Operation {
            process,
            invoked: now,
            action,
            completed: None,
        });
        OperationId(self.operations.len() - 1)
    }

    /// # Panics
    /// If the operation has an outcome already.
    pub fn complete(&mut self, now: Monotonic, id: OperationId, outcome: Outcome) {
        let operation = &mut self.operations[id.0];
        assert!(operation.completed.is_none(), "completed twice");
        operation.completed = Some((now, outcome));
    }

    /// The highest base offset of an acknowledged send; -1 without one.
    pub fn highest_acknowledged(&self, of: Key) -> i64 {
        let bases = self.operations.iter().filter_map(|operation| {
            match (&operation.action, &operation.completed) {
                (Action::Send { key, .. }, Some((_, Outcome::Sent { base }))) if *key == of => {
                    Some(*base)
                }
                _ => None,
            }
        });
        bases.max().unwrap_or(-1)
    }

    /// Whether a partition may not have known once what producers had written.
    pub fn has_doubted(&self, of: Key) -> bool {
        let doubts = [Action::Loss { key: of }, Action::Doubt { key: of }];
        let mut operations = self.operations.iter();
        operations.any(|operation| doubts.contains(&operation.action))
    }

    /// How many sends were acknowledged, and how many records were read before the end.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for operation in &self.operations {
            match (
                &operation.action,
                operation.completed.as_ref().map(|c| &c.1),
            ) {
                (Action::Send { .. }, Some(Outcome::Sent { .. })) => counts.acknowledged += 1,
                (Action::Send { .. }, Some(Outcome::Written)) => counts.acknowledged += 1,
                (Action::Send { .. }, Some(Outcome::Split)) => counts.split += 1,
                (Action::Send { .. }, Some(Outcome::Failed)) => counts.failed += 1,
                (Action::Send { .. }, _) => counts.unknown += 1,
                (Action::Poll { .. }, Some(Outcome::Read { records })) => {
                    counts.read += records.len();
                }
                _ => {}
            }
        }
        counts
    }
}

/// How much a workload got done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub acknowledged: usize,
    pub failed: usize,
    /// Batches that were refused and came again in parts.
    pub split: usize,
    pub unknown: usize,
    pub read: usize,
}

impl fmt::Display for History {
    /// One JSON object a line for each invocation with its outcome.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for operation in &self.operations {
            writeln!(f, "{operation}")?;
        }
        Ok(())
    }
}

fn list<T>(items: &[T], show: impl Fn(&T) -> String) -> String {
    let items: Vec<String> = items.iter().map(show).collect();
    format!("[{}]", items.join(","))
}

fn read(f: &mut fmt::Formatter<'_>, name: &str, key: Key, view: View) -> fmt::Result {
    write!(f, r#""f":"{name}","key":{}"#, key.0)?;
    match view {
        View::All => Ok(()),
        View::Committed => f.write_str(r#","committed":true"#),
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let process = self.process.0;
        let invoked = self.invoked.0;
        write!(f, r#"{{"process":{process},"invoked":{invoked},"#)?;
        match &self.action {
            Action::Send {
                key,
                values,
                within,
            } => {
                let values = list(values, |v| v.0.to_string());
                write!(f, r#""f":"send","key":{},"values":{values}"#, key.0)?;
                if let Some(transaction) = within {
                    write!(f, r#","transaction":{}"#, transaction.0)?;
                }
            }
            Action::End {
                transaction,
                committed,
            } => {
                let number = transaction.0;
                write!(
                    f,
                    r#""f":"end","transaction":{number},"committed":{committed}"#
                )?;
            }
            Action::Seek { key, offset } => {
                write!(f, r#""f":"seek","key":{},"offset":{offset}"#, key.0)?;
            }
            Action::Poll { key, view } => read(f, "poll", *key, *view)?,
            Action::FinalRead { key, view } => read(f, "final-read", *key, *view)?,
            Action::WholeRead { key, view } => read(f, "whole-read", *key, *view)?,
            Action::Loss { key } => write!(f, r#""f":"loss","key":{}"#, key.0)?,
            Action::Doubt { key } => write!(f, r#""f":"doubt","key":{}"#, key.0)?,
            Action::Trim { key, before } => {
                write!(f, r#""f":"trim","key":{},"before":{before}"#, key.0)?;
            }
        }
        let Some((completed, outcome)) = &self.completed else {
            return f.write_str(r#","type":"info"}"#);
        };
        write!(f, r#","completed":{},"#, completed.0)?;
        match outcome {
            Outcome::Sent { base } => write!(f, r#""type":"ok","base":{base}}}"#),
            Outcome::Written => f.write_str(r#""type":"ok"}"#),
            Outcome::Split => f.write_str(r#""type":"split"}"#),
            Outcome::Read { records } => {
                let records = list(records, |(offset, value)| format!("[{offset},{}]", value.0));
                write!(f, r#""type":"ok","records":{records}}}"#)
            }
            Outcome::Done => f.write_str(r#""type":"ok"}"#),
            Outcome::Failed => f.write_str(r#""type":"fail"}"#),
            Outcome::Unknown => f.write_str(r#""type":"info"}"#),
        }
    }
}
