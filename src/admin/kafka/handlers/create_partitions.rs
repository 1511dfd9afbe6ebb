//! CreatePartitions: a topic gets more.

use corelog_base::NodeId;
use corelog_broker::AdminRequest;
use corelog_cluster::{NewPartitions, repeated};
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done, limit};
use corelog_front::kafka::handlers::parts::{good, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult, ErrorCode,
};

use super::mutations;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = CreatePartitionsRequest::decode(call.version, call.body())?;
    let repeated = repeated(request.topics.iter().map(|topic| topic.name));
    let mut parts: Vec<Result<NewPartitions, Fault>> = request
        .topics
        .iter()
        .map(|topic| {
            if repeated.contains(topic.name) {
                let why = "the topic is named twice";
                return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
            }
            call.rights().topic(topic.name)?;
            Ok(wanted(&topic))
        })
        .collect();
    let mutations = mutations::admit(call, &mut parts, request.validate_only);
    let topics = good(&parts);
    let count = topics.len();
    let asked = AdminRequest::AddPartitions {
        topics,
        validate_only: request.validate_only,
    };
    let outcomes = admin(call, asked, limit(request.timeout_ms), count, done).await;
    let outcomes = merge(parts, outcomes);
    mutations.charge(&outcomes);
    let results = request.topics.iter().zip(&outcomes);
    let results = results.map(|(topic, outcome)| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: outcome
            .as_ref()
            .map_or_else(|fault| fault.code, |()| ErrorCode::NONE),
        error_message: outcome
            .as_ref()
            .err()
            .and_then(|fault| fault.message.as_deref()),
    });
    Ok(call.reply(&CreatePartitionsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

fn wanted(topic: &CreatePartitionsTopic<'_>) -> NewPartitions {
    let assignments = topic.assignments.iter().flat_map(|all| all.iter());
    let nodes = |a: corelog_wire::kafka::CreatePartitionsAssignment<'_>| {
        a.broker_ids.iter().map(NodeId).collect()
    };
    NewPartitions {
        topic: topic.name.to_owned(),
        total: topic.count,
        assignments: assignments.map(nodes).collect(),
    }
}
