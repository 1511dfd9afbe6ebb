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

/// A change is committed by a flush or two.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// About what the settings of a topic take, described and encoded.
const TABLE_BYTES: u64 = 16 << 10;
/// How many times the frame a request takes, decoded.
const WORK_TIMES: u64 = 4;

pub(in super::super) async fn create(call: &Call) -> Result<Reply, Malformed> {
    let _credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let view = call.view()?;
    let request = view.read::<CreateTopicRequest>()?;
    if let Err(denied) = call.rights().topic(&request.name) {
        let (error, message) = told(Some(denied));
        return Ok(call.reply(&CreateTopicResponse { error, message }));
    }
    let configs = request.configs.iter();
    let configs = configs.map(|c| {
        (
            c.name.as_str().to_owned(),
            Some(c.value.as_str().to_owned()),
        )
    });
    let spec = TopicSpec {
        name: request.name.as_str().to_owned(),
        partitions: request.partitions.to_native(),
        replication: request.replicas.to_native(),
        configs: configs.collect(),
        ..TopicSpec::default()
    };
    let asked = |topics| AdminRequest::CreateTopics {
        topics,
        validate_only: request.dry,
    };
    let excess = if request.dry {
        Excess::Free
    } else {
        Excess::Refused
    };
    let created = |reply| match reply {
        AdminReply::Created(outcomes) => outcomes,
        _ => unreachable!("created topics answer their creation"),
    };
    let (error, message) = told(change(call, spec, excess, asked, created).await);
    Ok(call.reply(&CreateTopicResponse { error, message }))
}

pub(in super::super) async fn delete(call: &Call) -> Result<Reply, Malformed> {
    let view = call.view()?;
    let request = view.read::<DeleteTopicRequest>()?;
    let broker = &call.context.broker;
    let name = request.name.as_str();
    // The name may have been given to a topic through another node just now.
    broker.catch_up_metadata().await;
    if let Err(denied) = call.rights().topic(name) {
        let (error, message) = told(Some(denied));
        return Ok(call.reply(&DeleteTopicResponse { error, message }));
    }
    let failed = match broker.image(|image| image.topic_named(name).map(|topic| topic.id)) {
        None => Some(Error::UnknownPartition.into()),
        Some(id) => change(call, id, Excess::Refused, AdminRequest::DeleteTopics, done).await,
    };
    let (error, message) = told(failed);
    Ok(call.reply(&DeleteTopicResponse { error, message }))
}

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(TABLE_BYTES).await;
    let view = call.view()?;
    let request = view.read::<DescribeTopicRequest>()?;
    // A change that another node has acknowledged holds here too.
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

/// Asks for one change within the client's quota. Gives why it has failed, if it has.
async fn change<M: Mutation, T>(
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
        [Err(fault)] => vec![Err(fault)],
    };
    mutations.charge(&outcomes);
    outcomes.into_iter().find_map(Result::err)
}

/// Of the partition that has the fewest.
fn replicas(topic: &Topic) -> i16 {
    let partitions = topic.partitions().iter();
    let fewest = partitions.map(|partition| partition.replicas.len()).min();
    i16::try_from(fewest.unwrap_or(0)).unwrap_or(i16::MAX)
}

fn told(failed: Option<impl Into<Fault>>) -> (i16, String) {
    match failed.map(Into::<Fault>::into) {
        None => (0, String::new()),
        Some(fault) => (fault.code.0, fault.message.unwrap_or_default()),
    }
}
