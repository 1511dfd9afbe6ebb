//! Produce: each batch is validated, split out of the frame without a copy, and submitted. The
//! response follows once all batches are committed or refused.

use std::time::Duration;

use corelog_base::{PartitionIndex, TopicId};
use corelog_broker::{Acks, Error, Leadership, PartitionKey, ProduceRequest, Produced};
use corelog_coordinator::transactions::Protocol;
use corelog_record::ProducerState;
use corelog_rt::{Credit, Credits};
use corelog_wire::kafka::{self, ErrorCode, ProduceResponse, TopicProduceResponse};
use smallvec::SmallVec;

use super::super::call::{Call, Caller, Fault, Malformed};
use super::super::refused_batches::SequenceKey;
use super::produce_response::{
    Answer, Outcome, REASONS_MAX, TopicAnswer, partition, reasons, response,
};
use crate::connection::{ApiId, Reply, Started, Task};
use crate::operation::{
    Batches, Checked, Place, Refusal, Rules, TopicRef, Turn, Zstd, lacks_leader, outlast,
};

/// The minimum timeout for the commit with acks=0 and acks=1. Kafka responds to these at the
/// append, so clients may send any timeout.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(30);

/// The first version in which a client may send zstd batches.
const ZSTD_VERSION_MIN: i16 = 7;

/// The first version in which a write adds its partition to the transaction (KIP-890).
const IMPLICIT_VERSION_MIN/*>IMPLICIT_ADD_VERSION_MIN*/: i16 = 12;

/// The first version that identifies topics by id.
const TOPIC_IDS_VERSION_MIN: i16 = 13;

/// The `acks` value of a producer that waits for all in-sync replicas.
const ACKS_ALL: i16 = -1;

/// A Produce request whose batches have been submitted, and which waits for their outcomes.
struct Pending/*>PendingProduce*/ {
    caller/*>responder*/: Caller,
    acks: i16,
    timeout: Duration,
    /// The request's topics and partitions, in the order of the response.
    topics: SmallVec<[TopicAnswer; 1]>,
    /// The memory reservations of recompressed batches, which are held until the response is built.
    _recompressed/*>_recompression_credits*/: Vec<Credit>,
}

/// Decodes, validates and submits a Produce request. When the task ends, later requests can't
/// overtake its batches. The task that it returns waits for the outcomes and builds the response.
pub(in super::super) fn start(mut call: Call) -> Task<Started> {
    Box::pin(async move {
        let mut plan = Plan::default();
        if let Err(malformed) = plan.read(&call).await {
            return Started::Done(call.refuse(&malformed));
        }
        if plan.transactional_id.is_some() {
            // Boxed, so that the future of any other request stays small.
            Box::pin(plan.verify(&call)).await;
        }
        let timing = call.timed.take();
        let (responder, body, credit) = call.take_body();
        let (parts, recompressed) = plan.batches.split(body);
        let (acks, timeout) = match plan.acks {
            ACKS_ALL => (Acks::InSync, plan.timeout),
            _ => (Acks::Commit, plan.timeout.max(COMMIT_WAIT_MIN)),
        };
        let submitted = responder
            .context
            .broker
            .submit_timed(
                ProduceRequest {
                    acks,
                    timeout,
                    parts,
                },
                timing,
            )
            .await;
        let mut pending = Pending {
            caller: responder,
            acks: plan.acks,
            timeout: plan.timeout,
            topics: plan.topics,
            _recompressed: recompressed,
        };
        Started::Later(Box::pin(async move {
            let mut outcomes = submitted.outcomes().await;
            if pending.acks != 0 && outcomes.iter().any(|o| o.as_ref().is_err_and(lacks_leader)) {
                Box::pin(pending.name_leaders(&mut outcomes)).await;
            }
            pending.pass_on_retriable_errors(&outcomes);
            let reply = pending.reply(&outcomes);
            // The batches are slices of the frame, so its memory stays reserved until here.
            drop(credit);
            reply
        }))
    })
}

/// A decoded and validated Produce request, before its batches are submitted.
#[derive(Default)]
struct Plan/*>ProducePlan*/ {
    transactional_id: Option<String>,
    acks: i16,
    timeout: Duration,
    /// The request's topics and partitions, in the order of the response.
    topics: SmallVec<[TopicAnswer; 1]>,
    batches: Batches,
    /// How many more error messages the response may carry, out of [`REASONS_MAX`].
    reasons_left/*>messages_left*/: usize,
}

