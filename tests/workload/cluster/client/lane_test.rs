//! A lane beside a partition that refuses, loses answers and has a limit.

use std::collections::VecDeque;

use corelog_base::{Monotonic, Random, TimestampMs};
use corelog_history::{Action, History, Key, OperationId, Process, Value};

use super::lane::{Content, Fate, Habit, Lane, Outgoing, Said};

/// Takes batches in the order of their sequences.
#[derive(Default)]
struct Partition {
    epoch: i16,
    next: i32,
    /// With the epoch and the sequence of each.
    log: Vec<(i16, i32, Value)>,
}

impl Partition {
    fn take(&mut self, batch: &Outgoing, records_max: usize) -> Said {
        let epoch = batch.epoch;
        let sequence = batch.sequence;
        let values = &batch.content.values;
        if values.len() > records_max {
            return Said::TooLarge;
        }
        let known = |(e, s, _): &&(i16, i32, Value)| (*e, *s) == (epoch, sequence);
        if let Some((_, _, first)) = self.log.iter().find(known) {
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
        self.log.extend(numbered.map(|(v, s)| (epoch, s, *v)));
        self.next += values.len() as i32;
        Said::Written
    }
}

struct World {
    random: Random,
    history: History,
    lane: Lane,
    partition: Partition,
    wire: VecDeque<(OperationId, Said)>,
    next_value: u64,
    records_max: usize,
    acknowledged: Vec<Value>,
    given_up: Vec<Value>,
}

impl World {
    fn invoke(&mut self, values: &[Value]) -> OperationId {
        let send = Action::Send {
            key: Key(0),
            values: values.to_vec(),
            within: None,
        };
        self.history.invoke(Monotonic(0), Process(0), send)
    }

    fn write(&mut self) {
        let count = 1 + self.random.below(6);
        let values: Vec<Value> = (0..count).map(|at| Value(self.next_value + at)).collect();
        self.next_value += count;
        let operation = self.invoke(&values);
        let content = Content {
            values,
            padding: 0,
            time: TimestampMs(0),
        };
        self.lane.push(operation, content);
    }

    fn send(&mut self) {
        if self.wire.len() < 5
            && let Some(batch) = self.lane.next()
        {
            let said = if self.random.chance(100) {
                Said::Refused
            } else {
                self.partition.take(&batch, self.records_max)
            };
            self.wire.push_back((batch.operation, said));
        }
    }

    fn hear(&mut self) {
        let breaks = self.random.chance(50);
        let count = if breaks { self.wire.len() } else { 1 };
        for (operation, said) in self
            .wire
            .drain(..count.min(self.wire.len()))
            .collect::<Vec<_>>()
        {
            let said = if breaks { Said::Nothing } else { said };
            let content = self.lane.content(operation);
            match self.lane.answered(operation, said) {
                Fate::Written => self.acknowledged.extend(content.values),
                Fate::Again => {}
                Fate::Missed => panic!("nothing is missing: {}", self.lane),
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
        let habit = [Habit::OneByOne, Habit::AllAtOnce][seed as usize % 2];
        let mut world = World {
            random: Random::new(seed),
            history: History::default(),
            lane: Lane::new(habit, 0),
            partition: Partition::default(),
            wire: VecDeque::new(),
            next_value: 0,
            records_max: 4,
            acknowledged: Vec::new(),
            given_up: Vec::new(),
        };
        let mut epoch = 0;
        let mut step = 0;
        while step < 600 || !world.lane.is_empty() {
            step += 1;
            assert!(step < 5_000, "seed {seed} comes to no end");
            match world.random.below(4) {
                0 if step < 600 && world.lane.len() < 8 => world.write(),
                1 => world.hear(),
                2 if world.lane.is_broken() => {
                    epoch += 1;
                    world.lane.renumber(epoch);
                }
                _ => world.send(),
            }
            if world.random.chance(10) {
                world.records_max = 1 + world.random.below(5) as usize;
            }
        }
        let log: Vec<Value> = world.partition.log.iter().map(|(_, _, v)| *v).collect();
        assert!(
            log.is_sorted() && log.windows(2).all(|w| w[0] != w[1]),
            "seed {seed}: {log:?}"
        );
        let is_there = |value: &Value| log.contains(value);
        assert!(world.acknowledged.iter().all(is_there), "seed {seed}");
        assert!(!world.given_up.iter().any(is_there), "seed {seed}");
        acknowledged[seed as usize % 2] += world.acknowledged.len();
    }
    // Both habits get on, by dozens for each seed.
    assert!(
        acknowledged.iter().all(|count| *count > 15_000),
        "{acknowledged:?}"
    );
}
