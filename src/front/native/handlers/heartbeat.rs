//! GroupHeartbeat: a member of KIP-848, whose answer the coordinator may hold until it has news.
//!
//! A heartbeat has no place in the order of responses, so no commit waits behind it. While it is held, it keeps neither
//! its frame nor any shared memory.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::TopicId;
use corelog_cluster::ResourceType;
use corelog_coordinator::groups::{Beat, ConsumerHeartbeat};
use corelog_rt::{Credit, Credits};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::Outbound;
use corelog_wire::native::groups::{
    ArchivedGroupHeartbeatRequest, Assigned, GroupHeartbeatRequest, GroupHeartbeatResponse,
};
use futures_lite::future::or;

use super::super::call::{Call, Malformed, response, rights};
use super::names::{member, name};
use crate::connection::{Aside, Pushes, Reply};
use crate::operation::groups::{admit, client, heartbeat, viewer};
use crate::operation::{Fault, Rights};

/// Unanswered heartbeats of one connection. A member has two while one replaces the other.
const HEARTBEATS_MAX: u64 = 16;
/// How many times the frame a request takes, decoded.
const WORK_TIMES: u64 = 6;

/// Of one connection.
pub(in super::super) struct Heartbeats {
    places: Credits,
    /// One heartbeat at a time is on its way to a coordinator, so they arrive in order.
    turn: Credits,
}

impl Heartbeats {
    pub(in super::super) fn new() -> Self {
        Self {
            places: Credits::new(HEARTBEATS_MAX),
            turn: Credits::new(1),
        }
    }

    pub(in super::super) fn begin(&self, call: Call, pushes: Pushes) -> Aside {
        let Some(place) = self.places.try_take(1) else {
            let why = format!("a connection may have {HEARTBEATS_MAX} unanswered heartbeats");
            let fault = Fault::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, why);
            return Aside::Reply(call.reply(&failed(fault)));
        };
        let turn = self.turn.clone();
        Aside::Later(Box::pin(async move {
            let reply = answer(call, turn.take(1).await, &pushes).await;
            drop(place);
            reply
        }))
    }
}

async fn answer(call: Call, turn: Credit, pushes: &Pushes) -> Reply {
    let work = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let beat = match read(&call) {
        Ok(Ok(beat)) => beat,
        Ok(Err(fault)) => return call.reply(&failed(fault)),
        Err(malformed) => return call.refuse(&malformed),
    };
    let context = Rc::clone(&call.context);
    let session = call.session.clone();
    let header = call.header;
    let (caller, _, frame) = call.take_payload();
    let rights = rights(&context, &session, &header);
    let group = beat.group.clone();
    let told = ask(&rights, &group, beat, vec![turn, work, frame]).await;
    pushes.room().await;
    let message = told.map_or_else(failed, |told| tell(&rights, &group, told));
    let Ok(encoded) = response(header.correlation, 0, &message, Vec::new()) else {
        let why = "the assignment exceeds 1 MiB: subscribe to fewer topics, or add members";
        return caller.reply(&failed(Fault::new(ErrorCode::MESSAGE_TOO_LARGE, why)));
    };
    context.count_outcome(message.outcome());
    Reply::Send(encoded)
}

/// A member that loses the ACL of its group meanwhile is told so, and gets no assignment.
async fn ask(
    rights: &Rights<'_>,
    group: &str,
    beat: ConsumerHeartbeat,
    credits: Vec<Credit>,
) -> Result<Beat, Fault> {
    let named = beat.topics.iter().flatten().map(String::as_str);
    let admitted = admit(rights, group, named)?;
    let revoked = revoked(rights, group);
    let told = or(heartbeat(rights.broker, admitted, beat, credits), revoked).await?;
    check_again(rights, group).map(|()| told)
}

/// Ends only with an error.
async fn revoked(rights: &Rights<'_>, group: &str) -> Result<Beat, Fault> {
    loop {
        rights.changed(rights.revision()).await;
        check_again(rights, group)?;
    }
}

/// A refusal gets a line in the audit log, also if the same request was allowed before.
fn check_again(rights: &Rights<'_>, group: &str) -> Result<(), Fault> {
    rights.session.grants(|grants| grants.begin_request());
    Ok(rights.group(group)?)
}

fn read(call: &Call) -> Result<Result<ConsumerHeartbeat, Fault>, Malformed> {
    let view = call.view()?;
    Ok(said(call, view.read::<GroupHeartbeatRequest>()?))
}

fn said(call: &Call, request: &ArchivedGroupHeartbeatRequest) -> Result<ConsumerHeartbeat, Fault> {
    let (group, membership) = member(&request.member)?;
    if membership.member.is_empty() {
        let why = "the member's id is missing: a member makes its own";
        return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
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
        // The coordinator has its own bound for a pattern, and knows the assignors.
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

fn tell(rights: &Rights<'_>, group: &str, told: Beat) -> GroupHeartbeatResponse {
    let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    rights.broker.image(|image| {
        let settings = image.group_settings(group);
        // Only a member that leaves is told of no assignment.
        let assigned = told.assignment.into_iter().flatten();
        let assigned = assigned.map(|(id, partitions)| {
            let name = image.topic(id).map(|topic| topic.name.clone());
            let name = name.filter(|name| rights.sees(image, ResourceType::Topic, name));
            Assigned {
                topic: id.0,
                name: name.unwrap_or_default(),
                partitions,
            }
        });
        GroupHeartbeatResponse {
            error: 0,
            message: String::new(),
            epoch: told.epoch,
            interval_ms: millis(settings.consumer_heartbeat),
            session_timeout_ms: millis(settings.consumer_session),
            assigned: assigned.collect(),
        }
    })
}

fn failed(fault: Fault) -> GroupHeartbeatResponse {
    GroupHeartbeatResponse {
        error: fault.code.0,
        message: fault.message.unwrap_or_default(),
        epoch: -1,
        interval_ms: 0,
        session_timeout_ms: 0,
        assigned: Vec::new(),
    }
}
