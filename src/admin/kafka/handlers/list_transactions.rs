//! ListTransactions and DescribeTransactions: the state that the transaction coordinators hold.

use corelog_base::ProducerId;
use corelog_cluster::ResourceType;
use corelog_coordinator::transactions::{
    Describe, Described, List, Listed, Reply as TransactionReply, Request, STATES,
};
use corelog_coordinator::{Kind, Reply as CoordinatorReply, Request as CoordinatorRequest};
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

/// Handles ListTransactions: returns this broker's transactions that match the filters and that the
/// client may describe.
pub(in super::super) async fn list(call: &Call) -> Result<Reply, Malformed> {
    let request = ListTransactionsRequest::decode(call.version, call.body())?;
    let (valid_states, unknown_states): (Vec<&str>, Vec<&str>) = request
        .state_filters
        .iter()
        .partition(|state| STATES.contains(state));
    let list = List {
        states: valid_states.iter().map(|state| (*state).to_owned()).collect(),
        producers: request.producer_id_filters.iter().map(ProducerId).collect(),
        open_for_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        pattern: request.transactional_id_pattern.map(str::to_owned),
    };
    // A filter with only unknown states matches nothing, whereas an empty filter matches all.
    let matches_nothing = valid_states.is_empty() && !unknown_states.is_empty();
    let list = CoordinatorRequest::Transaction(Request::List(list));
    let (replies, error_code) = if matches_nothing {
        (Vec::new(), ErrorCode::NONE)
    } else {
        ask_all(call, Kind::Transactions, &list).await
    };
    let listed = replies.into_iter().flat_map(|reply| match reply {
        CoordinatorReply::Transaction(TransactionReply::Listed(listed)) => listed,
        _ => unreachable!("a list request gets a list of transactions"),
    });
    let listed: Vec<Listed> = call.context.broker.image(|image| {
        let authorizer = call.rights();
        let resource_type = ResourceType::TransactionalId;
        listed
            .filter(|transaction| authorizer.sees(image, resource_type, &transaction.id))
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
        unknown_state_filters: unknown_states.into(),
        transaction_states: states.collect(),
        ..Default::default()
    }))
}

/// Handles DescribeTransactions: returns the state, producer and partitions of each transactional
/// id.
pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeTransactionsRequest::decode(call.version, call.body())?;
    let mut outcomes = Vec::new();
    for id in request.transactional_ids.iter() {
        outcomes.push((id, described(call, id).await));
    }
    Ok(call.reply(&DescribeTransactionsResponse {
        transaction_states: outcomes.iter().map(|(id, outcome)| row(id, outcome)).collect(),
        ..Default::default()
    }))
}

/// Fetches a transaction's description from its coordinator, and removes the topics that the client
/// may not describe.
async fn described/*>describe_transaction*/(call: &Call, id: &str) -> Result<Described, ErrorCode> {
    call.rights().transactional_id(id)?;
    let describe = Request::Describe(Describe { id: id.to_owned() });
    let reply = ask(&call.context.broker, id, describe).await;
    let TransactionReply::Described(mut described) = reply.map_err(coordinator_code)? else {
        unreachable!("a describe request gets a description")
    };
    call.context.broker.image(|image| {
        let authorizer = call.rights();
        let topics = &mut described.partitions;
        topics.retain(|topic, _| authorizer.sees(image, ResourceType::Topic, topic));
    });
    Ok(described)
}

/// Builds a transaction's entry in a DescribeTransactions response.
fn row/*>transaction_result*/<'a>(
    transactional_id: &'a str,
    outcome: &'a Result<Described, ErrorCode>,
) -> DescribeTransactionsTransactionState<'a> {
    let described = match outcome {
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
