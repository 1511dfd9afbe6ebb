//! FindCoordinator: the node and the core that coordinate a group or a transactional id.

use corelog_coordinator::{Error, Kind};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{
    FindCoordinatorRequest, FindCoordinatorResponse, GROUP, TRANSACTION,
};

use super::super::call::{Call, Malformed};
use super::super::routes;
use super::names::name;
use crate::connection::Reply;
use crate::operation::groups::coordinator_partition;
use crate::operation::{Fault, await_leaders};

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let view = call.view()?;
    let request = view.read::<FindCoordinatorRequest>()?;
    let found = find(call, request.kind, &request.key).await;
    let response = found.unwrap_or_else(|fault| FindCoordinatorResponse {
        error: fault.code.0,
        message: fault.message.unwrap_or_default(),
        node: -1,
        core: 0,
    });
    Ok(call.reply(&response))
}

async fn find(call: &Call, kind: u8, key: &str) -> Result<FindCoordinatorResponse, Fault> {
    let kind = match kind {
        GROUP => Kind::Groups,
        TRANSACTION => Kind::Transactions,
        _ => {
            let why = "the kind is 0 for a group, or 1 for a transactional id";
            return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
        }
    };
    let partition = coordinator_partition(&call.rights(), kind, name(key)?).await?;
    let broker = &call.context.broker;
    call.context.roll_calls.take(broker).await;
    await_leaders(broker, &[partition]).await;
    let leader = routes::leader(broker, &call.context.address, partition);
    let (node, core) = leader.ok_or(Error::Unavailable)?;
    if node.port == 0 {
        let why = format!("the coordinator, node {}, has no native listener", node.id);
        return Err(Fault::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, why));
    }
    Ok(FindCoordinatorResponse {
        error: 0,
        message: String::new(),
        node: node.id,
        core,
    })
}
