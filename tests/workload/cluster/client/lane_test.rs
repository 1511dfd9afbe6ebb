//! Tests the batch queue against a partition that refuses batches, loses responses and limits their
//! size.

use std::collections::VecDeque;

use corelog_base::{Monotonic, Random, TimestampMs};
use corelog_history::{Action, History, Key, OperationId, Process, Value};

use super::lane::{Content, Fate, Habit, Lane, Outgoing, Said};

/// A model of a partition that accepts one producer's batches only in sequence order.
#[derive(Default)]
struct Partition/*>ModelPartition*/ {
    epoch: i16,
    next/*>next_sequence*/: i32,
    /// The producer epoch, the sequence and the value of each written record.
    log: Vec<(i16, i32, Value)>,
}

impl Partition {
    /// Appends a batch, unless it is too large, a duplicate or out of order. Returns the broker's
    /// response.
    fn take/*>append*/(&mut self, batch: &Outgoing, records_max: usize) -> Said {
        let epoch = batch.epoch;
        let sequence = batch.sequence;
        let values = &batch.content.values;
        if values.len() > records_max {
            return Said::TooLarge;
        }
        let is_same_batch = |(record_epoch, record_sequence, _): &&(i16, i32, Value)| (*record_epoch, *record_sequence) == (epoch, sequence);
        if let Some((_, _, first)) = self.log.iter().find(is_same_batch) {
            assert_eq!(*first, values[0], "another batch with the same sequence");
            return Said::Written;
        }
        if epoch > self.epoch && sequence == 0 {
            (self.epoch, self.next) = (epoch, 0);
        }
        if (epoch, sequence) != (self.epoch, self.next) {
            return Said::Gap;
        }
        let numbered = values.iter().zip(sequence..);
        self.log.extend(numbered.map(|(value, record_sequence)| (epoch, record_sequence, *value)));
        self.next += values.len() as i32;
        Said::Written
    }
}

/// A batch queue that is connected to a model partition.
struct World/*>QueueFixture*/ {
    random: Random,
    history: History,
    lane/*>queue*/: Lane,
    partition: Partition,
    /// The responses that the queue has not received yet, oldest first.
    wire/*>pending_responses*/: VecDeque<(OperationId, Said)>,
    next_value: u64,
    /// The largest number of records that the partition accepts in one batch.
    records_max: usize,
    acknowledged: Vec<Value>,
    /// The values that the queue has reported as certainly not written.
    given_up/*>abandoned*/: Vec<Value>,
}

impl World {
    /// Records the start of a send in the history.
    fn invoke/*>invoke_send*/(&mut self, values: &[Value]) -> OperationId {
        let send = Action::Send {
            key: Key(0),
            values: values.to_vec(),
            within: None,
        };
        self.history.invoke(Monotonic(0), Process(0), send)
    }

    /// Queues a batch of one to six new values.
    fn write/*>push_batch*/(&mut self) {
        let count = 1 + self.random.below(6);
        let values: Vec<Value> = (0..count).map(|index| Value(self.next_value + index)).collect();
        self.next_value += count;
        let operation = self.invoke(&values);
        let content = Content {
            values,
            padding: 0,
            time: TimestampMs(0),
        };
        self.lane.push(operation, content);
    }

    /// Sends the next batch, unless five are in flight. One send in ten is refused.
    fn send(&mut self) {
        if self.wire.len() < 5
            && let Some(batch) = self.lane.next()
        {
            let response = if self.random.chance(100) {
                Said::Refused
            } else {
                self.partition.take(&batch, self.records_max)
            };
            self.wire.push_back((batch.operation, response));
        }
    }

    /// Passes the oldest response to the queue. Occasionally the connection breaks instead, and all
    /// pending responses are lost.
    fn hear/*>receive*/(&mut self) {
        let is_disconnected = self.random.chance(50);
        let count = if is_disconnected { self.wire.len() } else { 1 };
        for (operation, response) in self
            .wire
            .drain(..count.min(self.wire.len()))
            .collect::<Vec<_>>()
        {
            let response = if is_disconnected { Said::Nothing } else { response };
            let content = self.lane.content(operation);
            match self.lane.answered(operation, response) {
                Fate::Written => self.acknowledged.extend(content.values),
                Fate::Again => {}
                Fate::Missed => panic!("unexpected sequence gap: {}", self.lane),
                Fate::GivenUp { in_doubt } => {
                    if !in_doubt {
                        self.given_up.extend(content.values);
                    }
                }
                Fate::Split => {
                    let parts = content.values.chunks(2).map(|values| {
                        let values = values.to_vec();
                        (self.invoke(&values), Content { values, ..content })
                    });
                    let parts = parts.collect();
                    self.lane.split(operation, parts);
                }
            }
        }
    }
}

#[test]
fn everything_is_written_once_and_in_order() {
    let mut acknowledged = [0; 2];
    for seed in 0..400 {
        let retry_style = [Habit::OneByOne, Habit::AllAtOnce][seed as usize % 2];
        let mut fixture = World {
            random: Random::new(seed),
            history: History::default(),
            lane: Lane::new(retry_style, 0),
            partition: Partition::default(),
            wire: VecDeque::new(),
            next_value: 0,
            records_max: 4,
            acknowledged: Vec::new(),
            given_up: Vec::new(),
        };
        let mut epoch = 0;
        let mut step = 0;
        while step < 600 || !fixture.lane.is_empty() {
            step += 1;
            assert!(step < 5_000, "seed {seed} does not finish");
            match fixture.random.below(4) {
                0 if step < 600 && fixture.lane.len() < 8 => fixture.write(),
                1 => fixture.hear(),
                2 if fixture.lane.is_broken() => {
                    epoch += 1;
                    fixture.lane.renumber(epoch);
                }
                _ => fixture.send(),
            }
            if fixture.random.chance(10) {
                fixture.records_max = 1 + fixture.random.below(5) as usize;
            }
        }
        let log: Vec<Value> = fixture.partition.log.iter().map(|(_, _, value)| *value).collect();
        assert!(
            log.is_sorted() && log.windows(2).all(|pair| pair[0] != pair[1]),
            "seed {seed}: {log:?}"
        );
        let is_in_log = |value: &Value| log.contains(value);
        assert!(fixture.acknowledged.iter().all(is_in_log), "seed {seed}");
        assert!(!fixture.given_up.iter().any(is_in_log), "seed {seed}");
        acknowledged[seed as usize % 2] += fixture.acknowledged.len();
    }
    // Both retry styles make progress, with dozens of records per seed.
    assert!(
        acknowledged.iter().all(|count| *count > 15_000),
        "{acknowledged:?}"
    );
}
