//! ConsumerGroupHeartbeat (KIP-848).

use corelog_cluster::Image;
use corelog_coordinator::Error;
use corelog_coordinator::groups::{ConsumerHeartbeat, Reply as Answer, Request, Viewer};
use corelog_wire::kafka::{
    ConsumerGroupHeartbeatAssignment, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, ConsumerGroupHeartbeatTopicPartitions,
};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use super::groups::{admit, client, consult};
use crate::connection::Reply;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ConsumerGroupHeartbeatRequest::decode(call.version, call.body())?;
    let named = request.subscribed_topic_names.iter().flatten();
    let group = match admit(call, request.group_id, named) {
        Ok(group) => group,
        Err(denied) => {
            return Ok(call.reply(&ConsumerGroupHeartbeatResponse {
                error_code: denied.code(),
                error_message: Some(&denied.to_string()),
                ..Default::default()
            }));
        }
    };
    let failed = |error: Error, why: &str| {
        call.reply(&ConsumerGroupHeartbeatResponse {
            error_code: coordinator_code(error),
            error_message: Some(why),
            ..Default::default()
        })
    };
    // From version 1 on, a member makes its own id.
    if call.version >= 1 && request.member_id.is_empty() {
        let why = "the member's id is missing: from version 1 on, a member makes its own";
        return Ok(failed(Error::InvalidRequest, why));
    }
    let beat = said(call, &request);
    let flaw = beat.flaw();
    let asked = Request::ConsumerHeartbeat(Box::new(beat));
    let told = match consult(call, group, asked).await {
        Ok(Answer::Beat(told)) => told,
        Ok(_) => unreachable!("a heartbeat is answered by an epoch"),
        Err(error) => {
            let why = flaw.filter(|_| error == Error::InvalidRequest);
            let why = why.map_or_else(|| error.to_string(), str::to_owned);
            return Ok(failed(error, &why));
        }
    };
    let image = |image: &Image| image.group_settings(request.group_id);
    let settings = call.context.broker.image(image);
    let assignment = told.assignment.as_ref().map(|topics| {
        let topics = topics.iter();
        ConsumerGroupHeartbeatAssignment {
            topic_partitions: topics
                .map(
                    |(topic_id, partitions)| ConsumerGroupHeartbeatTopicPartitions {
                        topic_id: *topic_id,
                        partitions: partitions.into(),
                    },
                )
                .collect(),
        }
    });
    Ok(call.reply(&ConsumerGroupHeartbeatResponse {
        member_id: Some(&told.member),
        member_epoch: told.epoch,
        heartbeat_interval_ms: i32::try_from(settings.consumer_heartbeat.as_millis())
            .unwrap_or(i32::MAX),
        assignment,
        ..Default::default()
    }))
}

fn said(call: &Call, request: &ConsumerGroupHeartbeatRequest<'_>) -> ConsumerHeartbeat {
    let owned = request.topic_partitions.as_ref().map(|topics| {
        let topics = topics.iter();
        topics
            .map(|topic| (topic.topic_id, topic.partitions.iter().collect()))
            .collect()
    });
    let topics = request.subscribed_topic_names.as_ref();
    ConsumerHeartbeat {
        group: request.group_id.to_owned(),
        client: client(call),
        member: request.member_id.to_owned(),
        epoch: request.member_epoch,
        instance: request.instance_id.map(str::to_owned),
        rack: request.rack_id.map(str::to_owned),
        rebalance_ms: (request.rebalance_timeout_ms >= 0).then_some(request.rebalance_timeout_ms),
        topics: topics.map(|topics| topics.iter().map(str::to_owned).collect()),
        pattern: request.subscribed_topic_regex.map(str::to_owned),
        assignor: request.server_assignor.map(str::to_owned),
        owned,
        viewer: viewer(call),
    }
}

/// None if ACLs are not enforced.
fn viewer(call: &Call) -> Option<Viewer> {
    let revision = call.rights().revision()?;
    let viewer = call.session.viewer();
    Some(Viewer {
        is_super_user: call.context.access.privilege(&viewer).is_some(),
        principal: viewer.principal,
        address: viewer.address.ip(),
        revision,
    })
}
