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

/// Kafka's `max.request.partition.size.limit`.
const PARTITIONS_MAX: usize = 2000;

/// One topic's share of a page.
struct Page {
    name: String,
    is_forbidden: bool,
    /// Partitions from `first` on, and where their routes stand.
    first: usize,
    routes: Vec<Route>,
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeTopicPartitionsRequest::decode(call.version, call.body())?;
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let limit = limit.clamp(1, PARTITIONS_MAX);
    let cursor = request.cursor.as_ref().map(|cursor| {
        let index = usize::try_from(cursor.partition_index).unwrap_or(0);
        (cursor.topic_name, index)
    });
    let asked: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name).collect();
    let names = names(call, &asked, cursor.map_or("", |(name, _)| name));
    let (pages, next) = pages(call, &names, cursor, limit);
    Ok(call.context.broker.image(|image| {
        let topics = pages
            .iter()
            .map(|page| match image.topic_named(&page.name) {
                _ if page.is_forbidden => DescribeTopicPartitionsResponseTopic {
                    error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                    name: Some(&page.name),
                    ..Default::default()
                },
                Some(found) => DescribeTopicPartitionsResponseTopic {
                    topic_authorized_operations: operations::of_topic(
                        call,
                        image,
                        Some(&page.name),
                    ),
                    ..topic(found, page)
                },
                None => missing(&page.name),
            });
        call.reply(&DescribeTopicPartitionsResponse {
            topics: topics.collect(),
            next_cursor: next.map(|(name, index)| Cursor {
                topic_name: name,
                partition_index: i32::try_from(index).unwrap_or(i32::MAX),
            }),
            ..Default::default()
        })
    }))
}

/// In order, from the cursor's topic on; every topic that the client may see if none is named.
fn names(call: &Call, asked: &BTreeSet<&str>, from: &str) -> Vec<String> {
    if !asked.is_empty() {
        return asked.range(from..).map(|name| (*name).to_owned()).collect();
    }
    call.context.broker.image(|image| {
        let names = image.topics().map(|topic| topic.name.as_str());
        let names = names.filter(|name| *name >= from);
        let names = names.filter(|name| call.rights().sees(image, ResourceType::Topic, name));
        // A page holds at most this many topics, and one more says where the next begins.
        let names = names.take(PARTITIONS_MAX + 1);
        names.map(str::to_owned).collect()
    })
}

/// As much of these topics as fits one page, and where the next begins.
fn pages<'n>(
    call: &Call,
    names: &'n [String],
    cursor: Option<(&str, usize)>,
    limit: usize,
) -> (Vec<Page>, Option<(&'n str, usize)>) {
    let mut pages = Vec::new();
    let mut left = limit;
    for name in names {
        let first = cursor
            .filter(|(at, _)| at == name)
            .map_or(0, |(_, index)| index);
        if left == 0 {
            return (pages, Some((name, first)));
        }
        let topic = call.context.broker.image(|image| {
            let topic = image.topic_named(name)?;
            Some((topic.id, topic.partitions().len()))
        });
        let is_forbidden = call.rights().topic(name).is_err();
        let Some((topic, count)) = topic.filter(|_| !is_forbidden) else {
            pages.push(Page {
                is_forbidden,
                name: name.clone(),
                first: 0,
                routes: Vec::new(),
            });
            continue;
        };
        let end = count.min(first + left);
        let route = |index: usize| {
            let partition = PartitionIndex(i32::try_from(index).unwrap_or(i32::MAX));
            call.context.broker.route(PartitionKey { topic, partition })
        };
        let routes: Vec<Route> = (first..end).map(route).collect();
        left -= routes.len();
        pages.push(Page {
            name: name.clone(),
            is_forbidden,
            first,
            routes,
        });
        if end < count {
            return (pages, Some((name, end)));
        }
    }
    (pages, None)
}

fn missing(name: &str) -> DescribeTopicPartitionsResponseTopic<'_> {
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

fn topic<'a>(topic: &'a Topic, page: &Page) -> DescribeTopicPartitionsResponseTopic<'a> {
    let rows = topic.partitions().iter().skip(page.first).zip(&page.routes);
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
