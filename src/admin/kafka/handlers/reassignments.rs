//! AlterPartitionReassignments and ListPartitionReassignments.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{NodeId, PartitionIndex};
use corelog_broker::AdminRequest;
use corelog_cluster::{MoveReason, Moving, NodeState, Partition, Reassignment};
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done, limit};
use corelog_front::kafka::handlers::replicas;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment, ReassignableNode,
    ReassignableNodeResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};

pub(in super::super) async fn list(call: &Call) -> Result<Reply, Malformed> {
    let request = ListPartitionReassignmentsRequest::decode(call.version, call.body())?;
    let is_asked = |name: &str, partition: PartitionIndex| match &request.topics {
        None => true,
        Some(topics) => topics.iter().any(|topic| {
            topic.name == name && topic.partition_indexes.iter().any(|p| p == partition.0)
        }),
    };
    let mut moves: BTreeMap<String, Vec<OngoingPartitionReassignment<'_>>> = BTreeMap::new();
    call.context.broker.image(|image| {
        for (topic, partition, moving) in image.moves() {
            if is_asked(&topic.name, partition.index) {
                let under_way = moves.entry(topic.name.clone()).or_default();
                under_way.push(ongoing(partition, moving));
            }
        }
    });
    let topics = moves
        .iter()
        .map(|(name, partitions)| OngoingTopicReassignment {
            name,
            partitions: partitions.clone().into(),
        });
    Ok(call.reply(&ListPartitionReassignmentsResponse {
        topics: topics.collect(),
        ..Default::default()
    }))
}

fn ongoing(partition: &Partition, moving: &Moving) -> OngoingPartitionReassignment<'static> {
    OngoingPartitionReassignment {
        partition_index: partition.index.0,
        replicas: replicas::all(partition).into(),
        adding_replicas: replicas::adding(partition).into(),
        removing_replicas: replicas::removing(partition).into(),
        corelog_reason: match moving.reason {
            MoveReason::Asked => "asked",
            MoveReason::Drain => "drain",
            MoveReason::Replicas => "copies",
            MoveReason::Balance => "balance",
        },
    }
}

pub(in super::super) async fn alter(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterPartitionReassignmentsRequest::decode(call.version, call.body())?;
    let wait = limit(request.timeout_ms);
    let mut nodes = Vec::new();
    for asked in request.corelog_nodes.iter() {
        nodes.push((asked.node_id, set_state(call, &asked, wait).await.err()));
    }
    let mut partitions = Vec::new();
    let mut copies = Vec::new();
    for topic in request.topics.iter() {
        let asked = topic.partitions.iter().map(|partition| Reassignment {
            topic: topic.name.to_owned(),
            partition: PartitionIndex(partition.partition_index),
            nodes: partition
                .replicas
                .map(|all| all.iter().map(NodeId).collect()),
        });
        partitions.extend(asked);
        if let Ok(wanted @ 1..) = u16::try_from(topic.corelog_copies) {
            copies.push((topic.name.to_owned(), wanted));
        }
    }
    let count = partitions.len();
    let topics = copies.len();
    let asked = AdminRequest::Reassign {
        partitions,
        keeps_count: !request.allow_replication_factor_change,
    };
    let moved = admin(call, asked, wait, count, done).await;
    let copied = admin(call, AdminRequest::SetCopies(copies), wait, topics, done).await;
    let faults = |all: Vec<Result<(), corelog_broker::Error>>| {
        let faults = all
            .into_iter()
            .map(|outcome| outcome.err().map(Fault::from));
        faults.collect::<Vec<_>>()
    };
    let moved = faults(moved);
    let copied = faults(copied);
    let mut moved = moved.iter();
    let mut copied = copied.iter();
    let responses = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut moved);
        let mut outcomes: Vec<_> = partitions
            .map(|(partition, fault)| outcome(partition.partition_index, fault.as_ref()))
            .collect();
        if topic.corelog_copies > 0 {
            // Of all partitions of the topic.
            let fault = copied.next().and_then(Option::as_ref);
            outcomes.push(outcome(-1, fault));
        }
        ReassignableTopicResponse {
            name: topic.name,
            partitions: outcomes.into(),
        }
    });
    let nodes = nodes
        .iter()
        .map(|(node_id, fault)| ReassignableNodeResponse {
            node_id: *node_id,
            error_code: code(fault.as_ref()),
            error_message: fault.as_ref().and_then(|fault| fault.message.as_deref()),
        });
    Ok(call.reply(&AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        corelog_nodes: nodes.collect(),
        responses: responses.collect(),
        ..Default::default()
    }))
}

fn outcome(partition_index: i32, fault: Option<&Fault>) -> ReassignablePartitionResponse<'_> {
    ReassignablePartitionResponse {
        partition_index,
        error_code: code(fault),
        error_message: fault.and_then(|fault| fault.message.as_deref()),
    }
}

fn code(fault: Option<&Fault>) -> ErrorCode {
    fault.map_or(ErrorCode::NONE, |fault| fault.code)
}

async fn set_state(call: &Call, asked: &ReassignableNode, wait: Duration) -> Result<(), Fault> {
    let state = match asked.state {
        1 => NodeState::Active,
        2 => NodeState::Draining,
        3 => NodeState::Leaving,
        _ => {
            return Err(Fault::new(
                ErrorCode::INVALID_REQUEST,
                "no such state of a node",
            ));
        }
    };
    let node = NodeId(asked.node_id);
    let request = AdminRequest::SetNodeState { node, state };
    let outcomes = admin(call, request, wait, 1, done).await;
    let refusal = outcomes.into_iter().find_map(Result::err);
    refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
}
