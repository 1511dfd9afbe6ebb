//! GroupHeartbeat: the heartbeat of a consumer group's member (KIP-848). The coordinator may hold
//! the response until it has an update.
//!
//! Heartbeats are handled out of band, so no offset commit waits behind one. A held heartbeat keeps
//! neither its frame nor any shared memory.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::TopicId;
use corelog_cluster::ResourceType;
use corelog_coordinator::groups::{Beat, ConsumerHeartbeat};
use corelog_rt::{Credit, Credits};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{
    ArchivedGroupHeartbeatRequest, Assigned, GroupHeartbeatRequest, GroupHeartbeatResponse,
};
use futures_lite::future::or;

use super::super::call::{Call, Malformed, response, rights};
use super::names::{member, name};
use crate::connection::{Aside, Pushes, Reply};
use crate::operation::groups::{admit, client, heartbeat, viewer};
use crate::operation::{Fault, Rights};

/// The most unanswered heartbeats per connection. A member has two while one replaces the other.
const HEARTBEATS_MAX: u64 = 16;
/// The memory to reserve for a decoded request, as a multiple of its frame's size.
const WORK_TIMES/*>DECODED_SIZE_FACTOR*/: u64 = 6;

/// Limits the unanswered heartbeats of one connection, and keeps them in order.
pub(in super::super) struct Heartbeats/*>HeartbeatQueue*/ {
    /// One permit per unanswered heartbeat.
    places/*>slots*/: Credits,
    /// Lets one heartbeat at a time travel to a coordinator, so that they arrive in order.
    turn/*>send_lock*/: Credits,
}

impl Heartbeats {
    pub(in super::super) fn new() -> Self {
        Self {
            places: Credits::new(HEARTBEATS_MAX),
            turn: Credits::new(1),
        }
    }

    /// Starts to handle a heartbeat, or refuses it if the connection has too many unanswered ones.
    pub(in super::super) fn begin/*>start*/(&self, call: Call, sender: Pushes) -> Aside {
        let Some(slot) = self.places.try_take(1) else {
            let reason = format!("a connection may have {HEARTBEATS_MAX} unanswered heartbeats");
            let error = Fault::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, reason);
            return Aside::Reply(call.reply(&failed(error)));
        };
        let send_lock = self.turn.clone();
        Aside::Later(Box::pin(async move {
            let reply = answer(call, send_lock.take(1).await, &sender).await;
            drop(slot);
            reply
        }))
    }
}

/// Decodes a heartbeat, sends it to the coordinator, and encodes the response. `send_permit` keeps
/// later heartbeats from overtaking this one.
async fn answer/*>handle_heartbeat*/(call: Call, send_permit: Credit, sender: &Pushes) -> Reply {
    let work_credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let request = match read(&call) {
        Ok(Ok(request)) => request,
        Ok(Err(error)) => return call.reply(&failed(error)),
        Err(malformed) => return call.refuse(&malformed),
    };
    let context = Rc::clone(&call.context);
    let session = call.session.clone();
    let header = call.header;
    let (responder, _, frame_credit) = call.take_payload();
    let authorizer = rights(&context, &session, &header);
    let group = request.group.clone();
    let result = ask(&authorizer, &group, request, vec![send_permit, work_credit, frame_credit]).await;
    // The response has no memory reservation, so build it only when the connection has capacity.
    sender.room().await;
        let message = result.map_or_else(failed, |assignment| tell(&authorizer, &group, assignment));
    let Ok(encoded) = response(header.correlation, 0, &message, Vec::new()) else {
        let reason = "the assignment exceeds 1 MiB: subscribe to fewer topics, or add members";
        return responder.reply(&failed(Fault::new(ErrorCode::MESSAGE_TOO_LARGE, reason)));
    };
    context.count_outcome(&message);
    Reply::Send(encoded)
}

/// Authorizes a heartbeat, sends it to the group's coordinator, and returns the coordinator's
/// reply. A member that loses its group's ACL meanwhile gets an error instead of an assignment.
async fn ask/*>send_to_coordinator*/(
    authorizer: &Rights<'_>,
    group: &str,
    request: ConsumerHeartbeat,
    credits: Vec<Credit>,
) -> Result<Beat, Fault> {
    let topic_names = request.topics.iter().flatten().map(String::as_str);
    let admitted = admit(authorizer, group, topic_names)?;
    let revoked = revoked(authorizer, group);
    let assignment = or(heartbeat(authorizer.broker, admitted, request, credits), revoked).await?;
    check_again(authorizer, group).map(|()| assignment)
}

