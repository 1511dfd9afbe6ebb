//! Produce: each batch is validated, split out of the frame without a copy, and submitted. The
//! response follows once all batches are committed or refused.

use std::time::Duration;

use corelog_base::{PartitionIndex, TopicId};
use corelog_broker::{
    Acks, Error, Leadership, PartitionKey, ProduceRequest, ProducedBatch, SubmittedProduce,
};
use corelog_coordinator::transactions::TxnProtocol;
use corelog_record::BatchProducer;
use corelog_rt::{Credit, ReusableTimer};
use corelog_wire::kafka::{self, ErrorCode, ProduceResponse, TopicProduceResponse};
use smallvec::SmallVec;

use super::super::call::{ApiError, KafkaCall, MalformedRequest, Responder};
use super::super::refused_batches::SequenceKey;
use super::produce_response::{
    BatchStatus, ERROR_MESSAGES_MAX, PartitionSlot, TopicSlots, build_partition_response,
    build_response, error_messages,
};
use crate::connection::{ApiId, Reply, Started, Task};
use crate::operation::{
    AcceptedBatches, AuthorizationResult, BatchLocation, BatchRejection, BatchValidator,
    FailedBatches, TimeSlice, TopicRef, ZstdSupport, is_leader_unknown, is_notable_error,
    retry_during_elections,
};

/// The minimum timeout for the commit with acks=0 and acks=1. Kafka responds to these at the
/// append, so clients may send any timeout.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(30);

/// The first version in which a client may send zstd batches.
const ZSTD_VERSION_MIN: i16 = 7;

/// The first version in which a write adds its partition to the transaction (KIP-890).
const IMPLICIT_ADD_VERSION_MIN: i16 = 12;

/// The first version that identifies topics by id.
const TOPIC_IDS_VERSION_MIN: i16 = 13;

/// The `acks` value of a producer that waits for all in-sync replicas.
const ACKS_ALL: i16 = -1;

/// A request whose batches have been submitted, and which waits for their outcomes.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(in super::super) enum SubmittedAppend {
    Produce(SubmittedProduce, ProduceResponsePlan),
    /// The future of a MirrorAppend's reply.
    Mirror(Task<Reply>),
}

/// What a submitted Produce request needs to build its response.
pub(in super::super) struct ProduceResponsePlan {
    responder: Responder,
    acks: i16,
    timeout: Duration,
    /// The request's topics and partitions, in the order of the response.
    topics: SmallVec<[TopicSlots; 1]>,
    /// The memory reservations of recompressed batches, which are held until the response is built.
    _recompression_credits: Vec<Credit>,
    /// The frame's reservation, which is held as long, because the batches are slices of the frame.
    _frame_credit: Credit,
}

/// Decodes and validates a Produce request, and submits or defers it. When the future ends, later
/// requests can't overtake its batches.
pub(in super::super) async fn start(call: KafkaCall) -> Started<SubmittedAppend> {
    let mut plan = ProducePlan::default();
    if let Err(malformed) = plan.decode_and_validate(&call).await {
        return Started::Done(call.refuse(&malformed));
    }

    if call.session.has_deferred_requests() || plan.batches.has_open_checks(&call.context.schemas) {
        let started_at = call.context.broker.runtime().now();
        return Started::Deferred(Box::pin(async move {
            let new_indexes =
                plan.batches.finish_checks(&call.session, &call.context.schemas, started_at).await;
            plan.renumber_batches(&new_indexes);
            submit(call, plan).await
        }));
    }
    submit(call, plan).await
}

/// Submits the batches of a request whose checks have finished.
async fn submit(mut call: KafkaCall, mut plan: ProducePlan) -> Started<SubmittedAppend> {
    if plan.transactional_id.is_some() {
        // Boxed, so that the future of any other request stays small.
        Box::pin(plan.verify_transactions(&call)).await;
    }

    let timing = call.timing.take();
    let (responder, body, credit) = call.take_body();
    let (parts, recompressed) = plan.batches.take_parts(body);
    let (acks, timeout) = match plan.acks {
        ACKS_ALL => (Acks::InSync, plan.timeout),
        _ => (Acks::Commit, plan.timeout.max(COMMIT_WAIT_MIN)),
    };
    let request = ProduceRequest { acks, timeout, parts };
    let submitted = responder.context.broker.submit_timed(request, timing).await;

    let pending = ProduceResponsePlan {
        responder,
        acks: plan.acks,
        timeout: plan.timeout,
        topics: plan.topics,
        _recompression_credits: recompressed,
        _frame_credit: credit,
    };
    Started::Submitted(SubmittedAppend::Produce(submitted, pending))
}