impl Plan {
    /// Decodes the request into this plan, and validates each batch. Yields between batches if that
    /// takes long.
    async fn read/*>decode_and_validate*/(&mut self, call: &Call) -> Result<(), Malformed> {
        let request = kafka::ProduceRequest::decode(call.version, call.body())?;
        self.transactional_id = request.transactional_id.map(str::to_owned);
        self.timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        self.acks = request.acks;
        self.reasons_left = REASONS_MAX;
        // An error of the whole request is reported for each of its partitions.
        let rejection = match (check_transactions(call, &request), request.acks) {
            (Err(denied), _) => Some(Fault::from(denied).into()),
            (Ok(()), -1..=1) => None,
            (Ok(()), _) => Some(Refusal::from(ErrorCode::INVALID_REQUIRED_ACKS)),
        };
        let rt = call.context.broker.runtime();
        let mut time_slice = Turn::begin(rt);
        for topic in request.topic_data.iter() {
            let validator = match &rejection {
                Some(rejection) => Err(rejection.clone()),
                None => rules(call, topic.name, topic.topic_id),
            };
            let mut slots = SmallVec::new();
            for partition in topic.partition_data.iter() {
                let checked = validator.as_ref().map_err(Refusal::clone);
                let checked = checked
                    .and_then(|validator| self.check(validator, &partition, &call.session.pools().records));
                time_slice.next(rt).await;
                let refused = |rejection| Outcome::Refused(Box::new(self.shorten(rejection)));
                slots.push(Answer {
                    index: partition.index,
                    producer: partition.records.bytes().and_then(ProducerState::of_batch),
                    outcome: checked.map_or_else(refused, Outcome::Submitted),
                });
            }
            self.topics
                .push((topic.name.to_owned(), topic.topic_id, slots));
        }
        Ok(())
    }

    /// Removes those messages of a rejection that would exceed [`REASONS_MAX`] for this response.
    /// The error code stays.
    fn shorten/*>limit_messages*/(&mut self, mut rejection: Refusal) -> Refusal {
        if self.reasons_left == 0 {
            return rejection.fault.code.into();
        }
        self.reasons_left -= 1;
        rejection.records.truncate(self.reasons_left);
        rejection.records.shrink_to_fit();
        self.reasons_left -= rejection.records.len();
        rejection
    }

    /// Verifies the transactional batches with their coordinator, unless the transaction is already
    /// open in their partition. Marks the batches that fail as refused.
    async fn verify/*>verify_transactions*/(&mut self, call: &Call) {
        // Without a transactional id there is no coordinator. The partition refuses such batches
        // itself.
        let Some(id) = self.transactional_id.as_deref() else {
            return;
        };
        let protocol = match call.version {
            IMPLICIT_VERSION_MIN.. => Protocol::Epochs,
            _ => Protocol::Classic,
        };
        let new_indexes = self
            .batches
            .verify(&call.context.broker, id, protocol)
            .await;
        let mut topics = std::mem::take(&mut self.topics);
        for slot in topics.iter_mut().flat_map(|(_, _, slots)| slots) {
            if let Outcome::Submitted(index) = slot.outcome {
                slot.outcome = match new_indexes[index].clone() {
                    Ok(index) => Outcome::Submitted(index),
                    Err(api_error) => Outcome::Refused(Box::new(self.shorten(api_error.into()))),
                };
            }
        }
        self.topics = topics;
    }

    /// Validates and accepts one partition's batch. Returns its index among the batches to submit.
    fn check/*>accept_batch*/(
        &mut self,
        validator: &Rules,
        partition: &kafka::PartitionProduceData<'_>,
        record_memory: &Credits,
    ) -> Result<usize, Refusal> {
        let message = "a partition needs exactly one batch";
        let (Some(bytes), Some(range)) = (partition.records.bytes(), partition.records.range())
        else {
            return Err(Fault::new(ErrorCode::INVALID_RECORD, message).into());
        };
        let location = Place {
            partition: partition.index,
            range,
        };
        self.batches.accept(validator, location, bytes, record_memory)
    }
}

/// Authorizes a topic by name or by id, as the request's version requires, and returns the
/// validator for its batches.
fn rules/*>topic_validator*/(call: &Call, name: &str, id: TopicId) -> Result<Rules, Refusal> {
    let topic = match call.version {
        TOPIC_IDS_VERSION_MIN.. => TopicRef::Id(id),
        _ => TopicRef::Name(name),
    };
    let zstd = match call.version {
        ZSTD_VERSION_MIN.. => Zstd::Taken,
        _ => Zstd::Refused,
    };
    Rules::of(&call.rights(), topic, zstd, call.context.request_bytes_max)
}

