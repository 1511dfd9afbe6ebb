//! DescribeCluster, with the extensions for `corelog top`, `cluster health` and `cluster may-stop`.

use std::collections::BTreeSet;

use corelog_base::NodeId;
use corelog_broker::{HealthVerdict, OutOfSyncReplica, StopVerdict};
use corelog_cluster::{AclOperation, MetadataImage, NodeState, ResourceType};
use corelog_front::kafka::handlers::authorized_operations;
use corelog_front::kafka::{ApiError, KafkaCall, MalformedRequest};
use corelog_front::{Reply, RequiredAcls};
use corelog_metrics::{FindingSummary, Severity, StatusDetail};
use corelog_wire::kafka::{
    ClusterFinding, ClusterFindingPartition, ClusterHealth, ClusterHealthNode,
    ClusterHealthPartition, ClusterHealthReplica, ClusterStopObstacle, DescribeClusterBroker,
    DescribeClusterRequest, DescribeClusterResponse, ErrorCode,
};

/// Kafka's code with which a client requests the brokers' endpoints.
const ENDPOINT_TYPE_BROKERS: i8 = 1;
/// Kafka's code with which a client requests the controllers' endpoints.
const ENDPOINT_TYPE_CONTROLLERS: i8 = 2;

/// Handles DescribeCluster: returns the brokers and, on request, the cluster's health or whether a
/// node may stop. A request for the status gets only the status.
pub(in super::super) async fn handle(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = DescribeClusterRequest::decode(call.version, call.body())?;
    let endpoint_type = match call.version {
        0 => ENDPOINT_TYPE_BROKERS,
        _ => request.endpoint_type,
    };

    if let Err(error) = check_request(call, &request, endpoint_type) {
        return Ok(call.reply(&DescribeClusterResponse {
            error_code: error.code,
            error_message: error.message.as_deref(),
            ..Default::default()
        }));
    }
    if let Some(detail) = StatusDetail::from_wire(request.corelog_status) {
        return Ok(status_reply(call, detail).await);
    }

    let (health_verdict, stop_verdict) = requested_verdicts(call, &request).await;
    let verdict = health_verdict.as_ref().map(HealthVerdict::is_healthy);
    let verdict = verdict.or(stop_verdict.as_ref().map(StopVerdict::is_safe));
    let findings = health_verdict.iter().flat_map(|verdict| &verdict.findings);
    let obstacles = stop_verdict.iter().flat_map(|verdict| &verdict.obstacles).map(|obstacle| {
        ClusterStopObstacle { message: &obstacle.message, is_by_design: obstacle.is_by_design }
    });

    let cluster_id = call.context.broker.image(|image| image.cluster_id());
    let cluster_id = cluster_id.map(|id| id.to_string()).unwrap_or_default();
    let endpoints = if request.include_fenced_brokers {
        call.context.registered_endpoints()
    } else {
        call.context.live_endpoints()
    };
    let brokers = endpoints.iter().map(|endpoint| DescribeClusterBroker {
        broker_id: endpoint.node.0,
        host: &endpoint.host,
        port: i32::from(endpoint.port),
        rack: endpoint.rack.as_deref(),
        is_fenced: !call.context.broker.is_node_up(endpoint.node),
    });

    Ok(call.reply(&DescribeClusterResponse {
        endpoint_type,
        cluster_id: &cluster_id,
        controller_id: call.context.broker.admin_node().0,
        brokers: brokers.collect(),
        cluster_authorized_operations: authorized_operations::for_cluster(
            call,
            request.include_cluster_authorized_operations,
        ),
        corelog_health: health_verdict.as_ref().map(health_to_wire).unwrap_or_default(),
        corelog_findings: findings.map(finding_to_wire).collect(),
        corelog_verdict: verdict.map_or(0, DescribeClusterResponse::encode_verdict),
        corelog_obstacles: obstacles.collect(),
        corelog_version: health_verdict.as_ref().map_or("", |_| env!("CARGO_PKG_VERSION")),
        corelog_now_ms: health_verdict
            .as_ref()
            .map_or(0, |_| call.context.broker.runtime().wall().0),
        ..Default::default()
    }))
}

/// Checks the cluster's health if the request selects that, and otherwise whether the nodes that it
/// names may stop. Returns at most one verdict.
async fn requested_verdicts(
    call: &KafkaCall,
    request: &DescribeClusterRequest<'_>,
) -> (Option<HealthVerdict>, Option<StopVerdict>) {
    if request.corelog_health {
        (Some(cluster_health(call).await), None)
    } else {
        (None, check_may_stop(call, &stopping_nodes(request)).await)
    }
}

/// Returns the nodes for which the request checks a stop, each once.
fn stopping_nodes(request: &DescribeClusterRequest<'_>) -> Vec<NodeId> {
    let ids = request.corelog_may_stop_all.iter().chain([request.corelog_may_stop]);
    BTreeSet::from_iter(ids.filter(|id| *id >= 0)).into_iter().map(NodeId).collect()
}

