//! What producers that number their batches have in common: several requests on their way, and what
//! was refused goes out again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use corelog_base::{NodeId, Offset, ProducerEpoch, ProducerId, Random};
use corelog_history::{Action, Key, OperationId, Outcome, Process, Transaction, Value};
use corelog_record::ProducerState;
use corelog_rt::timeout;
use corelog_simkafka::{Acks, Call, ErrorCode, Produce, Refusal, Transactional};

use super::context::{Context, PATIENCE};
use super::lane::{Content, Fate, Habit, Lane, Said};
use super::sessions::Sessions;
use crate::batch::{Kind, value_batch};

/// Requests on their way over one connection.
const IN_FLIGHT_MAX: usize = 5;
/// Batches that wait for one partition.
const WAITING_MAX: usize = 8;

/// A request on its way: its batches in their order.
struct Flight {
    to: NodeId,
    batches: Vec<(Key, OperationId)>,
    answer: Call<Vec<Result<Offset, Refusal>>>,
}

pub(super) struct Sender {
    pub cx: Context,
    pub process: Process,
    pub random: Random,
    pub id: ProducerId,
    /// The highest that it has used.
    pub epoch: i16,
    /// The transaction that it writes in, if it uses them.
    pub within: Option<(Transaction, Transactional)>,
    /// The transaction can only be aborted.
    pub is_doomed: bool,
    lanes: BTreeMap<Key, Lane>,
    sessions: Sessions,
    /// The oldest first.
    flights: VecDeque<Flight>,
}

/// How many records a batch has, and how large each is beside its value.
pub(super) fn random_shape(random: &mut Random) -> (u64, usize) {
    let (count, padding) = match random.below(100) {
        0 => (1 + random.below(3), 500_000),
        1..=5 => (1 + random.below(60), 3_000),
        6..=25 => (1 + random.below(20), 600),
        _ => (1 + random.below(3), 600),
    };
    (count, random.below(padding) as usize)
}

impl Sender {
    pub(super) fn new(cx: Context, process: Process, mut random: Random, id: ProducerId) -> Self {
        cx.history.with(|history| history.order(process));
        let habit = if random.chance(600) {
            Habit::OneByOne
        } else {
            Habit::AllAtOnce
        };
        let keys = cx.all_keys().into_iter();
        Self {
            lanes: keys.map(|key| (key, Lane::new(habit, 0))).collect(),
            cx,
            process,
            random,
            id,
            epoch: 0,
            within: None,
            is_doomed: false,
            sessions: Sessions::default(),
            flights: VecDeque::new(),
        }
    }

    /// Nothing waits for an answer.
    pub(super) fn is_done(&self) -> bool {
        self.lanes.values().all(Lane::is_empty)
    }

    /// A new batch for a partition.
    pub(super) fn write(&mut self, key: Key) {
        let lane = self.lanes.get_mut(&key).expect("one for each partition");
        if lane.len() >= WAITING_MAX {
            return;
        }
        let (count, padding) = random_shape(&mut self.random);
        let content = Content {
            values: self.cx.values(count),
            padding,
            time: self.cx.rt.wall(),
        };
        let operation = self.invoke(key, &content.values);
        let lane = self.lanes.get_mut(&key).expect("one for each partition");
        lane.push(operation, content);
    }

    fn invoke(&self, key: Key, values: &[Value]) -> OperationId {
        let send = Action::Send {
            key,
            values: values.to_vec(),
            within: self.within.as_ref().map(|within| within.0),
        };
        self.cx.invoke(self.process, send)
    }

    /// Sends what may go, and hears one answer, or rests if there is nothing to hear.
    pub(super) async fn turn(&mut self) {
        if self.within.is_none() {
            self.mend_lanes();
        }
        while !self.is_doomed && self.flights.len() < IN_FLIGHT_MAX && self.send().await {}
        match self.flights.pop_front() {
            Some(flight) => self.hear(flight).await,
            None => self.cx.rest(&mut self.random).await,
        }
    }

    /// Partitions whose sequence is broken go on under a new epoch.
    fn mend_lanes(&mut self) {
        for lane in self.lanes.values_mut() {
            if lane.is_broken() {
                self.epoch += 1;
                lane.renumber(self.epoch);
            }
        }
    }

    /// Goes on under this id and epoch, which nobody has used.
    pub(super) fn begin(&mut self, id: ProducerId, epoch: i16) {
        (self.id, self.epoch) = (id, epoch);
        let lanes = self.lanes.values_mut();
        lanes.for_each(|lane| lane.renumber(epoch));
    }

    /// Waits for what is on its way, and forgets what is not written.
    pub(super) async fn give_up(&mut self) {
        self.is_doomed = true;
        while !self.flights.is_empty() {
            self.turn().await;
        }
        for (operation, was_sent) in self.lanes.values_mut().flat_map(Lane::clear) {
            let outcome = if was_sent {
                Outcome::Unknown
            } else {
                Outcome::Failed
            };
            self.cx.complete(operation, outcome);
        }
        self.is_doomed = false;
    }

