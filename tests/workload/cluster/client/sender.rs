//! The send loop that idempotent and transactional producers share. It keeps several requests in
//! flight, and retries refused batches.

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

/// The maximum number of a producer's requests in flight.
const IN_FLIGHT_MAX: usize = 5;
/// The number of queued batches at which a partition's queue takes no new ones.
const WAITING_MAX/*>QUEUED_BATCHES_MAX*/: usize = 8;

/// A produce request whose response is outstanding.
struct Flight/*>InFlightRequest*/ {
    to/*>node*/: NodeId,
    /// The partition and the history's operation of each batch, in request order.
    batches: Vec<(Key, OperationId)>,
    answer/*>response*/: Call<Vec<Result<Offset, Refusal>>>,
}

/// Queues, sends and retries the batches of an idempotent or transactional producer.
pub(super) struct Sender/*>BatchSender*/ {
    pub cx: Context,
    /// The producer's identity in the history.
    pub process: Process,
    pub random: Random,
    pub id: ProducerId,
    /// The highest producer epoch used so far.
    pub epoch: i16,
    /// The open transaction, if there is one.
    pub within/*>transaction*/: Option<(Transaction, Transactional)>,
    /// Whether the transaction can only be aborted. Nothing is sent while this is set.
    pub is_doomed/*>must_abort*/: bool,
    lanes/*>queues*/: BTreeMap<Key, Lane>,
    sessions: Sessions,
    /// The outstanding requests, oldest first.
    flights/*>in_flight*/: VecDeque<Flight>,
}

/// Draws a batch's record count, and the bytes of padding per record.
pub(super) fn random_shape/*>random_batch_shape*/(random: &mut Random) -> (u64, usize) {
    let (count, padding_bytes) = match random.below(100) {
        0 => (1 + random.below(3), 500_000),
        1..=5 => (1 + random.below(60), 3_000),
        6..=25 => (1 + random.below(20), 600),
        _ => (1 + random.below(3), 600),
    };
    (count, random.below(padding_bytes) as usize)
}

