//! What an idempotent producer has to say to one partition, in the order of its sequences.

use std::collections::VecDeque;

use corelog_base::TimestampMs;
use corelog_history::{OperationId, Value};

/// How a client goes on after a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Habit {
    /// Java: what was refused goes out again alone, and nothing new before it is through. What is too
    /// large goes out in parts.
    OneByOne,
    /// librdkafka: everything goes out again at once, in its order. What is too large is given up.
    AllAtOnce,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// To be sent.
    Waiting,
    /// On its way, or its answer is.
    Sent,
    /// It will never be taken. It keeps its place until all before it is written.
    GivenUp,
}

/// What is sent: the same records each time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Content {
    pub values: Vec<Value>,
    /// Bytes of each record beside its value.
    pub padding: usize,
    pub time: TimestampMs,
}

struct Batch {
    operation: OperationId,
    content: Content,
    sequence: i32,
    state: State,
    was_sent: bool,
    /// An answer got lost: it may be written.
    in_doubt: bool,
}

/// A batch on its way.
pub(super) struct Outgoing {
    pub operation: OperationId,
    pub content: Content,
    pub epoch: i16,
    pub sequence: i32,
}

/// What a broker says of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Said {
    Written,
    /// To be sent again.
    Refused,
    TooLarge,
    /// Something is missing before it.
    Gap,
    /// Nothing at all.
    Nothing,
}

/// What follows for the operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Written,
    /// It stays in the lane.
    Again,
    /// The same, but it is the first that is not written, and the broker misses something before it.
    Missed,
    /// Its parts are to take its place: see [`Lane::split`].
    Split,
    /// It is not written, unless it is in doubt.
    GivenUp {
        in_doubt: bool,
    },
}

pub(super) struct Lane {
    habit: Habit,
    epoch: i16,
    /// Of the next batch that is pushed.
    sequence: i32,
    batches: VecDeque<Batch>,
    /// Something that was given up may be written, or not: then the next batch meets a gap.
    may_miss: bool,
    /// It did.
    has_gap: bool,
}

impl std::fmt::Display for Lane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "epoch {}", self.epoch)?;
        for batch in &self.batches {
            let first = batch.content.values.first();
            let last = batch.content.values.last();
            let state = batch.state;
            let doubt = batch.in_doubt;
            write!(f, ", {} of {first:?} to {last:?} {state:?}", batch.sequence)?;
            f.write_str(if doubt { " in doubt" } else { "" })?;
        }
        Ok(())
    }
}

impl Lane {
    pub(super) fn new(habit: Habit, epoch: i16) -> Self {
        Self {
            habit,
            epoch,
            sequence: 0,
            batches: VecDeque::new(),
            may_miss: false,
            has_gap: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn push(&mut self, operation: OperationId, content: Content) {
        let batch = self.batch(operation, content);
        self.batches.push_back(batch);
    }

    fn batch(&mut self, operation: OperationId, content: Content) -> Batch {
        let sequence = self.sequence;
        self.sequence += content.values.len() as i32;
        Batch {
            operation,
            content,
            sequence,
            state: State::Waiting,
            was_sent: false,
            in_doubt: false,
        }
    }

    /// The next batch to send, if one may go now.
    pub(super) fn next(&mut self) -> Option<Outgoing> {
        if self.has_gap {
            return None;
        }
        let at = self.batches.iter().position(|b| b.state != State::Sent)?;
        let batch = &mut self.batches[at];
        let waits = batch.was_sent && at > 0 && self.habit == Habit::OneByOne;
        if batch.state == State::GivenUp || waits {
            return None;
        }
        batch.state = State::Sent;
        batch.was_sent = true;
        Some(Outgoing {
            operation: batch.operation,
            content: batch.content.clone(),
            epoch: self.epoch,
            sequence: batch.sequence,
        })
    }

    pub(super) fn answered(&mut self, operation: OperationId, said: Said) -> Fate {
        let found = self.batches.iter().position(|b| b.operation == operation);
        let at = found.expect("it stays until it is answered");
        let batch = &mut self.batches[at];
        batch.state = State::Waiting;
        match said {
            Said::Written => {
                self.batches.remove(at);
                // It was not missing.
                self.may_miss &= at > 0;
                Fate::Written
            }
            Said::Refused => Fate::Again,
            Said::Nothing => {
                batch.in_doubt = true;
                Fate::Again
            }
            Said::Gap if at > 0 => Fate::Again,
            Said::Gap => {
                self.has_gap = true;
                if self.may_miss {
                    Fate::Again
                } else {
                    Fate::Missed
                }
            }
            Said::TooLarge if batch.content.values.len() > 1 && self.habit == Habit::OneByOne => {
                Fate::Split
            }
            Said::TooLarge => {
                batch.state = State::GivenUp;
                let in_doubt = batch.in_doubt;
                Fate::GivenUp { in_doubt }
            }
        }
    }

    pub(super) fn content(&self, operation: OperationId) -> Content {
        let found = self.batches.iter().find(|b| b.operation == operation);
        found
            .expect("it stays until it is answered")
            .content
            .clone()
    }

    /// Puts parts into the place of a batch. They have its sequences: it may have been written whole.
    pub(super) fn split(&mut self, operation: OperationId, parts: Vec<(OperationId, Content)>) {
        let found = self.batches.iter().position(|b| b.operation == operation);
        let at = found.expect("it stays until it is answered");
        let whole = self.batches.remove(at).expect("found there");
        let mut sequence = whole.sequence;
        for (place, (operation, content)) in (at..).zip(parts) {
            let count = content.values.len() as i32;
            let part = Batch {
                operation,
                content,
                sequence,
                state: State::Waiting,
                was_sent: true,
                in_doubt: whole.in_doubt,
            };
            self.batches.insert(place, part);
            sequence += count;
        }
    }

    /// Forgets everything: the operations, and whether each was sent.
    pub(super) fn clear(&mut self) -> Vec<(OperationId, bool)> {
        let batches = self.batches.drain(..);
        // What was given up has its outcome already.
        let batches = batches.filter(|batch| batch.state != State::GivenUp);
        batches.map(|b| (b.operation, b.was_sent)).collect()
    }

    /// Takes out what was given up, once all before it is written and nothing is on its way. True if the
    /// rest needs an epoch of its own: see [`Lane::renumber`].
    pub(super) fn is_broken(&mut self) -> bool {
        if self.batches.iter().any(|b| b.state == State::Sent) {
            return false;
        }
        let mut is_broken = self.has_gap;
        while let Some(first) = self.batches.front()
            && first.state == State::GivenUp
        {
            if first.in_doubt {
                self.may_miss = true;
            } else {
                is_broken = true;
            }
            self.batches.pop_front();
        }
        is_broken
    }

    /// Begins anew with sequence 0, under an epoch that was never used here. What is in doubt has come
    /// behind a gap, so it was not written.
    pub(super) fn renumber(&mut self, epoch: i16) {
        self.epoch = epoch;
        self.sequence = 0;
        self.may_miss = false;
        self.has_gap = false;
        for batch in &mut self.batches {
            batch.sequence = self.sequence;
            batch.in_doubt = false;
            self.sequence += batch.content.values.len() as i32;
        }
    }
}
