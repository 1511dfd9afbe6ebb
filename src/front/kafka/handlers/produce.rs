//! Produce: each batch is checked, split out of the frame without a copy, and submitted; the
//! answer follows once all are committed or refused.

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

/// With acks 0 and 1, which Kafka answers at the append, clients may send any timeout.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(30);

/// From this version on, a client that can read zstd may send it.
const ZSTD_VERSION_MIN: i16 = 7;

/// From this version on, partitions join a transaction by being written.
const IMPLICIT_VERSION_MIN: i16 = 12;

/// What is left of a request once its batches are on their way.
struct Pending {
    caller: Caller,
    acks: i16,
    timeout: Duration,
    topics: SmallVec<[TopicAnswer; 1]>,
    /// For batches that were recompressed.
    _recompressed: Vec<Credit>,
}

/// Decodes, checks and submits. When the task ends, the batches have their place in the order.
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
        let timed = call.timed.take();
        let (caller, body, credit) = call.take_body();
        let (parts, recompressed) = plan.batches.split(body);
        let (acks, timeout) = match plan.acks {
            -1 => (Acks::InSync, plan.timeout),
            _ => (Acks::Commit, plan.timeout.max(COMMIT_WAIT_MIN)),
        };
        let submitted = caller
            .context
            .broker
            .submit_timed(
                ProduceRequest {
                    acks,
                    timeout,
                    parts,
                },
                timed,
            )
            .await;
        let mut pending = Pending {
            caller,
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
            drop(credit);
            reply
        }))
    })
}

#[derive(Default)]
struct Plan {
    transactional_id: Option<String>,
    acks: i16,
    timeout: Duration,
    topics: SmallVec<[TopicAnswer; 1]>,
    batches: Batches,
    /// Reasons that may still be told, of [`REASONS_MAX`].
    reasons_left: usize,
}

impl Plan {
    /// Checks each batch. Others have their turn between them where that takes long.
    async fn read(&mut self, call: &Call) -> Result<(), Malformed> {
        let request = kafka::ProduceRequest::decode(call.version, call.body())?;
        self.transactional_id = request.transactional_id.map(str::to_owned);
        self.timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        (self.acks, self.reasons_left) = (request.acks, REASONS_MAX);
        let refusal = match (check_transactions(call, &request), request.acks) {
            (Err(denied), _) => Some(Fault::from(denied).into()),
            (Ok(()), -1..=1) => None,
            (Ok(()), _) => Some(Refusal::from(ErrorCode::INVALID_REQUIRED_ACKS)),
        };
        let rt = call.context.broker.runtime();
        let mut turn = Turn::begin(rt);
        for topic in request.topic_data.iter() {
            let rules = match &refusal {
                Some(refusal) => Err(refusal.clone()),
                None => rules(call, topic.name, topic.topic_id),
            };
            let mut answers = SmallVec::new();
            for partition in topic.partition_data.iter() {
                let checked = rules.as_ref().map_err(Refusal::clone);
                let checked = checked
                    .and_then(|rules| self.check(rules, &partition, &call.session.pools().records));
                turn.next(rt).await;
                let refused = |refusal| Outcome::Refused(Box::new(self.shorten(refusal)));
                answers.push(Answer {
                    index: partition.index,
                    producer: partition.records.bytes().and_then(ProducerState::of_batch),
                    outcome: checked.map_or_else(refused, Outcome::Submitted),
                });
            }
            self.topics
                .push((topic.name.to_owned(), topic.topic_id, answers));
        }
        Ok(())
    }

    /// Keeps what [`REASONS_MAX`] leaves room for.
    fn shorten(&mut self, mut refusal: Refusal) -> Refusal {
        if self.reasons_left == 0 {
            return refusal.fault.code.into();
        }
        self.reasons_left -= 1;
        refusal.records.truncate(self.reasons_left);
        refusal.records.shrink_to_fit();
        self.reasons_left -= refusal.records.len();
        refusal
    }

    /// Batches in a transaction that is not known to be open where they go: their coordinator is
    /// asked, and those that it does not know of are refused.
    async fn verify(&mut self, call: &Call) {
        // Without an id nobody can be asked: the partition refuses them.
        let Some(id) = self.transactional_id.as_deref() else {
            return;
        };
        let protocol = match call.version {
            IMPLICIT_VERSION_MIN.. => Protocol::Epochs,
            _ => Protocol::Classic,
        };
        let places = self
            .batches
            .verify(&call.context.broker, id, protocol)
            .await;
        let mut topics = std::mem::take(&mut self.topics);
        for answer in topics.iter_mut().flat_map(|(_, _, answers)| answers) {
            if let Outcome::Submitted(place) = answer.outcome {
                answer.outcome = match places[place].clone() {
                    Ok(place) => Outcome::Submitted(place),
                    Err(fault) => Outcome::Refused(Box::new(self.shorten(fault.into()))),
                };
            }
        }
        self.topics = topics;
    }

