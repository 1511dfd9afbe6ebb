//! What the handlers of groups share.

use corelog_broker::PartitionKey;
use corelog_coordinator::groups::{Membership, Reply, Request};
use corelog_coordinator::{Error, Kind, Reply as Answer, Request as Asked};
use corelog_wire::kafka::ErrorCode;

use super::super::call::Call;
use super::super::error::coordinator_code;
use crate::operation::groups::{self, ANSWER_MAX};

/// Asks the coordinator of a group, if the ACLs allow it.
pub async fn ask(call: &Call, group: &str, request: Request) -> Result<Reply, ErrorCode> {
    groups::ask(&call.rights(), group, request).await
}

/// Asks every coordinator of a kind on this node. Gives their answers, and the last error, if any.
pub async fn ask_all(call: &Call, kind: Kind, request: &Asked) -> (Vec<Answer>, ErrorCode) {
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
pub fn code(answer: &Result<Reply, ErrorCode>) -> ErrorCode {
    match answer {
        Ok(_) => ErrorCode::NONE,
        Err(code) => *code,
    }
}

pub(super) fn membership(generation: i32, member: &str, instance: Option<&str>) -> Membership {
    Membership {
        generation,
        member: member.to_owned(),
        instance: instance.map(str::to_owned),
    }
}
