//! DeleteTopics, by name or by id.

use corelog_base::TopicId;
use corelog_broker::{AdminRequest, Error};
use corelog_cluster::repeated;
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done, limit};
use corelog_front::kafka::handlers::parts::{good, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode,
};

use super::mutations;

/// Handles DeleteTopics: has the controller delete each topic, subject to the mutation quota.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DeleteTopicsRequest::decode(call.version, call.body())?;
    // Up to version 5, the request has only names.
    let topics: Vec<DeleteTopicState<'_>> = match call.version {
        ..=5 => request
            .topic_names
            .iter()
            .map(|name| DeleteTopicState {
                name: Some(name),
                ..Default::default()
            })
            .collect(),
        _ => request.topics.iter().collect(),
    };
    let mut parts: Vec<Result<TopicId, Fault>> = topics.iter().map(|topic| find(call, topic)).collect();
    // Compare ids, because a request may name one topic both by name and by id.
    let repeated = repeated(parts.iter().flatten().copied());
    for part in &mut parts {
        if part.as_ref().is_ok_and(|id| repeated.contains(id)) {
            let message = "the topic is named twice";
            *part = Err(Fault::new(ErrorCode::INVALID_REQUEST, message));
        }
    }
    // Look up the names for the response before the topics are gone.
    let names: Vec<Option<String>> = call.context.broker.image(|image| {
        let name = |id: &TopicId| image.topic(*id).map(|topic| topic.name.clone());
        parts
            .iter()
            .map(|part| part.as_ref().ok().and_then(name))
            .collect()
    });
    let ids = parts
        .iter()
        .map(|part| part.as_ref().map_or(TopicId::ZERO, |id| *id));
    let ids: Vec<TopicId> = ids.collect();
    let quota = mutations::admit(call, &mut parts, false);
    let valid_ids = good(&parts);
    let count = valid_ids.len();
    let admin_request = AdminRequest::DeleteTopics(valid_ids);
    let outcomes = admin(call, admin_request, limit(request.timeout_ms), count, done).await;
    let outcomes = merge(parts, outcomes);
    quota.charge(&outcomes);
    let responses = topics.iter().zip(&outcomes).zip(names.iter().zip(&ids));
    let responses = responses.map(|((topic, outcome), (name, id))| DeletableTopicResult {
        name: topic.name.or(name.as_deref()),
        topic_id: if *id == TopicId::ZERO {
            topic.topic_id
        } else {
            *id
        },
        error_code: outcome
            .as_ref()
            .map_or_else(|error| error.code, |()| ErrorCode::NONE),
        error_message: outcome
            .as_ref()
            .err()
            .and_then(|error| error.message.as_deref()),
    });
    Ok(call.reply(&DeleteTopicsResponse {
        responses: responses.collect(),
        ..Default::default()
    }))
}

/// Authorizes the deletion of a topic that is given by name or by id, and returns its id.
fn find/*>resolve_topic_id*/(call: &Call, topic: &DeleteTopicState<'_>) -> Result<TopicId, Fault> {
    let broker = &call.context.broker;
    match topic.name {
        Some(_) if topic.topic_id != TopicId::ZERO => Err(Fault::new(
            ErrorCode::INVALID_REQUEST,
            "a topic is named by its name or by its id, not by both",
        )),
        Some(name) => {
            call.rights().topic(name)?;
            let id = broker.image(|image| image.topic_named(name).map(|topic| topic.id));
            id.ok_or_else(|| Error::UnknownPartition.into())
        }
        None => {
            call.rights().topic_id(topic.topic_id)?;
            Ok(topic.topic_id)
        }
    }
}