/// Waits until the ACLs no longer allow the group, and returns that error. Never returns `Ok`.
async fn revoked/*>wait_for_revocation*/(authorizer: &Rights<'_>, group: &str) -> Result<Beat, Fault> {
    loop {
        authorizer.changed(authorizer.revision()).await;
        check_again(authorizer, group)?;
    }
}

/// Checks the group's ACL again. A refusal is audited even if the same request was allowed before.
fn check_again/*>reauthorize*/(authorizer: &Rights<'_>, group: &str) -> Result<(), Fault> {
    authorizer.session.grants(|grants| grants.begin_request());
    Ok(authorizer.group(group)?)
}

/// Validates and decodes a heartbeat's frame. The outer error closes the connection, and the inner
/// one is sent to the client.
fn read/*>read_request*/(call: &Call) -> Result<Result<ConsumerHeartbeat, Fault>, Malformed> {
    let view = call.view()?;
    Ok(said(call, view.read::<GroupHeartbeatRequest>()?))
}

/// Converts a heartbeat request to the coordinator's form, and validates its names.
fn said/*>decode_request*/(call: &Call, request: &ArchivedGroupHeartbeatRequest) -> Result<ConsumerHeartbeat, Fault> {
    let (group, membership) = member(&request.member)?;
    if membership.member.is_empty() {
        let reason = "the member's id is missing: the client must generate one";
        return Err(Fault::new(ErrorCode::INVALID_REQUEST, reason));
    }
    let topics = request
        .topics
        .iter()
        .map(|topic| name(topic).map(str::to_owned));
    let owned = request.owned.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| index.to_native());
        (TopicId(topic.topic), partitions.collect())
    });
    let rebalance_ms = request.rebalance_timeout_ms.to_native();
    Ok(ConsumerHeartbeat {
        group: group.to_owned(),
        client: client(&call.rights()),
        member: membership.member,
        epoch: membership.generation,
        instance: membership.instance,
        rack: None,
        rebalance_ms: Some(i32::try_from(rebalance_ms).unwrap_or(i32::MAX)),
        topics: Some(topics.collect::<Result<Vec<_>, _>>()?),
        // The coordinator checks the pattern's length and the assignor's name itself.
        pattern: Some(request.pattern.to_string()),
        assignor: request.assignor.as_ref().map(ToString::to_string),
        owned: Some(owned.collect()),
        viewer: viewer(&call.rights()),
        hold_max: if request.hold {
            // A connection that is silent for longer may be closed as idle.
            call.context.silence_max
        } else {
            Duration::ZERO
        },
    })
}

/// Builds the response from the coordinator's reply. Topics that the client may not describe get an
/// empty name.
fn tell/*>build_response*/(authorizer: &Rights<'_>, group: &str, reply: Beat) -> GroupHeartbeatResponse {
    let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    authorizer.broker.image(|image| {
        let settings = image.group_settings(group);
        // The assignment is missing only for a member that leaves.
        let assigned = reply.assignment.into_iter().flatten();
        let assigned = assigned.map(|(id, partitions)| {
            let name = image.topic(id).map(|topic| topic.name.clone());
            let name = name.filter(|name| authorizer.sees(image, ResourceType::Topic, name));
            Assigned {
                topic: id.0,
                name: name.unwrap_or_default(),
                partitions,
            }
        });
        GroupHeartbeatResponse {
            error: 0,
            message: String::new(),
            epoch: reply.epoch,
            interval_ms: millis(settings.consumer_heartbeat),
            session_timeout_ms: millis(settings.consumer_session),
            assigned: assigned.collect(),
        }
    })
}

/// Builds a heartbeat response that carries only an error.
fn failed/*>error_response*/(error: Fault) -> GroupHeartbeatResponse {
    GroupHeartbeatResponse {
        error: error.code.0,
        message: error.message.unwrap_or_default(),
        epoch: -1,
        interval_ms: 0,
        session_timeout_ms: 0,
        assigned: Vec::new(),
    }
}
