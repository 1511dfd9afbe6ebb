//! Metadata: brokers, and topics with their partitions' leaders; creates topics on the way.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{PartitionIndex, TopicId};
use corelog_broker::{LEADER_WAIT_MAX, PartitionKey, Route};
use corelog_cluster::{Image, Partition, ResourceType, Topic, check_topic_name, is_internal};
use corelog_wire::kafka::{
    Array, ErrorCode, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

use super::super::call::{Call, Malformed};
use super::super::context::{Context, Endpoint};
use super::{operations, replicas};
use crate::connection::Reply;
use crate::operation;
use crate::operation::await_leaders;

/// Longer than an answer waits for an election.
const LOST_LISTED_FOR: Duration = LEADER_WAIT_MAX.saturating_mul(2);

/// How a topic was asked for, and what became of it.
enum Found<'a> {
    Topic(TopicId),
    /// No such name, it is forbidden, or it could not be created.
    Named(&'a str, ErrorCode),
    NoId(TopicId, ErrorCode),
}

impl<'a> Found<'a> {
    /// The name of a topic that the client may see, and that is not there.
    fn missing(&self) -> Option<&'a str> {
        match self {
            Found::Named(_, ErrorCode::TOPIC_AUTHORIZATION_FAILED) => None,
            Found::Named(name, _) => Some(name),
            Found::Topic(_) | Found::NoId(..) => None,
        }
    }

    /// Whether such a topic could exist, and this node knows none.
    fn is_unknown(&self) -> bool {
        matches!(
            self,
            Found::Named(_, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                | Found::NoId(_, ErrorCode::UNKNOWN_TOPIC_ID)
        )
    }
}

/// Waits for the leaders that the answer would lack. It comes before the request takes memory for its answer, because all
/// clients of a dead node ask at the same time.
pub(in super::super) async fn await_elections(call: &Call) {
    let broker = &call.context.broker;
    if broker.image(|image| image.nodes().nth(1).is_none()) {
        return;
    }
    let topics = visible_topics(call);
    if topics.is_empty() {
        return;
    }
    call.context.roll_calls.take(broker).await;
    let mut leaderless = Vec::new();
    for topic in topics {
        let leaders = (0..)
            .map(PartitionIndex)
            .zip(replicas::routes(broker, topic));
        let missing = leaders.filter(|(_, route)| route.leadership.leader.is_none());
        leaderless.extend(missing.map(|(partition, _)| PartitionKey { topic, partition }));
    }
    await_leaders(broker, &leaderless).await;
}

/// The topics that the request asks for, that exist, and that the client may see. Nothing goes to the audit log.
fn visible_topics(call: &Call) -> BTreeSet<TopicId> {
    let Ok(request) = MetadataRequest::decode(call.version, call.body()) else {
        return BTreeSet::new();
    };
    call.context.broker.image(|image| {
        let find = |asked: MetadataRequestTopic<'_>| match asked.name {
            Some(name) if asked.topic_id == TopicId::ZERO => image.topic_named(name),
            _ => image.topic(asked.topic_id),
        };
        let mut topics: BTreeSet<TopicId> = BTreeSet::new();
        match asked(&request, call.version) {
            Some(asked) => topics.extend(asked.iter().filter_map(find).map(|topic| topic.id)),
            None => topics.extend(image.topics().map(|topic| topic.id)),
        }
        let sees = |topic: &Topic| call.rights().sees(image, ResourceType::Topic, &topic.name);
        topics.retain(|id| image.topic(*id).is_some_and(sees));
        topics
    })
}

/// None asks for all topics.
fn asked<'r, 'a>(
    request: &'r MetadataRequest<'a>,
    version: i16,
) -> Option<&'r Array<'a, MetadataRequestTopic<'a>>> {
    let topics = request.topics.as_ref();
    topics.filter(|topics| version > 0 || !topics.is_empty())
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = MetadataRequest::decode(call.version, call.body())?;
    let context = &call.context;
    let asked = asked(&request, call.version);
    let look = || match asked {
        None => every_topic(call),
        Some(topics) => {
            // A topic that is named many times is told once: answers are bounded by what is there.
            let mut seen = BTreeSet::new();
            let topics = topics.iter();
            topics
                .filter(|topic| seen.insert((topic.name, topic.topic_id)))
                .map(|topic| find(call, &topic))
                .collect()
        }
    };
    let mut found = look();
    // Another node may have acknowledged its creation a moment ago.
    if found.iter().any(Found::is_unknown) && context.broker.catch_up_metadata().await {
        found = look();
    }
    if request.allow_auto_topic_creation {
        create_missing(call, &mut found).await;
    }
    Ok(answer(call, &request, &found))
}

/// Those that the client may see.
fn every_topic<'a>(call: &Call) -> Vec<Found<'a>> {
    call.context.broker.image(|image| {
        let sees = |topic: &&Topic| call.rights().sees(image, ResourceType::Topic, &topic.name);
        let topics = image.topics().filter(sees);
        topics.map(|topic| Found::Topic(topic.id)).collect()
    })
}

