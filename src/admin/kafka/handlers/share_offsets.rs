//! Where share groups stand in partitions: shown, moved and forgotten.

use std::collections::BTreeMap;

use corelog_base::{Offset, TopicId};
use corelog_cluster::ResourceType;
use corelog_coordinator::groups::Request as GroupRequest;
use corelog_coordinator::shares::{Reply as Answer, Request};
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::ask as ask_group;
use corelog_front::kafka::handlers::share_group::described;
use corelog_front::kafka::handlers::shares::{ask, check, end, key, patience};
use corelog_front::kafka::share_sessions::Place;
use corelog_front::kafka::{Call, Malformed};
use corelog_front::operation::offsets::confirm_names;
use corelog_wire::kafka::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic, ErrorCode,
};

/// A group's place in a partition, and how far behind that is.
type Told = Result<(Offset, i64), ErrorCode>;

struct Topic {
    name: String,
    id: TopicId,
    partitions: Vec<(i32, Told)>,
}

/// Zero if there is no such topic.
fn id_of(call: &Call, name: &str) -> Result<TopicId, ErrorCode> {
    call.rights().topic(name)?;
    let broker = &call.context.broker;
    let found = broker.image(|image| image.topic_named(name).map(|topic| topic.id));
    Ok(found.unwrap_or(TopicId::ZERO))
}

/// A place of a topic by name: an id that nobody knows is a name that nobody knows.
fn check_named(call: &Call, place: Place) -> Result<(), ErrorCode> {
    check(call, place).map_err(|_| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeShareGroupOffsetsRequest::decode(call.version, call.body())?;
    let mut groups = Vec::new();
    for group in request.groups.iter() {
        groups.push((group.group_id, describe_one(call, &group).await));
    }
    let rows = groups.iter().map(|(group_id, told)| match told {
        Ok(topics) => DescribeShareGroupOffsetsResponseGroup {
            group_id,
            topics: topics.iter().map(row).collect(),
            ..Default::default()
        },
        Err(code) => DescribeShareGroupOffsetsResponseGroup {
            group_id,
            error_code: *code,
            error_message: code.name(),
            ..Default::default()
        },
    });
    Ok(call.reply(&DescribeShareGroupOffsetsResponse {
        groups: rows.collect(),
        ..Default::default()
    }))
}

async fn describe_one(
    call: &Call,
    asked: &DescribeShareGroupOffsetsRequestGroup<'_>,
) -> Result<Vec<Topic>, ErrorCode> {
    let group = described(call, asked.group_id).await?;
    let wanted: Vec<(String, Result<TopicId, ErrorCode>, Vec<i32>)> = match &asked.topics {
        None => call.context.broker.image(|image| {
            let begun = group.begun.into_iter();
            begun
                .filter(|(_, name, _)| call.rights().sees(image, ResourceType::Topic, name))
                .map(|(id, name, partitions)| (name, Ok(id), partitions))
                .collect()
        }),
        Some(topics) => topics
            .iter()
            .map(|topic| {
                let partitions = topic.partitions.iter().collect();
                (
                    topic.topic_name.to_owned(),
                    id_of(call, topic.topic_name),
                    partitions,
                )
            })
            .collect(),
    };
    let mut topics = Vec::new();
    for (name, id, indexes) in wanted {
        let mut partitions = Vec::new();
        for index in indexes {
            let told = match id {
                Ok(id) => tell(call, asked.group_id, (id, index)).await,
                Err(code) => Err(code),
            };
            partitions.push((index, told));
        }
        topics.push(Topic {
            name,
            id: id.unwrap_or(TopicId::ZERO),
            partitions,
        });
    }
    Ok(topics)
}

async fn tell(call: &Call, group: &str, place: Place) -> Told {
    check_named(call, place)?;
    let key = key(group, place);
    let until = Some(patience(&call.context));
    match ask(&call.context, &key, Request::Read(key.clone()), until).await? {
        Answer::Position(position) => {
            let end = end(call, place).await?;
            let lag = end.0 - position.start.0 - position.done;
            Ok((position.start, lag.max(0)))
        }
        _ => Ok((Offset(-1), -1)),
    }
}

fn row(topic: &Topic) -> DescribeShareGroupOffsetsResponseTopic<'_> {
    let partitions = topic.partitions.iter().map(|(index, told)| match told {
        Ok((start, lag)) => DescribeShareGroupOffsetsResponsePartition {
            partition_index: *index,
            start_offset: start.0,
            lag: *lag,
            ..Default::default()
        },
        Err(code) => DescribeShareGroupOffsetsResponsePartition {
            partition_index: *index,
            start_offset: -1,
            error_code: *code,
            error_message: code.name(),
            ..Default::default()
        },
    });
    DescribeShareGroupOffsetsResponseTopic {
        topic_name: &topic.name,
        topic_id: topic.id,
        partitions: partitions.collect(),
    }
}

