//! ShareGroupHeartbeat and ShareGroupDescribe (KIP-932).

use corelog_coordinator::Error;
use corelog_coordinator::groups::{
    DescribedShare, DescribedShareMember, Reply as GroupReply, Request, ShareHeartbeat,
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

/// Handles ShareGroupHeartbeat: returns the member's epoch, and its assignment if the coordinator
/// has sent one.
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
    let heartbeat = ShareHeartbeat {
        group: request.group_id.to_owned(),
        client: client(&call.rights()),
        member: request.member_id.to_owned(),
        epoch: request.member_epoch,
        rack: request.rack_id.map(str::to_owned),
        topics: topics.map(|topics| topics.iter().map(str::to_owned).collect()),
    };
    // The coordinator's error carries no reason, so determine the reason before the heartbeat is
    // moved.
    let validation_error = heartbeat.flaw();
    let group_request = Request::ShareHeartbeat(Box::new(heartbeat));
    let reply = match consult(&call.context.broker, group, group_request).await {
        Ok(GroupReply::Beat(reply)) => reply,
        Ok(_) => unreachable!("unexpected reply to a share heartbeat"),
        Err(error) => {
            let message = validation_error.filter(|_| error == Error::InvalidRequest);
            let message = message.map_or_else(|| error.to_string(), str::to_owned);
            return Ok(call.reply(&ShareGroupHeartbeatResponse {
                error_code: coordinator_code(error),
                error_message: Some(&message),
                ..Default::default()
            }));
        }
    };
    let assignment = reply.assignment.as_ref().map(|topics| {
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
    let interval = settings(call, request.group_id).heartbeat;
    Ok(call.reply(&ShareGroupHeartbeatResponse {
        member_id: Some(&reply.member),
        member_epoch: reply.epoch,
        heartbeat_interval_ms: millis(interval),
        assignment,
        ..Default::default()
    }))
}

/// Handles ShareGroupDescribe. A group fails if its members have a topic that the client may not
/// describe.
pub(in super::super) async fn describe(call: &Call) -> Result<Reply, Malformed> {
    let request = ShareGroupDescribeRequest::decode(call.version, call.body())?;
    let mut results = Vec::new();
    for group in request.group_ids.iter() {
        let described = described(call, group).await.and_then(|described| {
            call.rights()
                .topics(described.members.iter().flat_map(topics))?;
            Ok(described)
        });
        results.push((group, described));
    }
    let with_operations = request.include_authorized_operations;
    let groups = results.iter().map(|(group_id, result)| DescribedShareGroup {
        group_id,
        authorized_operations: operations::of_described(call, with_operations, group_id, result),
        ..row(result)
    });
    Ok(call.reply(&ShareGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }))
}

/// Checks a share group's ACLs, and gets its description from its coordinator.
pub async fn described/*>describe_share_group*/(call: &Call, group: &str) -> Result<DescribedShare, ErrorCode> {
    match ask(call, group, Request::DescribeShare(group.to_owned())).await? {
        GroupReply::DescribedShare(described) => Ok(described),
        _ => unreachable!("expected the description of a share group"),
    }
}

/// Returns the names of a member's subscribed and assigned topics. A deleted topic has no name, and
/// is skipped.
fn topics/*>member_topic_names*/(member: &DescribedShareMember) -> impl Iterator<Item = &str> {
    let assigned = member.assigned.iter().map(|(_, name, _)| name);
    let names = member.topics.iter().chain(assigned).map(String::as_str);
    names.filter(|name| !name.is_empty())
}

/// Builds one group of the ShareGroupDescribe response from its description or its error.
fn row/*>build_group*/(result: &Result<DescribedShare, ErrorCode>) -> DescribedShareGroup<'_> {
    match result {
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

/// Builds one member of the ShareGroupDescribe response.
fn member/*>build_member*/(member: &DescribedShareMember) -> ShareGroupDescribeMember<'_> {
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
