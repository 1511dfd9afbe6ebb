//! UnregisterBroker: what `corelog cluster remove` asks for. The node's replicas move to other nodes, and then it leaves
//! the cluster. The answer comes when this has started.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::{AdminRequest, Error};
use corelog_cluster::NodeState;
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{ErrorCode, UnregisterBrokerRequest, UnregisterBrokerResponse};

/// The request has no timeout of its own. Kafka's admin client waits 30 s.
const WAIT_MAX: Duration = Duration::from_secs(25);

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = UnregisterBrokerRequest::decode(call.version, call.body())?;
    let fault = remove(call, NodeId(request.broker_id)).await.err();
    Ok(call.reply(&UnregisterBrokerResponse {
        error_code: fault.as_ref().map_or(ErrorCode::NONE, |fault| fault.code),
        error_message: fault.as_ref().and_then(|fault| fault.message.as_deref()),
        ..Default::default()
    }))
}

async fn remove(call: &Call, node: NodeId) -> Result<(), Fault> {
    let state = NodeState::Leaving;
    let request = AdminRequest::SetNodeState { node, state };
    let outcomes = admin(call, request, WAIT_MAX, 1, done).await;
    let is_known = || {
        call.context
            .broker
            .image(|image| image.node(node).is_some())
    };
    match outcomes.into_iter().find_map(Result::err) {
        None => Ok(()),
        Some(Error::Cluster(refusal)) if !is_known() => Err(Fault::new(
            ErrorCode::BROKER_ID_NOT_REGISTERED,
            refusal.message,
        )),
        Some(error) => Err(error.into()),
    }
}