fn find<'a>(call: &Call, asked: &MetadataRequestTopic<'a>) -> Found<'a> {
    let context = &call.context;
    let version = call.version;
    let id = asked.topic_id;
    match asked.name {
        Some(name) if id == TopicId::ZERO => {
            if let Err(denied) = call.rights().topic(name) {
                return Found::Named(name, denied.code());
            }
            let topic = context
                .broker
                .image(|image| image.topic_named(name).map(|t| t.id));
            // No topic will ever have such a name: nobody needs to wait for it.
            let missing = match check_topic_name(name) {
                Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            };
            topic.map_or(Found::Named(name, missing), Found::Topic)
        }
        // Versions 10 and 11 have the field, but not the meaning.
        _ if version < 12 || id == TopicId::ZERO => Found::NoId(id, ErrorCode::INVALID_REQUEST),
        _ if context.broker.image(|image| image.topic(id).is_some()) => {
            let allowed = call.rights().topic_id(id);
            allowed.map_or_else(
                |denied| Found::NoId(id, denied.code()),
                |()| Found::Topic(id),
            )
        }
        _ => Found::NoId(id, ErrorCode::UNKNOWN_TOPIC_ID),
    }
}

/// Creates the topics that were asked for by name and are not there, if the broker permits it.
async fn create_missing(call: &Call, found: &mut [Found<'_>]) {
    let broker = &call.context.broker;
    let missing = found.iter().filter_map(Found::missing);
    let refused = operation::create_missing(&call.rights(), missing).await;
    for topic in found {
        if let Some(name) = topic.missing() {
            let id = broker.image(|image| image.topic_named(name).map(|t| t.id));
            match (id, refused.get(name)) {
                // Also when another connection was quicker.
                (Some(id), _) => *topic = Found::Topic(id),
                (None, Some(code)) => *topic = Found::Named(name, *code),
                (None, None) => {}
            }
        }
    }
}

/// A client that names its topics is still told of a node that was lost a moment ago, though never as a leader.
///
/// librdkafka drops a broker as soon as an answer leaves it out. If the same answer moves a partition away from that broker,
/// the partition may lose its new leader too, until the client's next scan a second later. Admin clients name no topics
/// when they look for the brokers to ask.
fn brokers(context: &Context, request: &MetadataRequest<'_>) -> Vec<Endpoint> {
    let up = context.endpoints();
    let lost = context.broker.lost_within(LOST_LISTED_FOR);
    if lost.is_empty() || request.topics.as_ref().is_none_or(Array::is_empty) {
        return up;
    }
    let mut all = context.registered();
    all.retain(|endpoint| lost.contains(&endpoint.node) || up.contains(endpoint));
    all
}

fn answer(call: &Call, request: &MetadataRequest<'_>, found: &[Found<'_>]) -> Reply {
    let context = &call.context;
    let routes: Vec<Vec<Route>> = found
        .iter()
        .map(|found| match found {
            Found::Topic(id) => replicas::routes(&context.broker, *id),
            _ => Vec::new(),
        })
        .collect();
    let of_cluster = operations::of_cluster(call, request.include_cluster_authorized_operations);
    let of_topics = request.include_topic_authorized_operations;
    let endpoints = brokers(context, request);
    let controller = context.broker.admin_node();
    context.broker.image(|image| {
        let cluster_id = image.cluster_id().map(|id| id.to_string());
        let topics = found.iter().zip(&routes).map(|(found, routes)| {
            let mut row = topic(image, found, routes);
            if of_topics {
                row.topic_authorized_operations = operations::of_topic(call, image, row.name);
            }
            row
        });
        let brokers = endpoints.iter().map(|endpoint| MetadataResponseBroker {
            node_id: endpoint.node.0,
            host: &endpoint.host,
            port: i32::from(endpoint.port),
            rack: endpoint.rack.as_deref(),
        });
        call.reply(&MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: cluster_id.as_deref(),
            controller_id: controller.0,
            topics: topics.collect(),
            cluster_authorized_operations: of_cluster,
            ..Default::default()
        })
    })
}

fn topic<'i>(image: &'i Image, found: &Found<'i>, routes: &[Route]) -> MetadataResponseTopic<'i> {
    let failed = |name, topic_id, error_code| MetadataResponseTopic {
        error_code,
        name,
        topic_id,
        is_internal: name.is_some_and(is_internal),
        ..Default::default()
    };
    match found {
        Found::Named(name, code) => failed(Some(*name), TopicId::ZERO, *code),
        Found::NoId(id, code) => failed(None, *id, *code),
        Found::Topic(id) => match image.topic(*id) {
            None => failed(None, *id, ErrorCode::UNKNOWN_TOPIC_ID),
            Some(topic) => MetadataResponseTopic {
                name: Some(&topic.name),
                topic_id: topic.id,
                is_internal: is_internal(&topic.name),
                partitions: partitions(topic, routes),
                ..Default::default()
            },
        },
    }
}

fn partitions<'i>(topic: &Topic, routes: &[Route]) -> Array<'i, MetadataResponsePartition<'i>> {
    let of = |(partition, route): (&Partition, &Route)| {
        let present = partition.replicas.iter().map(|replica| replica.node.0);
        MetadataResponsePartition {
            error_code: match route.leadership.leader {
                Some(_) => ErrorCode::NONE,
                None => ErrorCode::LEADER_NOT_AVAILABLE,
            },
            partition_index: partition.index.0,
            leader_id: replicas::leader_id(route),
            leader_epoch: route.leadership.epoch.0,
            isr_nodes: replicas::in_sync(partition, route).into(),
            replica_nodes: replicas::all(partition).into(),
            offline_replicas: replicas::offline(route).into(),
            corelog_nodes: present.filter(|_| partition.moving.is_some()).collect(),
        }
    };
    topic.partitions().iter().zip(routes).map(of).collect()
}