impl Sender {
    pub(super) fn new(cx: Context, process: Process, mut random: Random, id: ProducerId) -> Self {
        // The checker then requires this producer's records to be written in order.
        cx.history.with(|history| history.order(process));
        let retry_style = if random.chance(600) {
            Habit::OneByOne
        } else {
            Habit::AllAtOnce
        };
        let keys = cx.all_keys().into_iter();
        Self {
            lanes: keys.map(|key| (key, Lane::new(retry_style, 0))).collect(),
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

    /// Returns whether no batch is queued or in flight.
    pub(super) fn is_done(&self) -> bool {
        self.lanes.values().all(Lane::is_empty)
    }

    /// Queues a new random batch for a partition, unless its queue is full.
    pub(super) fn write/*>enqueue_batch*/(&mut self, key: Key) {
        let queue = self.lanes.get_mut(&key).expect("one queue per partition");
        if queue.len() >= WAITING_MAX {
            return;
        }
        let (count, padding_bytes) = random_shape(&mut self.random);
        let content = Content {
            values: self.cx.values(count),
            padding: padding_bytes,
            time: self.cx.rt.wall(),
        };
        let operation = self.invoke(key, &content.values);
        let queue = self.lanes.get_mut(&key).expect("one queue per partition");
        queue.push(operation, content);
    }

    /// Records the start of a send in the history.
    fn invoke/*>invoke_send*/(&self, key: Key, values: &[Value]) -> OperationId {
        let send = Action::Send {
            key,
            values: values.to_vec(),
            within: self.within.as_ref().map(|transaction| transaction.0),
        };
        self.cx.invoke(self.process, send)
    }

    /// Sends as many requests as are allowed, and then handles the oldest response. Pauses if
    /// nothing is in flight.
    pub(super) async fn turn/*>send_and_receive*/(&mut self) {
        if self.within.is_none() {
            self.mend_lanes();
        }
        while !self.is_doomed && self.flights.len() < IN_FLIGHT_MAX && self.send().await {}
        match self.flights.pop_front() {
            Some(request) => self.hear(request).await,
            None => self.cx.rest(&mut self.random).await,
        }
    }

    /// Renumbers each queue that has a sequence gap under a new producer epoch.
    fn mend_lanes/*>bump_epoch_after_gaps*/(&mut self) {
        for queue in self.lanes.values_mut() {
            if queue.is_broken() {
                self.epoch += 1;
                queue.renumber(self.epoch);
            }
        }
    }

    /// Continues under an unused pair of producer id and epoch, with all sequences starting at 0.
    pub(super) fn begin/*>start_epoch*/(&mut self, id: ProducerId, epoch: i16) {
                self.id = id;
                self.epoch = epoch;
        let queues = self.lanes.values_mut();
        queues.for_each(|queue| queue.renumber(epoch));
    }

    /// Waits for the requests in flight, and then drops all unacknowledged batches.
    pub(super) async fn give_up/*>abandon_batches*/(&mut self) {
        // This keeps the loop below from sending more requests.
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

    /// Sends one request with the next batches of some partitions of one node. Returns `false` if
    /// no batch is ready or the connection fails.
    async fn send/*>send_request*/(&mut self) -> bool {
        let mut target = None;
        let mut request = Produce {
            acks: if self.random.chance(500) {
                Acks::Leader
            } else {
                Acks::All
            },
            timeout: Duration::from_secs(1 + self.random.below(4)),
            within: self.within.as_ref().map(|transaction| transaction.1.clone()),
            batches: Vec::new(),
        };
        let mut batches = Vec::new();
        let mut keys = self.cx.all_keys();
        let first = self.random.below(keys.len() as u64) as usize;
        keys.rotate_left(first);
        for key in keys {
            let node = self.cx.pick(key, &mut self.random);
            if target.is_some_and(|target| target != node.id) {
                continue;
            }
            let queue = self.lanes.get_mut(&key).expect("one queue per partition");
            let Some(next) = queue.next() else { continue };
            let options = Kind {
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
                padding: padding_bytes,
                time,
            } = next.content;
            let batch = value_batch(&values, &options, time, padding_bytes);
            request
                .batches
                .push((self.cx.partition(key), batch.freeze()));
            batches.push((key, next.operation));
            target = Some(node.id);
            if self.random.chance(300) {
                break;
            }
        }
        let Some(target) = target else { return false };
        if !self.sessions.is_up(target) {
            self.disconnect(target);
        }
        let node = &self.cx.nodes[target.0 as usize];
        let Some(session) = self.sessions.open(&self.cx, node).await else {
            for (key, operation) in batches {
                self.answered(key, operation, Said::Refused);
            }
            return false;
        };
        let response = session.send(|connection| connection.produce(&request));
        self.flights.push_back(Flight {
            to: target,
            batches,
            answer: response,
        });
        true
    }

    /// Closes the connection to `node`. The batches in flight on it are then in doubt.
    fn disconnect(&mut self, node: NodeId) {
        self.sessions.close(node);
        let in_flight = std::mem::take(&mut self.flights);
        let (lost, kept) = in_flight.into_iter().partition(|request| request.to == node);
        self.flights = kept;
        let lost: VecDeque<Flight> = lost;
        for (key, operation) in lost.into_iter().flat_map(|request| request.batches) {
            self.answered(key, operation, Said::Nothing);
        }
    }

    /// Waits for the response to `request`, and applies it to the request's batches. Pauses after a
    /// refusal or a lost response.
    async fn hear/*>receive_response*/(&mut self, request: Flight) {
        let received = timeout(&self.cx.rt, PATIENCE, request.answer).await;
        // Drop an occasional response, as if the connection had broken.
        let response = received.ok().flatten().filter(|_| !self.random.chance(20));
        let Some(response) = response else {
            for (key, operation) in request.batches {
                self.answered(key, operation, Said::Nothing);
            }
            self.disconnect(request.to);
            return self.cx.rest(&mut self.random).await;
        };
        let mut is_refused = false;
        for ((key, operation), result) in request.batches.into_iter().zip(response.told) {
            let batch_response = match result {
                Ok(base) => {
                    let sent = Outcome::Sent { base: base.0 };
                    self.cx.complete_at(response.at, operation, sent);
                    Said::Written
                }
                Err(refusal) => self.refused(operation, refusal.code),
            };
            is_refused |= matches!(batch_response, Said::Refused | Said::Gap);
            self.answered(key, operation, batch_response);
        }
        if is_refused {
            self.cx.rest(&mut self.random).await;
        }
    }

    /// Classifies a batch's error code. Also records a duplicate as written, and notes if the
    /// transaction must abort. Panics on an unexpected error.
    fn refused/*>handle_error*/(&mut self, operation: OperationId, code: ErrorCode) -> Said {
        match code {
            ErrorCode::MESSAGE_TOO_LARGE => Said::TooLarge,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => Said::Gap,
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                self.cx.complete(operation, Outcome::Written);
                Said::Written
            }
            // NOT_ENOUGH_REPLICAS also means that the coordinator can't verify the transaction now.
            ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::CONCURRENT_TRANSACTIONS => Said::Refused,
            // In a cluster, a node may not have received the topic's metadata yet.
            ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                if self.cx.nodes.len() > 1 =>
            {
                Said::Refused
            }
            // The batch may have been written despite the error, or may still be written.
            ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::NOT_LEADER_OR_FOLLOWER => Said::Nothing,
            // The coordinator has aborted the transaction after its timeout.
            ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::TRANSACTION_ABORTABLE
                if self.within.is_some() =>
            {
                self.is_doomed = true;
                Said::Refused
            }
            other => panic!("an idempotent producer got an unexpected error: {other}"),
        }
    }

    /// Passes a batch's response to its queue, and acts on the outcome.
    fn answered/*>handle_batch_response*/(&mut self, key: Key, operation: OperationId, batch_response: Said) {
        let queue = self.lanes.get_mut(&key).expect("one queue per partition");
        match queue.answered(operation, batch_response) {
            Fate::Written | Fate::Again => {}
            Fate::Missed => {
                // Only a new epoch closes the gap, and a new epoch needs a new transaction.
                self.is_doomed |= self.within.is_some();
                let sequences = queue.to_string();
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

    /// Splits a batch that is too large into two halves, or sometimes into single records.
    fn split/*>split_batch*/(&mut self, key: Key, operation: OperationId) {
        self.cx.complete(operation, Outcome::Split);
        let content = self.lanes[&key].content(operation);
        let half = content.values.len().div_ceil(2);
        let records_max = if self.random.chance(300) { 1 } else { half };
        let parts = content.values.chunks(records_max).map(|values| {
            let content = Content {
                values: values.to_vec(),
                ..content
            };
            (self.invoke(key, values), content)
        });
        let parts = parts.collect();
        let queue = self.lanes.get_mut(&key).expect("one queue per partition");
        queue.split(operation, parts);
    }
}