/// Waits for the outcomes of a submitted request, and builds its response.
pub(in super::super) async fn finish(append: SubmittedAppend, timer: &ReusableTimer) -> Reply {
    let (submitted, mut pending) = match append {
        SubmittedAppend::Produce(submitted, pending) => (submitted, pending),
        SubmittedAppend::Mirror(reply) => return reply.await,
    };

    let mut outcomes = submitted.outcomes_with(timer).await;
    if pending.acks != 0 && outcomes.iter().any(|o| o.as_ref().is_err_and(is_leader_unknown)) {
        Box::pin(pending.await_leader_hints(&mut outcomes)).await;
    }

    pending.pass_on_retriable_errors(&outcomes);
    pending.report_errors(&outcomes);
    pending.build_reply(&outcomes)
}

/// A decoded and validated Produce request, before its batches are submitted.
#[derive(Default)]
struct ProducePlan {
    transactional_id: Option<String>,
    acks: i16,
    timeout: Duration,
    /// The request's topics and partitions, in the order of the response.
    topics: SmallVec<[TopicSlots; 1]>,
    batches: AcceptedBatches,
    /// How many more error messages the response may carry, out of [`ERROR_MESSAGES_MAX`].
    messages_left: usize,
}

impl ProducePlan {
    /// Decodes the request into this plan, and validates each batch. Yields between batches if that
    /// takes long.
    async fn decode_and_validate(&mut self, call: &KafkaCall) -> Result<(), MalformedRequest> {
        let request = kafka::ProduceRequest::decode(call.version, call.body())?;
        self.transactional_id = request.transactional_id.map(str::to_owned);
        self.timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        self.acks = request.acks;
        self.messages_left = ERROR_MESSAGES_MAX;

        // An error of the whole request is reported for each of its partitions.
        let rejection: Option<BatchRejection> =
            match authorize_transactional_batches(call, &request) {
                Err(denied) => Some(ApiError::from(denied).into()),
                Ok(()) if matches!(request.acks, ACKS_ALL | 0 | 1) => None,
                Ok(()) => Some(ErrorCode::INVALID_REQUIRED_ACKS.into()),
            };

        let rt = call.context.broker.runtime();
        let mut time_slice = TimeSlice::begin(rt);
        for topic in request.topic_data.iter() {
            let validator = match &rejection {
                Some(rejection) => Err(rejection.clone()),
                None => topic_validator(call, topic.name, topic.topic_id),
            };

            let mut slots = SmallVec::new();
            for partition in topic.partition_data.iter() {
                let accepted = match &validator {
                    Ok(validator) => self.accept_batch(call, validator, &partition),
                    Err(rejection) => Err(rejection.clone()),
                };
                time_slice.yield_if_expired(rt).await;

                let status = match accepted {
                    Ok(index) => BatchStatus::Submitted(index),
                    Err(rejection) => {
                        BatchStatus::Refused(Box::new(self.limit_messages(rejection)))
                    }
                };
                slots.push(PartitionSlot {
                    partition_index: partition.index,
                    producer: partition.records.bytes().and_then(BatchProducer::from_batch),
                    status,
                });
            }

            self.topics.push((topic.name.to_owned(), topic.topic_id, slots));
        }

        Ok(())
    }

    /// Removes those messages of a rejection that would exceed [`ERROR_MESSAGES_MAX`] for this
    /// response. The error code stays.
    fn limit_messages(&mut self, mut rejection: BatchRejection) -> BatchRejection {
        if self.messages_left == 0 {
            return rejection.error.code.into();
        }

        self.messages_left -= 1;
        rejection.record_errors.truncate(self.messages_left);
        rejection.record_errors.shrink_to_fit();
        self.messages_left -= rejection.record_errors.len();
        rejection
    }