/// Says that a share group without members has places in these partitions. Makes the group if there is
/// none.
async fn begin(call: &Call, request: &AlterShareGroupOffsetsRequest<'_>) -> Result<(), ErrorCode> {
    call.rights().group(request.group_id)?;
    confirm_names(&call.context.broker).await?;
    let mut places = Vec::new();
    for topic in request.topics.iter() {
        let Ok(id) = id_of(call, topic.topic_name) else {
            continue;
        };
        let partitions = topic.partitions.iter().map(|p| (id, p.partition_index));
        places.extend(partitions.filter(|place| check(call, *place).is_ok()));
    }
    let asked = GroupRequest::BeginShared {
        group: request.group_id.to_owned(),
        places,
    };
    ask_group(call, request.group_id, asked).await.map(drop)
}

pub(in super::super) async fn alter(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterShareGroupOffsetsRequest::decode(call.version, call.body())?;
    if let Err(error_code) = begin(call, &request).await {
        return Ok(call.reply(&AlterShareGroupOffsetsResponse {
            error_code,
            error_message: error_code.name(),
            ..Default::default()
        }));
    }
    let mut topics = Vec::new();
    for topic in request.topics.iter() {
        let id = id_of(call, topic.topic_name);
        let mut partitions = Vec::new();
        for partition in topic.partitions.iter() {
            let index = partition.partition_index;
            let start = Offset(partition.start_offset.max(0));
            let set = match id {
                Ok(id) => set(call, request.group_id, (id, index), start).await,
                Err(code) => Err(code),
            };
            let code = set.err().unwrap_or_default();
            partitions.push(AlterShareGroupOffsetsResponsePartition {
                partition_index: partition.partition_index,
                error_code: code,
                error_message: code.name().filter(|_| !code.is_none()),
            });
        }
        topics.push(AlterShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name,
            topic_id: id.unwrap_or(TopicId::ZERO),
            partitions: partitions.into(),
        });
    }
    Ok(call.reply(&AlterShareGroupOffsetsResponse {
        responses: topics.into(),
        ..Default::default()
    }))
}

async fn set(call: &Call, group: &str, place: Place, start: Offset) -> Result<(), ErrorCode> {
    check_named(call, place)?;
    let key = key(group, place);
    let asked = Request::Set {
        key: key.clone(),
        start,
    };
    let until = Some(patience(&call.context));
    ask(&call.context, &key, asked, until).await.map(drop)
}

pub(in super::super) async fn delete(call: &Call) -> Result<Reply, Malformed> {
    let request = DeleteShareGroupOffsetsRequest::decode(call.version, call.body())?;
    let refused = |error_code: ErrorCode| DeleteShareGroupOffsetsResponse {
        error_code,
        error_message: error_code.name(),
        ..Default::default()
    };
    let group = match described(call, request.group_id).await {
        Ok(group) if group.members.is_empty() => group,
        Ok(_) => return Ok(call.reply(&refused(ErrorCode::NON_EMPTY_GROUP))),
        Err(code) => return Ok(call.reply(&refused(code))),
    };
    let begun: BTreeMap<String, (TopicId, Vec<i32>)> = group
        .begun
        .into_iter()
        .map(|(id, name, partitions)| (name, (id, partitions)))
        .collect();
    let mut rows = Vec::new();
    for topic in request.topics.iter() {
        let name = topic.topic_name;
        let allowed = call.rights().topic(name).map_err(ErrorCode::from);
        let found =
            allowed.and_then(|()| begun.get(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        let done = match found {
            Ok((id, partitions)) => forget(call, request.group_id, *id, partitions).await,
            Err(code) => Err(code),
        };
        let code = done.err().unwrap_or_default();
        rows.push(DeleteShareGroupOffsetsResponseTopic {
            topic_name: name,
            topic_id: found.map_or(TopicId::ZERO, |(id, _)| *id),
            error_code: code,
            error_message: code.name().filter(|_| !code.is_none()),
        });
    }
    Ok(call.reply(&DeleteShareGroupOffsetsResponse {
        responses: rows.into(),
        ..Default::default()
    }))
}

/// The places first: what the group does not name any more would not be found again.
pub(super) async fn forget(
    call: &Call,
    group: &str,
    topic: TopicId,
    partitions: &[i32],
) -> Result<(), ErrorCode> {
    for partition in partitions {
        let key = key(group, (topic, *partition));
        let until = Some(patience(&call.context));
        ask(&call.context, &key, Request::Delete(key.clone()), until).await?;
    }
    let asked = GroupRequest::ForgetShared {
        group: group.to_owned(),
        topic,
    };
    ask_group(call, group, asked).await.map(drop)
}
