//! FindCoordinator: which broker coordinates a group, a transaction, or a share group's partition.

use std::collections::BTreeSet;

use corelog_broker::PartitionKey;
use corelog_coordinator::Kind;
use corelog_wire::kafka::{
    Coordinator, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse,
};

use super::super::call::{Call, Malformed};
use super::super::context::Endpoint;
use crate::connection::Reply;
use crate::operation::await_leaders;
use crate::operation::groups::coordinator_partition;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = FindCoordinatorRequest::decode(call.version, call.body())?;
    let kind = kind(request.key_type, call.version);
    let keys: Vec<&str> = match call.version {
        0..=3 => vec![request.key],
        _ => request.coordinator_keys.iter().collect(),
    };
    let mut partitions = Vec::new();
    for key in &keys {
        partitions.push(partition(call, kind, key).await);
    }
    let distinct: BTreeSet<PartitionKey> = partitions.iter().flatten().copied().collect();
    if !distinct.is_empty() {
        let broker = &call.context.broker;
        call.context.roll_calls.take(broker).await;
        await_leaders(broker, &Vec::from_iter(distinct)).await;
    }
    let found = partitions.into_iter().map(|found| leader(call, found?));
    let found: Vec<_> = keys.into_iter().zip(found).collect();
    let rows: Vec<Coordinator<'_>> = found.iter().map(|(key, found)| row(key, found)).collect();
    let single = rows.first().cloned().unwrap_or_default();
    Ok(call.reply(&FindCoordinatorResponse {
        error_code: single.error_code,
        error_message: single.error_message,
        node_id: single.node_id,
        host: single.host,
        port: single.port,
        coordinators: rows.into(),
        ..Default::default()
    }))
}

/// Share groups came with version 6.
fn kind(key_type: i8, version: i16) -> Option<Kind> {
    match (key_type, version) {
        (0, _) => Some(Kind::Groups),
        (1, _) => Some(Kind::Transactions),
        (2, 6..) => Some(Kind::ShareState),
        _ => None,
    }
}

async fn partition(call: &Call, kind: Option<Kind>, key: &str) -> Result<PartitionKey, ErrorCode> {
    let Some(kind) = kind else {
        return Err(ErrorCode::INVALID_REQUEST);
    };
    let found = coordinator_partition(&call.rights(), kind, key).await;
    found.map_err(|fault| fault.code)
}

fn leader(call: &Call, partition: PartitionKey) -> Result<Endpoint, ErrorCode> {
    let leader = call.context.broker.route(partition).leadership.leader;
    let endpoints = call.context.endpoints_of(leader.into_iter());
    let endpoint = endpoints.into_iter().next();
    endpoint.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

fn row<'k>(key: &'k str, found: &'k Result<Endpoint, ErrorCode>) -> Coordinator<'k> {
    match found {
        Ok(endpoint) => Coordinator {
            key,
            node_id: endpoint.node.0,
            host: &endpoint.host,
            port: i32::from(endpoint.port),
            ..Default::default()
        },
        Err(code) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: *code,
            error_message: code.name(),
            ..Default::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_types_have_versions() {
        assert_eq!(kind(0, 0), Some(Kind::Groups));
        assert_eq!(kind(1, 1), Some(Kind::Transactions));
        assert_eq!(kind(2, 6), Some(Kind::ShareState));
        assert_eq!(kind(2, 5), None);
        assert_eq!(kind(3, 6), None);
    }
}
