//! AddPartitionsToTxn: one transaction a request from clients, many from version 4 on.

use corelog_coordinator::Producer;
use corelog_coordinator::transactions::{
    Add, Partitions, Protocol, Reply as Answer, Request, Verify,
};
use corelog_wire::kafka::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult, Array,
    ErrorCode,
};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use crate::access::Needs;
use crate::connection::Reply;
use crate::operation::groups::outcome_code;
use crate::operation::transactions::{ask, producer};

const BATCHED_VERSION_MIN: i16 = 4;

type Topics<'a> = Array<'a, AddPartitionsToTxnTopic<'a>>;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = AddPartitionsToTxnRequest::decode(call.version, call.body())?;
    if call.version < BATCHED_VERSION_MIN {
        let id = request.v3_and_below_transactional_id;
        let pid = request.v3_and_below_producer_id;
        let epoch = request.v3_and_below_producer_epoch;
        let topics = &request.v3_and_below_topics;
        let codes = add(call, id, producer(pid, epoch), topics).await;
        return Ok(call.reply(&AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: rows(topics, &codes).into(),
            ..Default::default()
        }));
    }
    // Only Kafka's brokers send these versions.
    if let Err(denied) = call.rights().cluster() {
        return Ok(call.reply(&AddPartitionsToTxnResponse {
            error_code: denied.code(),
            ..Default::default()
        }));
    }
    let mut results = Vec::new();
    for asked in request.transactions.iter() {
        let id = asked.transactional_id;
        let producer = producer(asked.producer_id, asked.producer_epoch);
        let codes = if asked.verify_only {
            verify(call, id, producer, &asked.topics).await
        } else {
            add(call, id, producer, &asked.topics).await
        };
        results.push((asked, codes));
    }
    let results = results
        .iter()
        .map(|(asked, codes)| AddPartitionsToTxnResult {
            transactional_id: asked.transactional_id,
            topic_results: rows(&asked.topics, codes).into(),
        });
    Ok(call.reply(&AddPartitionsToTxnResponse {
        results_by_transaction: results.collect(),
        ..Default::default()
    }))
}

fn each<'a>(topics: &Topics<'a>) -> Vec<(&'a str, i32)> {
    let mut each = Vec::new();
    for topic in topics.iter() {
        each.extend(topic.partitions.iter().map(|index| (topic.name, index)));
    }
    each
}

/// One code a partition. All of them join, or none.
async fn add(call: &Call, id: &str, producer: Producer, topics: &Topics<'_>) -> Vec<ErrorCode> {
    let rights = match call.version {
        BATCHED_VERSION_MIN.. => call.rights().needing(Needs::NOTHING),
        _ => call.rights(),
    };
    let asked = each(topics);
    if let Err(denied) = rights.transactional_id(id) {
        return vec![denied.code(); asked.len()];
    }
    let check = |&(topic, index): &(&str, i32)| {
        rights.topic(topic)?;
        let exists = call.context.broker.image(|image| {
            let count = image.topic_named(topic).map_or(0, |t| t.partition_count());
            u32::try_from(index).is_ok_and(|index| index < count)
        });
        exists
            .then_some(())
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    };
    let there: Vec<Result<(), ErrorCode>> = asked.iter().map(check).collect();
    if there.iter().any(Result::is_err) {
        let code =
            |there: &Result<(), _>| there.err().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED);
        return there.iter().map(code).collect();
    }
    let mut partitions = Partitions::new();
    for (topic, index) in asked {
        partitions
            .entry(topic.to_owned())
            .or_default()
            .insert(index);
    }
    let add = Add {
        id: id.to_owned(),
        producer,
        protocol: Protocol::Classic,
        partitions,
    };
    let added = ask(&call.context.broker, id, Request::Add(add)).await;
    let code = added.map_or_else(coordinator_code, |_| ErrorCode::NONE);
    vec![code; there.len()]
}

async fn verify(call: &Call, id: &str, producer: Producer, topics: &Topics<'_>) -> Vec<ErrorCode> {
    let asked = each(topics)
        .into_iter()
        .map(|(topic, index)| (topic.to_owned(), index));
    let partitions: Vec<(String, i32)> = asked.collect();
    let count = partitions.len();
    let verify = Verify {
        id: id.to_owned(),
        producer,
        partitions,
    };
    let outcomes = match ask(&call.context.broker, id, Request::Verify(verify)).await {
        Ok(Answer::Partitions(outcomes)) => outcomes,
        Ok(_) => unreachable!("partitions are answered one by one"),
        Err(error) => vec![Err(error); count],
    };
    outcomes.into_iter().map(outcome_code).collect()
}

fn rows<'a>(topics: &Topics<'a>, codes: &[ErrorCode]) -> Vec<AddPartitionsToTxnTopicResult<'a>> {
    let mut codes = codes.iter();
    let rows = topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name,
        results_by_partition: topic
            .partitions
            .iter()
            .zip(&mut codes)
            .map(
                |(partition_index, code)| AddPartitionsToTxnPartitionResult {
                    partition_index,
                    partition_error_code: *code,
                },
            )
            .collect(),
    });
    rows.collect()
}
