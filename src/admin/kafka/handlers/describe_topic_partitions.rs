//! DescribeTopicPartitions: topics by name, page by page (KIP-966).

use std::collections::BTreeSet;

use corelog_base::PartitionIndex;
use corelog_broker::{PartitionKey, Route};
use corelog_cluster::{ResourceType, Topic, check_topic_name, is_internal};
use corelog_front::Reply;
use corelog_front::kafka::handlers::{operations, replicas};
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{
    Array, Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, ErrorCode,
};

/// The maximum number of partitions in one response: Kafka's `max.request.partition.size.limit`.
const PARTITIONS_MAX/*>PAGE_PARTITIONS_MAX*/: usize = 2000;

/// The consecutive partitions of one topic that a page of the response contains.
struct Page/*>TopicSlice*/ {
    name: String,
    /// Whether the ACLs deny describing the topic.
    is_forbidden: bool,
    /// The index of the first partition in this slice.
    first/*>first_partition*/: usize,
    /// The leader and the state of the replicas of each partition in this slice.
    routes: Vec<Route>,
}

/// Handles DescribeTopicPartitions: returns one page of partitions, and the cursor of the next
/// page.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeTopicPartitionsRequest::decode(call.version, call.body())?;
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let limit = limit.clamp(1, PARTITIONS_MAX);
    let cursor = request.cursor.as_ref().map(|cursor| {
        let index = usize::try_from(cursor.partition_index).unwrap_or(0);
        (cursor.topic_name, index)
    });
    let requested: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name).collect();
    let names = names(call, &requested, cursor.map_or("", |(name, _)| name));
    let (slices, next_cursor) = pages(call, &names, cursor, limit);
    Ok(call.context.broker.image(|image| {
        let topics = slices
            .iter()
            .map(|slice| match image.topic_named(&slice.name) {
                _ if slice.is_forbidden => DescribeTopicPartitionsResponseTopic {
                    error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                    name: Some(&slice.name),
                    ..Default::default()
                },
                Some(metadata) => DescribeTopicPartitionsResponseTopic {
                    topic_authorized_operations: operations::of_topic(
                        call,
                        image,
                        Some(&slice.name),
                    ),
                    ..topic(metadata, slice)
                },
                None => missing(&slice.name),
            });
        call.reply(&DescribeTopicPartitionsResponse {
            topics: topics.collect(),
            next_cursor: next_cursor.map(|(name, index)| Cursor {
                topic_name: name,
                partition_index: i32::try_from(index).unwrap_or(i32::MAX),
            }),
            ..Default::default()
        })
    }))
}

/// Returns the requested topic names in order, starting at `first_topic`. An empty request selects
/// the topics that the client may describe.
fn names/*>topic_names_from*/(call: &Call, requested: &BTreeSet<&str>, first_topic: &str) -> Vec<String> {
    if !requested.is_empty() {
        return requested.range(first_topic..).map(|name| (*name).to_owned()).collect();
    }
    call.context.broker.image(|image| {
        let names = image.topics().map(|topic| topic.name.as_str());
        let names = names.filter(|name| *name >= first_topic);
        let names = names.filter(|name| call.rights().sees(image, ResourceType::Topic, name));
        // A page holds at most this many topics. One more is needed for the next cursor.
        let names = names.take(PARTITIONS_MAX + 1);
        names.map(str::to_owned).collect()
    })
}

/// Selects up to `limit` partitions of the named topics, starting at `cursor`. Also returns the
/// topic and the partition at which the next page starts, if any.
fn pages/*>fill_page*/<'n>(
    call: &Call,
    names: &'n [String],
    cursor: Option<(&str, usize)>,
    limit: usize,
) -> (Vec<Page>, Option<(&'n str, usize)>) {
    let mut slices = Vec::new();
    let mut remaining = limit;
    for name in names {
        let first = cursor
            .filter(|(cursor_topic, _)| cursor_topic == name)
            .map_or(0, |(_, index)| index);
        if remaining == 0 {
            return (slices, Some((name, first)));
        }
        let topic = call.context.broker.image(|image| {
            let topic = image.topic_named(name)?;
            Some((topic.id, topic.partitions().len()))
        });
        let is_forbidden = call.rights().topic(name).is_err();
        let Some((topic, count)) = topic.filter(|_| !is_forbidden) else {
            slices.push(Page {
                is_forbidden,
                name: name.clone(),
                first: 0,
                routes: Vec::new(),
            });
            continue;
        };
        let end = count.min(first + remaining);
        let route = |index: usize| {
            let partition = PartitionIndex(i32::try_from(index).unwrap_or(i32::MAX));
            call.context.broker.route(PartitionKey { topic, partition })
        };
        let routes: Vec<Route> = (first..end).map(route).collect();
        remaining -= routes.len();
        slices.push(Page {
            name: name.clone(),
            is_forbidden,
            first,
            routes,
        });
        if end < count {
            return (slices, Some((name, end)));
        }
    }
    (slices, None)
}

/// Builds the error entry for a topic that does not exist, or whose name is invalid.
fn missing/*>unknown_topic_result*/(name: &str) -> DescribeTopicPartitionsResponseTopic<'_> {
    DescribeTopicPartitionsResponseTopic {
        error_code: match check_topic_name(name) {
            Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        },
        name: Some(name),
        is_internal: is_internal(name),
        ..Default::default()
    }
}

/// Builds a topic's entry in the response, with the partitions of `slice`.
fn topic/*>topic_result*/<'a>(topic: &'a Topic, slice: &Page) -> DescribeTopicPartitionsResponseTopic<'a> {
    let rows = topic.partitions().iter().skip(slice.first).zip(&slice.routes);
    // Unlike Metadata, this API has no error for a partition that is offline.
    let rows = rows.map(
        |(partition, route)| DescribeTopicPartitionsResponsePartition {
            error_code: ErrorCode::NONE,
            partition_index: partition.index.0,
            leader_id: replicas::leader_id(route),
            leader_epoch: route.leadership.epoch.0,
            isr_nodes: replicas::in_sync(partition, route).into(),
            replica_nodes: replicas::all(partition).into(),
            offline_replicas: replicas::offline(route).into(),
            eligible_leader_replicas: Some(Array::EMPTY),
            last_known_elr: Some(Array::EMPTY),
        },
    );
    DescribeTopicPartitionsResponseTopic {
        name: Some(&topic.name),
        topic_id: topic.id,
        is_internal: is_internal(&topic.name),
        partitions: rows.collect(),
        ..Default::default()
    }
}
