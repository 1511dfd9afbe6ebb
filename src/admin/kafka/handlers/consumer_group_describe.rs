//! ConsumerGroupDescribe (KIP-848).

use corelog_coordinator::groups::{
    DescribedConsumer, DescribedConsumerMember, Reply as Answer, Request, TopicPartitions,
};
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::ask;
use corelog_front::kafka::handlers::operations;
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{
    ConsumerGroupDescribeAssignment, ConsumerGroupDescribeMember, ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse, ConsumerGroupDescribeTopicPartitions, DescribedConsumerGroup,
    ErrorCode,
};

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ConsumerGroupDescribeRequest::decode(call.version, call.body())?;
    let mut found = Vec::new();
    for group in request.group_ids.iter() {
        let answer = ask(call, group, Request::DescribeConsumer(group.to_owned())).await;
        let described = answer.and_then(|answer| {
            let Answer::DescribedConsumer(described) = answer else {
                unreachable!("a group is described")
            };
            call.rights()
                .topics(described.members.iter().flat_map(topics))?;
            Ok(described)
        });
        found.push((group, described));
    }
    let asked = request.include_authorized_operations;
    let groups = found
        .iter()
        .map(|(group_id, found)| DescribedConsumerGroup {
            group_id,
            authorized_operations: operations::of_described(call, asked, group_id, found),
            ..row(found)
        });
    Ok(call.reply(&ConsumerGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }))
}

/// All that the description of a member names. A topic that is gone has no name.
fn topics(member: &DescribedConsumerMember) -> impl Iterator<Item = &str> {
    let assigned = member.assigned.iter().chain(&member.target);
    let names = member
        .topics
        .iter()
        .chain(assigned.map(|(_, name, _)| name));
    names.map(String::as_str).filter(|name| !name.is_empty())
}

fn row(found: &Result<DescribedConsumer, ErrorCode>) -> DescribedConsumerGroup<'_> {
    match found {
        Ok(described) => DescribedConsumerGroup {
            group_state: described.state,
            group_epoch: described.epoch,
            assignment_epoch: described.assignment_epoch,
            assignor_name: described.assignor,
            members: described.members.iter().map(member).collect(),
            ..Default::default()
        },
        Err(ErrorCode::GROUP_ID_NOT_FOUND) => DescribedConsumerGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND,
            error_message: Some("there is no such group of the consumer protocol"),
            group_state: "Dead",
            ..Default::default()
        },
        Err(code) => DescribedConsumerGroup {
            error_code: *code,
            ..Default::default()
        },
    }
}

fn member(member: &DescribedConsumerMember) -> ConsumerGroupDescribeMember<'_> {
    ConsumerGroupDescribeMember {
        member_id: &member.id,
        instance_id: member.instance.as_deref(),
        rack_id: member.rack.as_deref(),
        member_epoch: member.epoch,
        client_id: &member.client.id,
        client_host: &member.client.host,
        subscribed_topic_names: member.topics.iter().map(String::as_str).collect(),
        subscribed_topic_regex: member.pattern.as_deref(),
        assignment: assignment(&member.assigned),
        target_assignment: assignment(&member.target),
        member_type: if member.classic { 0 } else { 1 },
    }
}

fn assignment(topics: &[TopicPartitions]) -> ConsumerGroupDescribeAssignment<'_> {
    let topics = topics.iter();
    ConsumerGroupDescribeAssignment {
        topic_partitions: topics
            .map(
                |(topic_id, name, partitions)| ConsumerGroupDescribeTopicPartitions {
                    topic_id: *topic_id,
                    topic_name: name,
                    partitions: partitions.into(),
                },
            )
            .collect(),
    }
}