    /// Verifies the transactional batches with their coordinator, unless the transaction is already
    /// open in their partition. Marks the batches that fail as refused.
    async fn verify_transactions(&mut self, call: &KafkaCall) {
        // Without a transactional id there is no coordinator. The partition refuses such batches
        // itself.
        let Some(id) = self.transactional_id.as_deref() else {
            return;
        };

        let protocol = match call.version {
            IMPLICIT_ADD_VERSION_MIN.. => TxnProtocol::EpochPerTransaction,
            _ => TxnProtocol::Classic,
        };
        let new_indexes =
            self.batches.verify_transactions(&call.context.broker, id, protocol).await;
        self.renumber_batches(&new_indexes);
    }

    /// Applies a step that has removed batches. `new_indexes` has for each previous index the
    /// batch's new index, or the reason why it was refused.
    fn renumber_batches(
        &mut self,
        new_indexes: &[Result<usize, impl Clone + Into<BatchRejection>>],
    ) {
        let mut topics = std::mem::take(&mut self.topics);
        for slot in topics.iter_mut().flat_map(|(_, _, slots)| slots) {
            if let BatchStatus::Submitted(index) = slot.status {
                slot.status = match new_indexes[index].clone() {
                    Ok(index) => BatchStatus::Submitted(index),
                    Err(reason) => {
                        BatchStatus::Refused(Box::new(self.limit_messages(reason.into())))
                    }
                };
            }
        }
        self.topics = topics;
    }

    /// Validates and accepts one partition's batch. Returns its index among the batches to submit.
    fn accept_batch(
        &mut self,
        call: &KafkaCall,
        validator: &BatchValidator,
        partition: &kafka::PartitionProduceData<'_>,
    ) -> Result<usize, BatchRejection> {
        let (Some(bytes), Some(body_range)) =
            (partition.records.bytes(), partition.records.range())
        else {
            let message = "a partition needs exactly one batch";
            return Err(ApiError::new(ErrorCode::INVALID_RECORD, message).into());
        };

        let location = BatchLocation { partition: partition.index, body_range };
        self.batches.accept_or_lend(validator, location, bytes, &call.session, &call.context.lender)
    }
}

/// Authorizes a topic by name or by id, as the request's version requires, and returns the
/// validator for its batches.
fn topic_validator(
    call: &KafkaCall,
    name: &str,
    id: TopicId,
) -> Result<BatchValidator, BatchRejection> {
    let topic = topic_ref(call.version, name, id);
    let zstd = match call.version {
        ZSTD_VERSION_MIN.. => ZstdSupport::Allowed,
        _ => ZstdSupport::Refused,
    };

    BatchValidator::for_topic(&call.authorizer(), topic, zstd, call.context.request_bytes_max)
}

/// Returns the name or the id, whichever identifies a topic in this version of the request.
fn topic_ref(version: i16, name: &str, id: TopicId) -> TopicRef<'_> {
    match version {
        TOPIC_IDS_VERSION_MIN.. => TopicRef::Id(id),
        _ => TopicRef::Name(name),
    }
}

/// Checks the ACLs of the transactional id for each transactional batch. One denial fails the whole
/// request.
fn authorize_transactional_batches(
    call: &KafkaCall,
    request: &kafka::ProduceRequest<'_>,
) -> AuthorizationResult {
    if !call.context.access.is_enforced() {
        return Ok(());
    }

    for topic in request.topic_data.iter() {
        for partition in topic.partition_data.iter() {
            let batch = partition.records.bytes().unwrap_or_default();
            call.authorizer().authorize_transactional_batch(request.transactional_id, batch)?;
        }
    }
    Ok(())
}

impl ProduceResponsePlan {
    /// Waits for the elections during which batches were refused, and adds the new leaders to their
    /// errors. The batches stay refused.
    async fn await_leader_hints(&self, outcomes: &mut [Result<ProducedBatch, Error>]) {
        let broker = &self.responder.context.broker;
        let mut keys = vec![None; outcomes.len()];
        for (name, id, slots) in &self.topics {
            let id_by_name = broker.image(|image| image.topic_named(name).map(|topic| topic.id));
            let topic = id_by_name.unwrap_or(*id);
            for slot in slots {
                if let BatchStatus::Submitted(index) = slot.status {
                    let partition = PartitionIndex(slot.partition_index);
                    keys[index] = Some(PartitionKey { topic, partition });
                }
            }
        }

        let key_of = |index: usize, error: &Error| {
            if is_leader_unknown(error) { keys[index] } else { None }
        };
        // A retry only looks up the leader. The client sends the batch again.
        let retry = async |indexes: &[usize]| {
            indexes
                .iter()
                .filter_map(|index| keys[*index])
                .map(|key| {
                    let Leadership { leader, epoch } = broker.route(key).leadership;
                    Err(Error::NotLeader { leader, epoch })
                })
                .collect()
        };
        retry_during_elections(broker, outcomes, self.timeout, key_of, retry).await;
    }

