//! What the handlers of groups share.

use std::time::Duration;

use corelog_broker::PartitionKey;
use corelog_coordinator::groups::{Client, Membership, Reply, Request};
use corelog_coordinator::{Error, Kind, Reply as Answer, Request as Asked};
use corelog_wire::kafka::ErrorCode;

use super::super::call::Call;
use super::super::error::coordinator_code;
use crate::operation::Denied;

/// Longer than any commit takes on a disk that still works.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Members wait for each other for as long as the slowest of them may take.
const REBALANCE_MAX: Duration = Duration::from_secs(60 * 60);

/// A group on which the client may do what its request needs. No coordinator is asked about any other.
pub(super) struct Admitted<'g>(&'g str);

/// Checks the ACLs of a group, and then of the topics that a heartbeat names.
pub(super) fn admit<'g, 't>(
    call: &Call,
    group: &'g str,
    topics: impl IntoIterator<Item = &'t str>,
) -> Result<Admitted<'g>, Denied> {
    call.rights().group(group)?;
    call.rights().topics(topics)?;
    Ok(Admitted(group))
}

/// Offsets are stored with the id of their topic. So this comes before a name is looked up for them. Clients retry the
/// error.
pub(super) async fn confirm_names(call: &Call) -> Result<(), ErrorCode> {
    let are_current = call.context.broker.confirm_names().await;
    are_current
        .then_some(())
        .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

/// Asks the coordinator of a group, if the ACLs allow it.
pub(super) async fn ask(call: &Call, group: &str, request: Request) -> Result<Reply, ErrorCode> {
    let answer = consult(call, admit(call, group, [])?, request).await;
    answer.map_err(coordinator_code)
}

/// As [`ask`], for answers that have room for a text.
pub(super) async fn consult(
    call: &Call,
    Admitted(group): Admitted<'_>,
    request: Request,
) -> Result<Reply, Error> {
    let limit = match request {
        Request::Join(_) | Request::Sync(_) => REBALANCE_MAX,
        _ => ANSWER_MAX,
    };
    if group.is_empty() {
        return Err(Error::InvalidGroupId);
    }
    let broker = &call.context.broker;
    let request = Asked::Group(request);
    let answer = broker.coordinate(Kind::Groups, group, request, limit).await;
    match answer {
        Ok(Answer::Group(reply)) => Ok(reply),
        Ok(_) => unreachable!("a coordinator of groups answers about groups"),
        Err(error) => Err(error),
    }
}

/// Asks every coordinator of a kind on this node. Gives their answers, and the last error, if any.
pub(super) async fn ask_all(call: &Call, kind: Kind, request: &Asked) -> (Vec<Answer>, ErrorCode) {
    let broker = &call.context.broker;
    let mut answers = Vec::new();
    let mut failed = ErrorCode::NONE;
    for partition in broker.coordinator_partitions(kind) {
        let asked = broker.coordinate_at(partition, request.clone(), ANSWER_MAX);
        match asked.await {
            Ok(answer) => answers.push(answer),
            // The list would lack its part, so the client must come again.
            Err(Error::NotCoordinator) if may_coordinate(call, partition) => {
                failed = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
            }
            // Another broker's.
            Err(Error::NotCoordinator) => {}
            Err(error) => failed = coordinator_code(error),
        }
    }
    (answers, failed)
}

/// Whether this broker leads the partition, or has a replica that may win its election. Other brokers list what they
/// have: else one offline partition would hide the groups of all others for as long as it is offline.
fn may_coordinate(call: &Call, key: PartitionKey) -> bool {
    let broker = &call.context.broker;
    let has_replica = || {
        broker.image(|image| {
            let partition = image
                .topic(key.topic)
                .and_then(|topic| topic.partition(key.partition));
            partition
                .is_some_and(|found| found.replicas.iter().any(|one| one.node == broker.node()))
        })
    };
    let leader = broker.leadership(key).leader;
    leader.map_or_else(has_replica, |leader| leader == broker.node())
}

/// The code of a request that succeeds or fails as a whole.
pub(super) fn code(answer: &Result<Reply, ErrorCode>) -> ErrorCode {
    match answer {
        Ok(_) => ErrorCode::NONE,
        Err(code) => *code,
    }
}

pub(super) fn outcome_code(outcome: corelog_coordinator::Result<()>) -> ErrorCode {
    outcome.map_or_else(coordinator_code, |()| ErrorCode::NONE)
}

/// One code a part: those of the answer, or the same for all.
pub(super) fn codes(answer: Result<Reply, ErrorCode>, count: usize) -> Vec<ErrorCode> {
    match answer {
        Ok(Reply::Partitions(outcomes) | Reply::Left(outcomes)) => {
            outcomes.into_iter().map(outcome_code).collect()
        }
        Ok(_) => unreachable!("parts are answered one by one"),
        Err(code) => vec![code; count],
    }
}

pub(super) fn membership(generation: i32, member: &str, instance: Option<&str>) -> Membership {
    Membership {
        generation,
        member: member.to_owned(),
        instance: instance.map(str::to_owned),
    }
}

/// The caller, as Kafka shows it: the host with a slash before it.
pub(super) fn client(call: &Call) -> Client {
    Client {
        id: call.client_id().to_owned(),
        host: format!("/{}", call.peer.ip()),
    }
}
