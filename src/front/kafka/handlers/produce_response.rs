//! The response to Produce, made from the outcome of each batch.

use corelog_base::TopicId;
use corelog_broker::{Error, Leadership, Produced};
use corelog_record::ProducerState;
use corelog_wire::kafka::{
    Array, BatchIndexAndErrorMessage, ErrorCode, LeaderIdAndEpoch, PartitionProduceResponse,
    ProduceResponse, TopicProduceResponse,
};
use smallvec::SmallVec;

use super::super::context::Endpoint;
use crate::operation::Refusal;

/// So many partitions and records of a request are told in words why they are refused. The others have
/// only the code: a request may have a million small batches, and no budget counts the words.
pub(super) const REASONS_MAX: usize = 1000;

/// A topic as the client named it, and its partitions.
pub(super) type TopicAnswer = (String, TopicId, SmallVec<[Answer; 1]>);

/// What a client is told of one partition.
pub(super) struct Answer {
    pub(super) index: i32,
    /// None if the batch is not of an idempotent producer.
    pub(super) producer: Option<ProducerState>,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// Its place among the parts that were submitted.
    Submitted(usize),
    Refused(Box<Refusal>),
}

impl Answer {
    pub(super) fn code(&self, outcomes: &[Result<Produced, Error>]) -> ErrorCode {
        match &self.outcome {
            Outcome::Refused(refusal) => refusal.fault.code,
            Outcome::Submitted(place) => match &outcomes[*place] {
                Ok(_) => ErrorCode::NONE,
                Err(error) => super::super::error::code(error),
            },
        }
    }
}

/// What the codes of some batches mean, by the batch's place. A client that asks another broker needs none.
pub(super) fn reasons(outcomes: &[Result<Produced, Error>]) -> Vec<(usize, String)> {
    let failed = outcomes.iter().enumerate().filter_map(|(place, outcome)| {
        let error = outcome.as_ref().err();
        error.map(|error| (place, error))
    });
    failed
        .filter(|(_, error)| !matches!(error, Error::NotLeader { .. }))
        .take(REASONS_MAX)
        .map(|(place, error)| (place, error.to_string()))
        .collect()
}

pub(super) fn response<'a>(
    topics: &'a [TopicAnswer],
    outcomes: &'a [Result<Produced, Error>],
    reasons: &'a [(usize, String)],
    endpoints: &'a [Endpoint],
) -> ProduceResponse<'a> {
    let topics = topics
        .iter()
        .map(|(name, topic_id, answers)| TopicProduceResponse {
            name,
            topic_id: *topic_id,
            partition_responses: answers
                .iter()
                .map(|answer| partition(answer, outcomes, reasons))
                .collect(),
        });
    ProduceResponse {
        responses: topics.collect(),
        node_endpoints: endpoints.iter().map(Endpoint::to_wire).collect(),
        ..Default::default()
    }
}

pub(super) fn partition<'a>(
    answer: &'a Answer,
    outcomes: &'a [Result<Produced, Error>],
    reasons: &'a [(usize, String)],
) -> PartitionProduceResponse<'a> {
    let failed = PartitionProduceResponse {
        index: answer.index,
        base_offset: -1,
        ..Default::default()
    };
    let outcome = match &answer.outcome {
        Outcome::Refused(refusal) => Err(refusal),
        Outcome::Submitted(place) => Ok((*place, &outcomes[*place])),
    };
    match outcome {
        Ok((_, Ok(produced))) => PartitionProduceResponse {
            base_offset: produced.base.0,
            log_append_time_ms: produced.append_time.0,
            log_start_offset: produced.log_start.0,
            ..failed
        },
        Ok((failed_at, Err(error))) => PartitionProduceResponse {
            error_code: super::super::error::code(error),
            error_message: reasons
                .binary_search_by_key(&failed_at, |(place, _)| *place)
                .ok()
                .map(|found| reasons[found].1.as_str()),
            current_leader: current_leader(error),
            ..failed
        },
        Err(refusal) => PartitionProduceResponse {
            error_code: refusal.fault.code,
            error_message: refusal.fault.message.as_deref(),
            record_errors: record_errors(refusal),
            ..failed
        },
    }
}

fn record_errors(refusal: &Refusal) -> Array<'_, BatchIndexAndErrorMessage<'_>> {
    let each = refusal.records.iter();
    each.map(|(record, why)| BatchIndexAndErrorMessage {
        batch_index: *record,
        batch_index_error_message: Some(*why),
    })
    .collect()
}

pub(super) fn current_leader(error: &Error) -> LeaderIdAndEpoch {
    match *error {
        Error::NotLeader { leader, epoch } => leader_hint(Leadership { leader, epoch }),
        _ => LeaderIdAndEpoch::default(),
    }
}

pub(super) fn leader_hint(leadership: Leadership) -> LeaderIdAndEpoch {
    LeaderIdAndEpoch {
        leader_id: leadership.leader.map_or(-1, |node| node.0),
        leader_epoch: leadership.epoch.0,
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LeaderEpoch, NodeId};
    use corelog_wire::kafka::{self, Encoder};

    use super::*;

    /// What a client reads at a version.
    fn read(version: i16, error: Error, test: impl FnOnce(&ProduceResponse<'_>)) {
        let answer = Answer {
            index: 4,
            producer: None,
            outcome: Outcome::Submitted(0),
        };
        let topics = [("t".to_owned(), TopicId::ZERO, [answer].into())];
        let endpoint = Endpoint {
            node: NodeId(2),
            host: "other.test".into(),
            port: 9093,
            rack: None,
        };
        let outcomes = [Err(error)];
        let endpoints = [endpoint];
        let mut encoder = Encoder::response(kafka::ApiKey::Produce, version, 1);
        response(&topics, &outcomes, &[], &endpoints).encode(version, &mut encoder);
        let frame = encoder.finish().unwrap().concat();
        let (_, body) =
            kafka::ResponseHeader::decode(kafka::ApiKey::Produce, version, &frame[4..]).unwrap();
        test(&ProduceResponse::decode(version, body).unwrap());
    }

    #[test]
    fn a_moved_leader_is_named_from_version_10_on() {
        for version in 3..=13 {
            let error = Error::NotLeader {
                leader: Some(NodeId(2)),
                epoch: LeaderEpoch(7),
            };
            read(version, error, |response| {
                let topic = response.responses.first().unwrap();
                let partition = topic.partition_responses.first().unwrap();
                let code = partition.error_code;
                assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                let leader = partition.current_leader;
                let endpoint = response.node_endpoints.first();
                if version < 10 {
                    assert_eq!(leader, LeaderIdAndEpoch::default());
                    assert!(endpoint.is_none());
                    return;
                }
                assert_eq!((leader.leader_id, leader.leader_epoch), (2, 7));
                let endpoint = endpoint.unwrap();
                assert_eq!(
                    (endpoint.node_id, endpoint.host, endpoint.port),
                    (2, "other.test", 9093)
                );
            });
        }
    }
}