/// Checks the ACLs and the endpoint type. Every client may list the brokers, so only corelog's
/// extensions need an ACL.
fn check_request(
    call: &KafkaCall,
    request: &DescribeClusterRequest<'_>,
    endpoint_type: i8,
) -> Result<(), ApiError> {
    if request.corelog_health || !stopping_nodes(request).is_empty() || request.corelog_status != 0
    {
        call.authorizer().authorize_cluster()?;
    }
    endpoint_type_error(endpoint_type)
        .map_or(Ok(()), |(code, message)| Err(ApiError::new(code, message)))
}

/// Returns the error for an endpoint type other than that of brokers.
fn endpoint_type_error(endpoint_type: i8) -> Option<(ErrorCode, &'static str)> {
    match endpoint_type {
        ENDPOINT_TYPE_BROKERS => None,
        ENDPOINT_TYPE_CONTROLLERS => Some((
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            "this is a broker listener: use --bootstrap-server, not --bootstrap-controller",
        )),
        _ => Some((ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, "unknown endpoint type")),
    }
}

/// Builds the response for `corelog top`: the status as JSON, and none of Kafka's fields.
async fn status_reply(call: &KafkaCall, detail: StatusDetail) -> Reply {
    let status = match &call.context.status {
        Some(source) => {
            let rt = call.context.broker.runtime();
            source.status_json(rt, call.session.identity(), detail).await
        }
        None => Ok(String::new()),
    };

    call.reply(&match &status {
        Ok(json) => {
            DescribeClusterResponse { corelog_status: json.as_bytes(), ..Default::default() }
        }
        Err(error) => DescribeClusterResponse {
            error_code: error.code,
            error_message: error.message.as_deref(),
            ..Default::default()
        },
    })
}

/// Checks the cluster's health, and hides the topics that the client may not describe.
async fn cluster_health(call: &KafkaCall) -> HealthVerdict {
    let mut verdict = call.context.broker.cluster_health().await;
    call.context
        .broker
        .image(|image| verdict.hide_topics(image, &|topic| may_describe_topic(call, image, topic)));
    verdict
}

/// Returns whether the client has Describe on a topic. Audits nothing.
fn may_describe_topic(call: &KafkaCall, image: &MetadataImage, topic: &str) -> bool {
    call.authorizer().requiring(RequiredAcls::on_topic(AclOperation::Describe)).is_visible(
        image,
        ResourceType::Topic,
        topic,
    )
}

/// Checks whether `nodes` can be stopped safely. Returns `None` if there is none, or one is
/// unknown.
async fn check_may_stop(call: &KafkaCall, nodes: &[NodeId]) -> Option<StopVerdict> {
    let broker = &call.context.broker;
    if nodes.is_empty()
        || broker.image(|image| nodes.iter().any(|node| image.node(*node).is_none()))
    {
        return None;
    }

    Some(broker.may_stop(nodes, &|image, topic| may_describe_topic(call, image, topic)).await)
}

/// Converts a summary of health findings for the response.
fn finding_to_wire(summary: &FindingSummary) -> ClusterFinding<'_> {
    let partitions = summary.partitions.iter();
    let partitions = partitions
        .map(|(topic, index)| ClusterFindingPartition { topic, partition_index: index.0 });

    ClusterFinding {
        kind: &summary.kind,
        is_problem: summary.severity == Severity::Problem,
        node_id: summary.node.map_or(-1, |node| node.0),
        partitions: partitions.collect(),
        partition_count: i32::try_from(summary.partition_count).unwrap_or(i32::MAX),
        message: &summary.message,
        command: summary.command.as_deref().unwrap_or_default(),
    }
}

/// Converts the health of nodes and partitions for the response to `corelog cluster health`.
fn health_to_wire(verdict: &HealthVerdict) -> ClusterHealth<'_> {
    let health = &verdict.partitions;
    let to_wire = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);

    let nodes = health.nodes.iter().map(|node| ClusterHealthNode {
        node_id: node.node.id.0,
        cores: i32::from(node.node.cores),
        is_reachable: node.is_reachable,
        since_ms: node.since.map_or(-1, |since| since.0),
        leader_count: to_wire(node.leader_count),
        replica_count: to_wire(node.replica_count),
        is_active: node.node.state == NodeState::Active,
    });

    let replica_to_wire = |replica: &OutOfSyncReplica| ClusterHealthReplica {
        node_id: replica.node.0,
        since_ms: replica.since.0,
        has_lost_state: replica.has_lost_state,
    };
    let unhealthy = health.unhealthy_partitions.iter().map(|partition| ClusterHealthPartition {
        topic: &partition.topic,
        partition_index: partition.partition.0,
        leader_id: partition.leader.map_or(-1, |leader| leader.0),
        replica_count: to_wire(partition.replica_count),
        out_of_sync: partition.out_of_sync.iter().map(replica_to_wire).collect(),
    });

    ClusterHealth {
        partitions: to_wire(health.partition_count),
        leaderless: to_wire(health.leaderless),
        under_replicated: to_wire(health.under_replicated),
        nodes: nodes.collect(),
        unhealthy: unhealthy.collect(),
    }
}