    /// Replaces a batch's sequence gap with the retriable error of the earlier batch that has
    /// caused the gap.
    ///
    /// A connection finishes its requests in order, so the earlier batch is already recorded.
    fn pass_on_retriable_errors(&mut self, outcomes: &[Result<ProducedBatch, Error>]) {
        let message = "an earlier batch of this producer was refused, and must be sent again first";
        self.responder.refused_batches.with(|refused| {
            for (name, id, slots) in &mut self.topics {
                for slot in slots {
                    let Some(producer) = slot.producer else {
                        continue;
                    };
                    let code = slot.error_code(outcomes);
                    if code.is_none() && refused.is_empty() {
                        continue;
                    }

                    let key = SequenceKey::new(name, *id, slot.partition_index, producer);
                    if let Some(code) = refused.record_outcome(key, producer.base_sequence, code) {
                        slot.status =
                            BatchStatus::Refused(Box::new(ApiError::new(code, message).into()));
                    }
                }
            }
        });
    }

    /// Reports the failed batches of each topic to the operator. With acks=0 every error counts,
    /// because the producer sends no batch again.
    fn report_errors(&self, outcomes: &[Result<ProducedBatch, Error>]) {
        let responder = &self.responder;
        for (name, id, slots) in &self.topics {
            let mut failed = slots.iter().filter(|slot| {
                let code = slot.error_code(outcomes);
                is_notable_error(code) || (self.acks == 0 && !code.is_none())
            });
            let Some(first_error) = failed.next().and_then(|slot| slot.error(outcomes)) else {
                continue;
            };

            let batches = FailedBatches {
                topic: topic_ref(responder.version, name, *id),
                count: 1 + failed.count(),
                first_error,
            };
            batches.report(&responder.context.broker, &responder.session);
        }
    }

    /// Builds the response from the outcomes. With acks=0 it sends nothing, and closes the
    /// connection on an error.
    fn build_reply(&self, outcomes: &[Result<ProducedBatch, Error>]) -> Reply {
        if self.acks == 0 {
            let Some(code) = self.first_error(outcomes) else {
                return Reply::NoResponse;
            };

            // Closing the connection is the only way to report an error to this client.
            let api = ApiId::kafka(self.responder.api.key.number());
            self.responder.context.meter.count_error(api, code.0);
            tracing::debug!(peer = %self.responder.peer, %code, "closing the connection: a Produce with acks=0 failed");
            return Reply::Close;
        }

        // The usual response has one successful partition, and needs no allocated lists.
        if let ([(name, topic_id, slots)], [Ok(_)]) = (&self.topics[..], outcomes)
            && let [slot] = &slots[..]
        {
            let partitions = [build_partition_response(slot, outcomes, &[])];
            let topics = [TopicProduceResponse {
                name,
                topic_id: *topic_id,
                partition_responses: partitions[..].into(),
            }];
            return self
                .responder
                .reply(&ProduceResponse { responses: topics[..].into(), ..Default::default() });
        }

        let new_leaders = outcomes.iter().filter_map(|outcome| match outcome {
            Err(Error::NotLeader { leader, .. }) => *leader,
            _ => None,
        });
        let endpoints = self.responder.context.endpoints_of(new_leaders);
        let reasons = error_messages(outcomes);
        self.responder.reply(&build_response(&self.topics, outcomes, &reasons, &endpoints))
    }

    /// Returns the error code of the first partition that has failed, if any.
    fn first_error(&self, outcomes: &[Result<ProducedBatch, Error>]) -> Option<ErrorCode> {
        self.topics
            .iter()
            .flat_map(|(_, _, slots)| slots)
            .map(|slot| slot.error_code(outcomes))
            .find(|code| !code.is_none())
    }
}
