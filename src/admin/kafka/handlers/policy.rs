//! What the handlers that change users, ACLs and quotas share.

use std::time::Duration;

use corelog_broker::{AdminRequest, Error};
use corelog_cluster::{POLICY_PARTS_MAX, PolicyRequest};
use corelog_front::kafka::handlers::admin::{admin, done};
use corelog_front::kafka::handlers::parts::{good, merge};
use corelog_front::kafka::{Call, Fault};
use corelog_wire::kafka::ErrorCode;

/// These requests name no timeout. Clients wait 30 seconds.
const WAIT_MAX: Duration = Duration::from_secs(25);

/// Asks the controller for the parts that are valid, and gives one outcome per part.
pub(super) async fn change<P: Clone>(
    call: &Call,
    parts: Vec<Result<P, Fault>>,
    request: impl FnOnce(Vec<P>) -> PolicyRequest,
) -> Vec<Result<(), Fault>> {
    let request = request(good(&parts));
    let count = request.part_count();
    let outcomes = admin(call, AdminRequest::Policy(request), WAIT_MAX, count, done).await;
    merge(parts, outcomes)
}

/// A request with more parts is refused as a whole, before any memory is taken for them.
pub(super) fn check_count(parts: usize) -> Result<(), Fault> {
    if parts <= POLICY_PARTS_MAX {
        return Ok(());
    }
    let why = format!("one request has at most {POLICY_PARTS_MAX} parts: send several");
    Err(Fault::new(ErrorCode::POLICY_VIOLATION, why))
}

pub(super) fn invalid(why: impl Into<String>) -> Fault {
    Fault::new(ErrorCode::INVALID_REQUEST, why)
}

pub(super) fn refusal(error: corelog_cluster::Error) -> Fault {
    Error::Cluster(error).into()
}

/// The code and the message of an outcome.
pub(super) fn told<T>(outcome: &Result<T, Fault>) -> (ErrorCode, Option<&str>) {
    match outcome {
        Ok(_) => (ErrorCode::NONE, None),
        Err(fault) => (fault.code, fault.message.as_deref()),
    }
}

/// The outcomes of all parts, or the refusal of the whole request for each of them.
pub(super) fn each_told<T>(
    outcomes: &Result<Vec<Result<T, Fault>>, Fault>,
    count: usize,
) -> impl Iterator<Item = (ErrorCode, Option<&str>)> {
    (0..count).map(move |part| match outcomes {
        Ok(outcomes) => told(&outcomes[part]),
        // A request may have millions of parts, so the sentence is not repeated for all.
        Err(fault) => (
            fault.code,
            fault.message.as_deref().filter(|_| part < POLICY_PARTS_MAX),
        ),
    })
}
