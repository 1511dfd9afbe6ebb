//! CreateTopic, DeleteTopic and DescribeTopic.

use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Error, Outcomes};
use corelog_cluster::{Topic, TopicSpec};
use corelog_wire::native::v1::{
    CreateTopicRequest, CreateTopicResponse, DeleteTopicRequest, DeleteTopicResponse,
    DescribeTopicRequest, DescribeTopicResponse, Described,
};

use super::super::call::{Call, Malformed};
use crate::connection::Reply;
use crate::operation::{Excess, Fault, Mutation, Mutations, admin, done, source_number};

/// How long a request waits for its topic to be created or deleted. This normally takes one or two
/// flushes.
const WAIT_MAX/*>CHANGE_TIMEOUT*/: Duration = Duration::from_secs(30);
/// The approximate memory for describing and encoding the configs of a topic.
const TABLE_BYTES/*>DESCRIBE_MEMORY_BYTES*/: u64 = 16 << 10;
/// The memory to reserve for a decoded request, as a multiple of its frame's size.
const WORK_TIMES/*>DECODED_SIZE_FACTOR*/: u64 = 4;

/// Handles a CreateTopic request. A dry run only validates it, and uses no quota.
pub(in super::super) async fn create(call: &Call) -> Result<Reply, Malformed> {
    let _credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let view = call.view()?;
    let request = view.read::<CreateTopicRequest>()?;
    if let Err(denied) = call.rights().topic(&request.name) {
        let (error, message) = told(Some(denied));
        return Ok(call.reply(&CreateTopicResponse { error, message }));
    }
    let configs = request.configs.iter();
    let configs = configs.map(|config| {
        (
            config.name.as_str().to_owned(),
            Some(config.value.as_str().to_owned()),
        )
    });
    let spec = TopicSpec {
        name: request.name.as_str().to_owned(),
        partitions: request.partitions.to_native(),
        replication: request.replicas.to_native(),
        configs: configs.collect(),
        ..TopicSpec::default()
    };
    let build_request = |topics| AdminRequest::CreateTopics {
        topics,
        validate_only: request.dry,
    };
    let excess = if request.dry {
        Excess::Free
    } else {
        Excess::Refused
    };
    let extract_outcomes = |reply| match reply {
        AdminReply::Created(outcomes) => outcomes,
        _ => unreachable!("the reply to CreateTopics is always Created"),
    };
    let (error, message) = told(change(call, spec, excess, build_request, extract_outcomes).await);
    Ok(call.reply(&CreateTopicResponse { error, message }))
}

/// Handles a DeleteTopic request.
pub(in super::super) async fn delete(call: &Call) -> Result<Reply, Malformed> {
    let view = call.view()?;
    let request = view.read::<DeleteTopicRequest>()?;
    let broker = &call.context.broker;
    let name = request.name.as_str();
    // A topic with this name may have just been created through another node.
    broker.catch_up_metadata().await;
    if let Err(denied) = call.rights().topic(name) {
        let (error, message) = told(Some(denied));
        return Ok(call.reply(&DeleteTopicResponse { error, message }));
    }
    let failure = match broker.image(|image| image.topic_named(name).map(|topic| topic.id)) {
        None => Some(Error::UnknownPartition.into()),
        Some(id) => change(call, id, Excess::Refused, AdminRequest::DeleteTopics, done).await,
    };
    let (error, message) = told(failure);
    Ok(call.reply(&DeleteTopicResponse { error, message }))
}

/// Handles a DescribeTopic request: responds with the topic's replication factor and configs.
pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(TABLE_BYTES).await;
    let view = call.view()?;
    let request = view.read::<DescribeTopicRequest>()?;
    // The response must include any change that another node has acknowledged.
    call.context.broker.catch_up_metadata().await;
    let denied = call.rights().topic(&request.name).err();
    let described = call.context.broker.image(|image| {
        let topic = image.topic_named(request.name.as_str());
        let topic = topic.filter(|_| denied.is_none())?;
        let configs = image.describe_topic(topic).into_iter();
        let configs = configs.map(|config| Described {
            name: config.name.to_owned(),
            value: config.value,
            source: source_number(config.source),
        });
        Some((replicas(topic), configs.collect()))
    });
    let (error, message) = match denied {
        Some(denied) => told(Some(denied)),
        None => told(described.is_none().then_some(Error::UnknownPartition)),
    };
    let (replicas, configs) = described.unwrap_or_default();
    let response = DescribeTopicResponse {
        error,
        message,
        replicas,
        configs,
    };
    Ok(call.reply(&response).holding(credit))
}

/// Submits one topic creation or deletion within the client's mutation quota. Returns the error, or
/// `None` on success.
async fn change/*>submit_mutation*/<M: Mutation, T>(
    call: &Call,
    mutation: M,
    excess: Excess,
    request: impl FnOnce(Vec<M>) -> AdminRequest,
    outcomes: impl FnOnce(AdminReply) -> Outcomes<T>,
) -> Option<Fault> {
    let broker = &call.context.broker;
    let mut parts = [Ok(mutation)];
    let mutations = Mutations::admit(broker, call.session.account(), &mut parts, excess);
    let outcomes: Vec<Result<T, Fault>> = match parts {
        [Ok(mutation)] => {
            let outcomes = admin(
                &call.rights(),
                request(vec![mutation]),
                WAIT_MAX,
                1,
                outcomes,
            )
            .await;
            outcomes.into_iter().map(|outcome| Ok(outcome?)).collect()
        }
        [Err(error)] => vec![Err(error)],
    };
    mutations.charge(&outcomes);
    outcomes.into_iter().find_map(Result::err)
}

/// Returns the lowest number of replicas among the topic's partitions.
fn replicas/*>replication_factor*/(topic: &Topic) -> i16 {
    let partitions = topic.partitions().iter();
    let fewest = partitions.map(|partition| partition.replicas.len()).min();
    i16::try_from(fewest.unwrap_or(0)).unwrap_or(i16::MAX)
}

/// Returns the error code and message for a response: 0 and an empty message without a failure.
fn told/*>error_fields*/(failure: Option<impl Into<Fault>>) -> (i16, String) {
    match failure.map(Into::<Fault>::into) {
        None => (0, String::new()),
        Some(error) => (error.code.0, error.message.unwrap_or_default()),
    }
}
