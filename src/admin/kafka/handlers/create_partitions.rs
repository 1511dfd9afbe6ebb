//! CreatePartitions: adds partitions to existing topics.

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

/// Handles CreatePartitions: has the controller raise each topic's partition count, subject to the
/// mutation quota.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = CreatePartitionsRequest::decode(call.version, call.body())?;
    let repeated = repeated(request.topics.iter().map(|topic| topic.name));
    let mut parts: Vec<Result<NewPartitions, Fault>> = request
        .topics
        .iter()
        .map(|topic| {
            if repeated.contains(topic.name) {
                let message = "the topic is named twice";
                return Err(Fault::new(ErrorCode::INVALID_REQUEST, message));
            }
            call.rights().topic(topic.name)?;
            Ok(wanted(&topic))
        })
        .collect();
    let quota = mutations::admit(call, &mut parts, request.validate_only);
    let topics = good(&parts);
    let count = topics.len();
    let admin_request = AdminRequest::AddPartitions {
        topics,
        validate_only: request.validate_only,
    };
    let outcomes = admin(call, admin_request, limit(request.timeout_ms), count, done).await;
    let outcomes = merge(parts, outcomes);
    quota.charge(&outcomes);
    let results = request.topics.iter().zip(&outcomes);
    let results = results.map(|(topic, outcome)| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: outcome
            .as_ref()
            .map_or_else(|error| error.code, |()| ErrorCode::NONE),
        error_message: outcome
            .as_ref()
            .err()
            .and_then(|error| error.message.as_deref()),
    });
    Ok(call.reply(&CreatePartitionsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

/// Converts one topic of the request: its new partition count, and any manual replica assignments.
fn wanted/*>parse_new_partitions*/(topic: &CreatePartitionsTopic<'_>) -> NewPartitions {
    let assignments = topic.assignments.iter().flat_map(|list| list.iter());
    let nodes = |assignment: corelog_wire::kafka::CreatePartitionsAssignment<'_>| {
        assignment.broker_ids.iter().map(NodeId).collect()
    };
    NewPartitions {
        topic: topic.name.to_owned(),
        total: topic.count,
        assignments: assignments.map(nodes).collect(),
    }
}
