//! ListTransactions and DescribeTransactions: transactions as their coordinators see them.

use corelog_base::ProducerId;
use corelog_cluster::ResourceType;
use corelog_coordinator::transactions::{
    Describe, Described, List, Listed, Reply as Answer, Request, STATES,
};
use corelog_coordinator::{Kind, Reply as AnyAnswer, Request as Asked};
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::ask_all;
use corelog_front::kafka::{Call, Malformed};
use corelog_front::operation::coordinator_code;
use corelog_front::operation::transactions::ask;
use corelog_wire::kafka::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribeTransactionsTopicData,
    DescribeTransactionsTransactionState, ErrorCode, ListTransactionsRequest,
    ListTransactionsResponse, ListTransactionsTransactionState,
};

pub(in super::super) async fn list(call: &Call) -> Result<Reply, Malformed> {
    let request = ListTransactionsRequest::decode(call.version, call.body())?;
    let (known, unknown): (Vec<&str>, Vec<&str>) = request
        .state_filters
        .iter()
        .partition(|state| STATES.contains(state));
    let list = List {
        states: known.iter().map(|state| (*state).to_owned()).collect(),
        producers: request.producer_id_filters.iter().map(ProducerId).collect(),
        open_for_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        pattern: request.transactional_id_pattern.map(str::to_owned),
    };
    // Filters of which none is known match nothing.
    let nothing = known.is_empty() && !unknown.is_empty();
    let list = Asked::Transaction(Request::List(list));
    let (answers, error_code) = if nothing {
        (Vec::new(), ErrorCode::NONE)
    } else {
        ask_all(call, Kind::Transactions, &list).await
    };
    let listed = answers.into_iter().flat_map(|answer| match answer {
        AnyAnswer::Transaction(Answer::Listed(listed)) => listed,
        _ => unreachable!("a list is answered by transactions"),
    });
    let listed: Vec<Listed> = call.context.broker.image(|image| {
        let rights = call.rights();
        let kind = ResourceType::TransactionalId;
        listed
            .filter(|found| rights.sees(image, kind, &found.id))
            .collect()
    });
    let states = listed
        .iter()
        .map(|listed| ListTransactionsTransactionState {
            transactional_id: &listed.id,
            producer_id: listed.producer.0,
            transaction_state: listed.state,
        });
    Ok(call.reply(&ListTransactionsResponse {
        error_code,
        unknown_state_filters: unknown.into(),
        transaction_states: states.collect(),
        ..Default::default()
    }))
}

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeTransactionsRequest::decode(call.version, call.body())?;
    let mut found = Vec::new();
    for id in request.transactional_ids.iter() {
        found.push((id, described(call, id).await));
    }
    Ok(call.reply(&DescribeTransactionsResponse {
        transaction_states: found.iter().map(|(id, found)| row(id, found)).collect(),
        ..Default::default()
    }))
}

/// Without the topics that the client may not see.
async fn described(call: &Call, id: &str) -> Result<Described, ErrorCode> {
    call.rights().transactional_id(id)?;
    let describe = Request::Describe(Describe { id: id.to_owned() });
    let answer = ask(&call.context.broker, id, describe).await;
    let Answer::Described(mut described) = answer.map_err(coordinator_code)? else {
        unreachable!("a description is answered by one")
    };
    call.context.broker.image(|image| {
        let rights = call.rights();
        let topics = &mut described.partitions;
        topics.retain(|topic, _| rights.sees(image, ResourceType::Topic, topic));
    });
    Ok(described)
}

fn row<'a>(
    transactional_id: &'a str,
    found: &'a Result<Described, ErrorCode>,
) -> DescribeTransactionsTransactionState<'a> {
    let described = match found {
        Ok(described) => described,
        Err(error_code) => {
            return DescribeTransactionsTransactionState {
                error_code: *error_code,
                transactional_id,
                ..Default::default()
            };
        }
    };
    let topics = described.partitions.iter();
    let topics = topics.map(|(topic, indexes)| DescribeTransactionsTopicData {
        topic,
        partitions: indexes.iter().copied().collect(),
    });
    DescribeTransactionsTransactionState {
        error_code: ErrorCode::NONE,
        transactional_id,
        transaction_state: described.state,
        transaction_timeout_ms: described.timeout_ms,
        transaction_start_time_ms: described.started.0,
        producer_id: described.producer.id.0,
        producer_epoch: described.producer.epoch.0,
        topics: topics.collect(),
    }
}