    /// The place of a good batch among those to submit.
    fn check(
        &mut self,
        rules: &Rules,
        partition: &kafka::PartitionProduceData<'_>,
        records: &Credits,
    ) -> Result<usize, Refusal> {
        let none = "a partition needs exactly one batch";
        let (Some(bytes), Some(range)) = (partition.records.bytes(), partition.records.range())
        else {
            return Err(Fault::new(ErrorCode::INVALID_RECORD, none).into());
        };
        let place = Place {
            partition: partition.index,
            range,
        };
        self.batches.accept(rules, place, bytes, records)
    }
}

/// The rules of a topic by name, or from version 13 on by id.
fn rules(call: &Call, name: &str, id: TopicId) -> Result<Rules, Refusal> {
    let topic = match call.version {
        13.. => TopicRef::Id(id),
        _ => TopicRef::Name(name),
    };
    let zstd = match call.version {
        ZSTD_VERSION_MIN.. => Zstd::Taken,
        _ => Zstd::Refused,
    };
    Rules::of(&call.rights(), topic, zstd, call.context.request_bytes_max)
}

/// One forbidden transactional id refuses the whole request.
fn check_transactions(call: &Call, request: &kafka::ProduceRequest<'_>) -> Checked {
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
    /// Batches that were refused during an election stay refused, and are told who has won it.
    async fn name_leaders(&self, outcomes: &mut [Result<Produced, Error>]) {
        let broker = &self.caller.context.broker;
        let mut keys = vec![None; outcomes.len()];
        for (name, id, answers) in &self.topics {
            let named = broker.image(|image| image.topic_named(name).map(|topic| topic.id));
            let topic = named.unwrap_or(*id);
            for answer in answers {
                if let Outcome::Submitted(place) = answer.outcome {
                    let partition = PartitionIndex(answer.index);
                    keys[place] = Some(PartitionKey { topic, partition });
                }
            }
        }
        let key_of = |place: usize, error: &Error| keys[place].filter(|_| lacks_leader(error));
        let ask = async |places: &[usize]| {
            let keys = places.iter().filter_map(|place| keys[*place]);
            let known = keys.map(|key| broker.route(key).leadership);
            let refusal = |Leadership { leader, epoch }| Err(Error::NotLeader { leader, epoch });
            known.map(refusal).collect()
        };
        outlast(broker, outcomes, self.timeout, key_of, ask).await;
    }

    /// Gives a batch the error of an earlier one, if the refusal of that one has made its gap.
    ///
    /// A connection finishes its requests in their order, so the earlier batch is already noted.
    fn pass_on_retriable_errors(&mut self, outcomes: &[Result<Produced, Error>]) {
        let why = "an earlier batch of this producer was refused, and must be sent again first";
        self.caller.refused_batches.with(|refused| {
            for (name, id, answers) in &mut self.topics {
                for answer in answers {
                    let Some(producer) = answer.producer else {
                        continue;
                    };
                    let code = answer.code(outcomes);
                    if code.is_none() && refused.is_empty() {
                        continue;
                    }
                    let key = SequenceKey::new(name, *id, answer.index, producer);
                    if let Some(code) = refused.note(key, producer.base_sequence, code) {
                        answer.outcome = Outcome::Refused(Box::new(Fault::new(code, why).into()));
                    }
                }
            }
        });
    }

    fn reply(&self, outcomes: &[Result<Produced, Error>]) -> Reply {
        if self.acks == 0 {
            // The client hears of an error only by losing the connection.
            return match self.failure(outcomes) {
                None => Reply::Silence,
                Some(code) => {
                    let api = ApiId::kafka(self.caller.api.key.number());
                    self.caller.context.meter.outcome(api, code.0);
                    tracing::debug!(peer = %self.caller.peer, %code, "a Produce with acks=0 failed: closed");
                    Reply::Close
                }
            };
        }
        // The usual answer needs no lists.
        if let ([(name, topic_id, answers)], [Ok(_)]) = (&self.topics[..], outcomes)
            && let [answer] = &answers[..]
        {
            let partitions = [partition(answer, outcomes, &[])];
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
        let moved = outcomes.iter().filter_map(|outcome| match outcome {
            Err(Error::NotLeader { leader, .. }) => *leader,
            _ => None,
        });
        let endpoints = self.caller.context.endpoints_of(moved);
        let reasons = reasons(outcomes);
        self.caller
            .reply(&response(&self.topics, outcomes, &reasons, &endpoints))
    }

    /// The first error, if there is one.
    fn failure(&self, outcomes: &[Result<Produced, Error>]) -> Option<ErrorCode> {
        let answers = self.topics.iter().flat_map(|(_, _, answers)| answers);
        let mut codes = answers.map(|answer| answer.code(outcomes));
        codes.find(|code| !code.is_none())
    }
}
