//! Finds coordinators, and asks those of groups.

use std::time::Duration;

use corelog_broker::{Broker, PartitionKey};
use corelog_coordinator::groups::{Beat, Client, ConsumerHeartbeat, Reply, Request, Viewer};
use corelog_coordinator::{Error, Kind, Reply as Answer, Request as Asked};
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;

use super::error::coordinator_code;
use super::fault::Fault;
use super::rights::{Denied, Rights};

/// Longer than any commit takes on a disk that still works.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Members wait for each other for as long as the slowest of them may take.
const REBALANCE_MAX: Duration = Duration::from_secs(60 * 60);

/// A group on which the client may do what its request needs. No coordinator is asked about any other.
pub(crate) struct Admitted<'g>(&'g str);

/// Checks the ACLs of a group, and then of the topics that a heartbeat names.
pub(crate) fn admit<'g, 't>(
    rights: &Rights<'_>,
    group: &'g str,
    topics: impl IntoIterator<Item = &'t str>,
) -> Result<Admitted<'g>, Denied> {
    rights.group(group)?;
    rights.topics(topics)?;
    Ok(Admitted(group))
}

/// The partition whose leader coordinates `key`, if the ACLs allow the question.
pub(crate) async fn coordinator_partition(
    rights: &Rights<'_>,
    kind: Kind,
    key: &str,
) -> Result<PartitionKey, Fault> {
    match kind {
        Kind::Groups => rights.group(key),
        Kind::Transactions => rights.transactional_id(key),
        Kind::ShareState => rights.cluster(),
    }?;
    Ok(rights.broker.coordinator_partition(kind, key).await?)
}

/// Asks the coordinator of a group, if the ACLs allow it.
pub(crate) async fn ask(
    rights: &Rights<'_>,
    group: &str,
    request: Request,
) -> Result<Reply, ErrorCode> {
    let answer = consult(rights.broker, admit(rights, group, [])?, request).await;
    answer.map_err(coordinator_code)
}

/// As [`ask`], for answers that have room for a text.
pub(crate) async fn consult(
    broker: &Broker,
    group: Admitted<'_>,
    request: Request,
) -> Result<Reply, Error> {
    consult_with(broker, group, request, Vec::new()).await
}

/// A heartbeat of KIP-848. `credits` go back once the coordinator has it.
pub(crate) async fn heartbeat(
    broker: &Broker,
    group: Admitted<'_>,
    beat: ConsumerHeartbeat,
    credits: Vec<Credit>,
) -> Result<Beat, Fault> {
    let flaw = beat.flaw();
    let request = Request::ConsumerHeartbeat(Box::new(beat));
    match (consult_with(broker, group, request, credits).await, flaw) {
        (Ok(Reply::Beat(told)), _) => Ok(told),
        (Ok(_), _) => unreachable!("a heartbeat is answered by an epoch"),
        (Err(Error::InvalidRequest), Some(why)) => Err(Fault::new(ErrorCode::INVALID_REQUEST, why)),
        (Err(error), _) => Err(error.into()),
    }
}

async fn consult_with(
    broker: &Broker,
    Admitted(group): Admitted<'_>,
    request: Request,
    credits: Vec<Credit>,
) -> Result<Reply, Error> {
    let limit = match &request {
        Request::Join(_) | Request::Sync(_) => REBALANCE_MAX,
        Request::ConsumerHeartbeat(beat) => ANSWER_MAX + beat.hold_max,
        _ => ANSWER_MAX,
    };
    if group.is_empty() {
        return Err(Error::InvalidGroupId);
    }
    let answer = broker.coordinate_with(Kind::Groups, group, Asked::Group(request), limit, credits);
    match answer.await? {
        Answer::Group(reply) => Ok(reply),
        _ => unreachable!("a coordinator of groups answers about groups"),
    }
}

pub(crate) fn outcome_code(outcome: corelog_coordinator::Result<()>) -> ErrorCode {
    outcome.map_or_else(coordinator_code, |()| ErrorCode::NONE)
}

/// One code a part: those of the answer, or the same for all.
pub fn codes(answer: Result<Reply, ErrorCode>, count: usize) -> Vec<ErrorCode> {
    match answer {
        Ok(Reply::Partitions(outcomes) | Reply::Left(outcomes)) => {
            outcomes.into_iter().map(outcome_code).collect()
        }
        Ok(_) => unreachable!("parts are answered one by one"),
        Err(code) => vec![code; count],
    }
}

/// The caller, as Kafka shows it: the host with a slash before it.
pub(crate) fn client(rights: &Rights<'_>) -> Client {
    Client {
        id: rights.origin.client(rights.session),
        host: format!("/{}", rights.session.peer().ip()),
    }
}

/// None if ACLs are not enforced.
pub(crate) fn viewer(rights: &Rights<'_>) -> Option<Viewer> {
    let revision = rights.revision()?;
    let viewer = rights.session.viewer();
    Some(Viewer {
        is_super_user: rights.access.privilege(&viewer).is_some(),
        principal: viewer.principal,
        address: viewer.address.ip(),
        revision,
    })
}
