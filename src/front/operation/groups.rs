//! Finds coordinators, and sends requests to group coordinators.

use std::time::Duration;

use corelog_broker::{Broker, PartitionKey};
use corelog_coordinator::groups::{Beat, Client, ConsumerHeartbeat, Reply, Request, Viewer};
use corelog_coordinator::{Error, Kind, Reply as CoordinatorReply, Request as CoordinatorRequest};
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;

use super::error::coordinator_code;
use super::fault::Fault;
use super::rights::{Denied, Rights};

/// How long a request waits for a coordinator's reply. It is longer than any commit takes on a
/// working disk.
pub(crate) const ANSWER_MAX/*>COORDINATOR_TIMEOUT*/: Duration = Duration::from_secs(30);
/// How long JoinGroup and SyncGroup wait for the coordinator's reply. Members wait for the slowest
/// of them.
const REBALANCE_MAX/*>REBALANCE_WAIT_MAX*/: Duration = Duration::from_secs(60 * 60);

/// A group id that has passed the request's ACL check. Requests to a group's coordinator require
/// it, so the check can't be skipped.
pub(crate) struct Admitted/*>AuthorizedGroup*/<'g>(&'g str);

/// Checks the ACLs of a group, and then of the topics that a heartbeat names.
pub(crate) fn admit/*>authorize_group_and_topics*/<'g, 't>(
    authorizer: &Rights<'_>,
    group: &'g str,
    topics: impl IntoIterator<Item = &'t str>,
) -> Result<Admitted<'g>, Denied> {
    authorizer.group(group)?;
    authorizer.topics(topics)?;
    Ok(Admitted(group))
}

/// Checks the ACLs for a coordinator lookup, and returns the partition whose leader coordinates
/// `key`.
pub(crate) async fn coordinator_partition(
    authorizer: &Rights<'_>,
    kind: Kind,
    key: &str,
) -> Result<PartitionKey, Fault> {
    match kind {
        Kind::Groups => authorizer.group(key),
        Kind::Transactions => authorizer.transactional_id(key),
        Kind::ShareState => authorizer.cluster(),
    }?;
    Ok(authorizer.broker.coordinator_partition(kind, key).await?)
}

/// Checks the group's ACLs, sends a request to its coordinator, and returns the reply.
pub(crate) async fn ask/*>authorize_and_send*/(
    authorizer: &Rights<'_>,
    group: &str,
    request: Request,
) -> Result<Reply, ErrorCode> {
    let reply = consult(authorizer.broker, admit(authorizer, group, [])?, request).await;
    reply.map_err(coordinator_code)
}

/// Sends a request to the coordinator of an authorized group. Unlike [`ask`], it returns the full
/// error, for responses that have an error message.
pub(crate) async fn consult/*>send_to_coordinator*/(
    broker: &Broker,
    group: Admitted<'_>,
    request: Request,
) -> Result<Reply, Error> {
    consult_with(broker, group, request, Vec::new()).await
}

/// Sends a consumer's heartbeat (KIP-848) to the group's coordinator, and returns the reply.
/// `credits` are released once the coordinator has received it.
pub(crate) async fn heartbeat/*>send_consumer_heartbeat*/(
    broker: &Broker,
    group: Admitted<'_>,
    heartbeat: ConsumerHeartbeat,
    credits: Vec<Credit>,
) -> Result<Beat, Fault> {
    // The coordinator's error carries no reason, so determine the reason before the heartbeat is
    // moved.
    let validation_error = heartbeat.flaw();
    let request = Request::ConsumerHeartbeat(Box::new(heartbeat));
    match (consult_with(broker, group, request, credits).await, validation_error) {
        (Ok(Reply::Beat(reply)), _) => Ok(reply),
        (Ok(_), _) => unreachable!("unexpected reply to a consumer heartbeat"),
        (Err(Error::InvalidRequest), Some(reason)) => Err(Fault::new(ErrorCode::INVALID_REQUEST, reason)),
        (Err(error), _) => Err(error.into()),
    }
}

/// Sends a request to a group's coordinator, with a timeout that suits the request. `credits` are
/// released once the coordinator has received it.
async fn consult_with/*>send_with_credits*/(
    broker: &Broker,
    Admitted(group): Admitted<'_>,
    request: Request,
    credits: Vec<Credit>,
) -> Result<Reply, Error> {
    let timeout = match &request {
        Request::Join(_) | Request::Sync(_) => REBALANCE_MAX,
        Request::ConsumerHeartbeat(heartbeat) => ANSWER_MAX + heartbeat.hold_max,
        _ => ANSWER_MAX,
    };
    if group.is_empty() {
        return Err(Error::InvalidGroupId);
    }
    let pending = broker.coordinate_with(Kind::Groups, group, CoordinatorRequest::Group(request), timeout, credits);
    match pending.await? {
        CoordinatorReply::Group(reply) => Ok(reply),
        _ => unreachable!("unexpected reply from a group coordinator"),
    }
}

/// Returns the error code for a coordinator's result, which is `NONE` on success.
pub(crate) fn outcome_code(outcome: corelog_coordinator::Result<()>) -> ErrorCode {
    outcome.map_or_else(coordinator_code, |()| ErrorCode::NONE)
}

/// Returns one error code per partition or member in a coordinator's reply. If the whole request
/// has failed, returns its code `count` times.
pub fn codes/*>part_error_codes*/(reply: Result<Reply, ErrorCode>, count: usize) -> Vec<ErrorCode> {
    match reply {
        Ok(Reply::Partitions(outcomes) | Reply::Left(outcomes)) => {
            outcomes.into_iter().map(outcome_code).collect()
        }
        Ok(_) => unreachable!("expected a reply with one outcome per part"),
        Err(code) => vec![code; count],
    }
}

/// Returns the client id and host that group descriptions show. As in Kafka, the host starts with a
/// slash.
pub(crate) fn client/*>client_identity*/(authorizer: &Rights<'_>) -> Client {
    Client {
        id: authorizer.origin.client(authorizer.session),
        host: format!("/{}", authorizer.session.peer().ip()),
    }
}

/// Returns the identity with which the coordinator checks the client's ACLs, or `None` if ACLs are
/// not enforced.
pub(crate) fn viewer/*>acl_identity*/(authorizer: &Rights<'_>) -> Option<Viewer> {
    let revision = authorizer.revision()?;
    let viewer = authorizer.session.viewer();
    Some(Viewer {
        is_super_user: authorizer.access.privilege(&viewer).is_some(),
        principal: viewer.principal,
        address: viewer.address.ip(),
        revision,
    })
}
