//! ShareGroupHeartbeat and ShareGroupDescribe (KIP-932).

use corelog_coordinator::Error;
use corelog_coordinator::groups::{
    DescribedShare, DescribedShareMember, Reply as Answer, Request, ShareHeartbeat,
};
use corelog_wire::kafka::{
    DescribedShareGroup, ErrorCode, ShareGroupDescribeAssignment, ShareGroupDescribeMember,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupDescribeTopicPartitions,
    ShareGroupHeartbeatAssignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    ShareGroupHeartbeatTopicPartitions,
};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use super::groups::ask;
use super::operations;
use super::shares::{millis, settings};
use crate::connection::Reply;
use crate::operation::groups::{admit, client, consult};

pub(in super::super) async fn heartbeat(call: &Call) -> Result<Reply, Malformed> {
    let request = ShareGroupHeartbeatRequest::decode(call.version, call.body())?;
    let topics = request.subscribed_topic_names.as_ref();
    let group = match admit(
        &call.rights(),
        request.group_id,
        topics.into_iter().flatten(),
    ) {
        Ok(group) => group,
        Err(denied) => {
            return Ok(call.reply(&ShareGroupHeartbeatResponse {
                error_code: denied.code(),
                error_message: Some(&denied.to_string()),
                ..Default::default()
            }));
        }
    };
    let beat = ShareHeartbeat {
        group: request.group_id.to_owned(),
        client: client(&call.rights()),
        member: request.member_id.to_owned(),
        epoch: request.member_epoch,
        rack: request.rack_id.map(str::to_owned),
        topics: topics.map(|topics| topics.iter().map(str::to_owned).collect()),
    };
    let flaw = beat.flaw();
    let asked = Request::ShareHeartbeat(Box::new(beat));
    let told = match consult(&call.context.broker, group, asked).await {
        Ok(Answer::Beat(told)) => told,
        Ok(_) => unreachable!("a heartbeat is answered by an epoch"),
        Err(error) => {
            let why = flaw.filter(|_| error == Error::InvalidRequest);
            let why = why.map_or_else(|| error.to_string(), str::to_owned);
            return Ok(call.reply(&ShareGroupHeartbeatResponse {
                error_code: coordinator_code(error),
                error_message: Some(&why),
                ..Default::default()
            }));
        }
    };
    let assignment = told.assignment.as_ref().map(|topics| {
        let topics = topics.iter();
        ShareGroupHeartbeatAssignment {
            topic_partitions: topics
                .map(
                    |(topic_id, partitions)| ShareGroupHeartbeatTopicPartitions {
                        topic_id: *topic_id,
                        partitions: partitions.into(),
                    },
                )
                .collect(),
        }
    });
    let heartbeat = settings(call, request.group_id).heartbeat;
    Ok(call.reply(&ShareGroupHeartbeatResponse {
        member_id: Some(&told.member),
        member_epoch: told.epoch,
        heartbeat_interval_ms: millis(heartbeat),
        assignment,
        ..Default::default()
    }))
}

pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = ShareGroupDescribeRequest::decode(call.version, call.body())?;
    let mut found = Vec::new();
    for group in request.group_ids.iter() {
        let described = described(call, group).await.and_then(|described| {
            call.rights()
                .topics(described.members.iter().flat_map(topics))?;
            Ok(described)
        });
        found.push((group, described));
    }
    let asked = request.include_authorized_operations;
    let groups = found.iter().map(|(group_id, found)| DescribedShareGroup {
        group_id,
        authorized_operations: operations::of_described(call, asked, group_id, found),
        ..row(found)
    });
    Ok(call.reply(&ShareGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }))
}

pub async fn described(call: &Call, group: &str) -> Result<DescribedShare, ErrorCode> {
    match ask(call, group, Request::DescribeShare(group.to_owned())).await? {
        Answer::DescribedShare(described) => Ok(described),
        _ => unreachable!("a group is described"),
    }
}

/// All that the description of a member names. A topic that is gone has no name.
fn topics(member: &DescribedShareMember) -> impl Iterator<Item = &str> {
    let assigned = member.assigned.iter().map(|(_, name, _)| name);
    let names = member.topics.iter().chain(assigned).map(String::as_str);
    names.filter(|name| !name.is_empty())
}

fn row(found: &Result<DescribedShare, ErrorCode>) -> DescribedShareGroup<'_> {
    match found {
        Ok(described) => DescribedShareGroup {
            group_state: described.state,
            group_epoch: described.epoch,
            assignment_epoch: described.epoch,
            assignor_name: "simple",
            members: described.members.iter().map(member).collect(),
            ..Default::default()
        },
        Err(code) => DescribedShareGroup {
            error_code: *code,
            error_message: code.name(),
            group_state: match *code {
                ErrorCode::GROUP_ID_NOT_FOUND => "Dead",
                _ => "",
            },
            ..Default::default()
        },
    }
}

fn member(member: &DescribedShareMember) -> ShareGroupDescribeMember<'_> {
    let topics = member.assigned.iter();
    ShareGroupDescribeMember {
        member_id: &member.id,
        rack_id: member.rack.as_deref(),
        member_epoch: member.epoch,
        client_id: &member.client.id,
        client_host: &member.client.host,
        subscribed_topic_names: member.topics.iter().map(String::as_str).collect(),
        assignment: ShareGroupDescribeAssignment {
            topic_partitions: topics
                .map(
                    |(topic_id, name, partitions)| ShareGroupDescribeTopicPartitions {
                        topic_id: *topic_id,
                        topic_name: name,
                        partitions: partitions.into(),
                    },
                )
                .collect(),
        },
    }
}