    /// Sends a request with the next batches of some partitions of one node. False if none may go.
    async fn send(&mut self) -> bool {
        let mut to = None;
        let mut request = Produce {
            acks: if self.random.chance(500) {
                Acks::Leader
            } else {
                Acks::All
            },
            timeout: Duration::from_secs(1 + self.random.below(4)),
            within: self.within.as_ref().map(|within| within.1.clone()),
            batches: Vec::new(),
        };
        let mut batches = Vec::new();
        let mut keys = self.cx.all_keys();
        let first = self.random.below(keys.len() as u64) as usize;
        keys.rotate_left(first);
        for key in keys {
            let node = self.cx.pick(key, &mut self.random);
            if to.is_some_and(|to| to != node.id) {
                continue;
            }
            let lane = self.lanes.get_mut(&key).expect("one for each partition");
            let Some(next) = lane.next() else { continue };
            let kind = Kind {
                producer: ProducerState {
                    id: self.id,
                    epoch: ProducerEpoch(next.epoch),
                    base_sequence: next.sequence,
                },
                is_transactional: self.within.is_some(),
                has_keys: self.cx.is_compacted(key),
            };
            let Content {
                values,
                padding,
                time,
            } = next.content;
            let batch = value_batch(&values, &kind, time, padding);
            request
                .batches
                .push((self.cx.partition(key), batch.freeze()));
            batches.push((key, next.operation));
            to = Some(node.id);
            if self.random.chance(300) {
                break;
            }
        }
        let Some(to) = to else { return false };
        if !self.sessions.is_up(to) {
            self.disconnect(to);
        }
        let node = &self.cx.nodes[to.0 as usize];
        let Some(session) = self.sessions.open(&self.cx, node).await else {
            for (key, operation) in batches {
                self.answered(key, operation, Said::Refused);
            }
            return false;
        };
        let answer = session.send(|to| to.produce(&request));
        self.flights.push_back(Flight {
            to,
            batches,
            answer,
        });
        true
    }

    /// Nobody answers what is on its way there.
    fn disconnect(&mut self, node: NodeId) {
        self.sessions.close(node);
        let flights = std::mem::take(&mut self.flights);
        let (lost, kept) = flights.into_iter().partition(|flight| flight.to == node);
        self.flights = kept;
        let lost: VecDeque<Flight> = lost;
        for (key, operation) in lost.into_iter().flat_map(|flight| flight.batches) {
            self.answered(key, operation, Said::Nothing);
        }
    }

    async fn hear(&mut self, flight: Flight) {
        let answer = timeout(&self.cx.rt, PATIENCE, flight.answer).await;
        // Now and then a connection breaks.
        let answers = answer.ok().flatten().filter(|_| !self.random.chance(20));
        let Some(answers) = answers else {
            for (key, operation) in flight.batches {
                self.answered(key, operation, Said::Nothing);
            }
            self.disconnect(flight.to);
            return self.cx.rest(&mut self.random).await;
        };
        let mut is_refused = false;
        for ((key, operation), answer) in flight.batches.into_iter().zip(answers.told) {
            let said = match answer {
                Ok(base) => {
                    let sent = Outcome::Sent { base: base.0 };
                    self.cx.complete_at(answers.at, operation, sent);
                    Said::Written
                }
                Err(refusal) => self.refused(operation, refusal.code),
            };
            is_refused |= matches!(said, Said::Refused | Said::Gap);
            self.answered(key, operation, said);
        }
        if is_refused {
            self.cx.rest(&mut self.random).await;
        }
    }

    fn refused(&mut self, operation: OperationId, code: ErrorCode) -> Said {
        match code {
            ErrorCode::MESSAGE_TOO_LARGE => Said::TooLarge,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => Said::Gap,
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                self.cx.complete(operation, Outcome::Written);
                Said::Written
            }
            // The first is also what a coordinator says that can't verify a transaction now.
            ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::CONCURRENT_TRANSACTIONS => Said::Refused,
            // One of several nodes may not have heard of the topic yet.
            ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                if self.cx.nodes.len() > 1 =>
            {
                Said::Refused
            }
            // It may be written all the same, or still be.
            ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::NOT_LEADER_OR_FOLLOWER => Said::Nothing,
            // The coordinator has ended the transaction by time.
            ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::TRANSACTION_ABORTABLE
                if self.within.is_some() =>
            {
                self.is_doomed = true;
                Said::Refused
            }
            other => panic!("a producer that keeps the rules is told: {other}"),
        }
    }

    fn answered(&mut self, key: Key, operation: OperationId, said: Said) {
        let lane = self.lanes.get_mut(&key).expect("one for each partition");
        match lane.answered(operation, said) {
            Fate::Written | Fate::Again => {}
            Fate::Missed => {
                // Only another epoch mends it, and that needs another transaction.
                self.is_doomed |= self.within.is_some();
                let sequences = lane.to_string();
                self.cx.check_doubt(key, &sequences);
            }
            Fate::GivenUp { in_doubt } => {
                self.is_doomed |= self.within.is_some();
                let outcome = if in_doubt {
                    Outcome::Unknown
                } else {
                    Outcome::Failed
                };
                self.cx.complete(operation, outcome);
            }
            Fate::Split => self.split(key, operation),
        }
    }

    /// In two, or in single records.
    fn split(&mut self, key: Key, operation: OperationId) {
        self.cx.complete(operation, Outcome::Split);
        let content = self.lanes[&key].content(operation);
        let half = content.values.len().div_ceil(2);
        let most = if self.random.chance(300) { 1 } else { half };
        let parts = content.values.chunks(most).map(|values| {
            let content = Content {
                values: values.to_vec(),
                ..content
            };
            (self.invoke(key, values), content)
        });
        let parts = parts.collect();
        let lane = self.lanes.get_mut(&key).expect("one for each partition");
        lane.split(operation, parts);
    }
}