/// Checks the ACLs of the transactional id for each transactional batch. One denial fails the whole
/// request.
fn check_transactions/*>authorize_transactional_batches*/(call: &Call, request: &kafka::ProduceRequest<'_>) -> Checked {
    if !call.context.access.is_enforced() {
        return Ok(());
    }
    for topic in request.topic_data.iter() {
        for partition in topic.partition_data.iter() {
            let batch = partition.records.bytes().unwrap_or_default();
            call.rights().batch(request.transactional_id, batch)?;
        }
    }
    Ok(())
}

impl Pending {
    /// Waits for the elections during which batches were refused, and adds the new leaders to their
    /// errors. The batches stay refused.
    async fn name_leaders/*>await_leader_hints*/(&self, outcomes: &mut [Result<Produced, Error>]) {
        let broker = &self.caller.context.broker;
        let mut keys = vec![None; outcomes.len()];
        for (name, id, slots) in &self.topics {
            let id_by_name = broker.image(|image| image.topic_named(name).map(|topic| topic.id));
            let topic = id_by_name.unwrap_or(*id);
            for slot in slots {
                if let Outcome::Submitted(index) = slot.outcome {
                    let partition = PartitionIndex(slot.index);
                    keys[index] = Some(PartitionKey { topic, partition });
                }
            }
        }
        let key_of = |index: usize, error: &Error| keys[index].filter(|_| lacks_leader(error));
        let retry = async |indexes: &[usize]| {
            let keys = indexes.iter().filter_map(|index| keys[*index]);
            let leaders = keys.map(|key| broker.route(key).leadership);
            let rejection = |Leadership { leader, epoch }| Err(Error::NotLeader { leader, epoch });
            leaders.map(rejection).collect()
        };
        outlast(broker, outcomes, self.timeout, key_of, retry).await;
    }

    /// Replaces a batch's sequence gap with the retriable error of the earlier batch that has
    /// caused the gap.
    ///
    /// A connection finishes its requests in order, so the earlier batch is already recorded.
    fn pass_on_retriable_errors(&mut self, outcomes: &[Result<Produced, Error>]) {
        let message = "an earlier batch of this producer was refused, and must be sent again first";
        self.caller.refused_batches.with(|refused| {
            for (name, id, slots) in &mut self.topics {
                for slot in slots {
                    let Some(producer) = slot.producer else {
                        continue;
                    };
                    let code = slot.code(outcomes);
                    if code.is_none() && refused.is_empty() {
                        continue;
                    }
                    let key = SequenceKey::new(name, *id, slot.index, producer);
                    if let Some(code) = refused.note(key, producer.base_sequence, code) {
                        slot.outcome = Outcome::Refused(Box::new(Fault::new(code, message).into()));
                    }
                }
            }
        });
    }

    /// Builds the response from the outcomes. With acks=0 it sends nothing, and closes the
    /// connection on an error.
    fn reply/*>build_reply*/(&self, outcomes: &[Result<Produced, Error>]) -> Reply {
        if self.acks == 0 {
            // Closing the connection is the only way to report an error to this client.
            return match self.failure(outcomes) {
                None => Reply::Silence,
                Some(code) => {
                    let api = ApiId::kafka(self.caller.api.key.number());
                    self.caller.context.meter.outcome(api, code.0);
                    tracing::debug!(peer = %self.caller.peer, %code, "closing the connection: a Produce with acks=0 failed");
                    Reply::Close
                }
            };
        }
        // The usual response has one successful partition, and needs no allocated lists.
        if let ([(name, topic_id, slots)], [Ok(_)]) = (&self.topics[..], outcomes)
            && let [slot] = &slots[..]
        {
            let partitions = [partition(slot, outcomes, &[])];
            let topics = [TopicProduceResponse {
                name,
                topic_id: *topic_id,
                partition_responses: partitions[..].into(),
            }];
            return self.caller.reply(&ProduceResponse {
                responses: topics[..].into(),
                ..Default::default()
            });
        }
        let new_leaders = outcomes.iter().filter_map(|outcome| match outcome {
            Err(Error::NotLeader { leader, .. }) => *leader,
            _ => None,
        });
        let endpoints = self.caller.context.endpoints_of(new_leaders);
        let reasons = reasons(outcomes);
        self.caller
            .reply(&response(&self.topics, outcomes, &reasons, &endpoints))
    }

    /// Returns the error code of the first partition that has failed, if any.
    fn failure/*>first_error*/(&self, outcomes: &[Result<Produced, Error>]) -> Option<ErrorCode> {
        let slots = self.topics.iter().flat_map(|(_, _, slots)| slots);
        let mut codes = slots.map(|slot| slot.code(outcomes));
        codes.find(|code| !code.is_none())
    }
}
