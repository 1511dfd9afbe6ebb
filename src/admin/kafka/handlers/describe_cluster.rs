//! DescribeCluster.

use corelog_base::NodeId;
use corelog_broker::{Behind, HealthVerdict, Severity, StopVerdict, Summary};
use corelog_cluster::{LEVEL_OF_SAFETY_RULES, NodeState};
use corelog_front::Reply;
use corelog_front::kafka::handlers::operations;
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_metrics::Detail;
use corelog_wire::kafka::{
    ClusterFinding, ClusterFindingPartition, ClusterHealth, ClusterHealthCopy, ClusterHealthNode,
    ClusterHealthPartition, ClusterStopObstacle, DescribeClusterBroker, DescribeClusterRequest,
    DescribeClusterResponse, ErrorCode,
};

/// Kafka's numbers of endpoints.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = DescribeClusterRequest::decode(call.version, call.body())?;
    let endpoint_type = match call.version {
        0 => BROKERS,
        _ => request.endpoint_type,
    };
    if let Err(fault) = check(call, &request, endpoint_type) {
        return Ok(call.reply(&DescribeClusterResponse {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        }));
    }
    if let Some(detail) = Detail::of_number(request.corelog_status) {
        return Ok(status(call, detail).await);
    }
    let (found, stop) = if request.corelog_health {
        (Some(cluster_health(call, &request).await), None)
    } else {
        (None, may_stop(call, NodeId(request.corelog_may_stop)).await)
    };
    let verdict = found.as_ref().map(HealthVerdict::is_healthy);
    let verdict = verdict.or(stop.as_ref().map(StopVerdict::is_safe));
    let findings = found.iter().flat_map(|found| &found.findings);
    let obstacles = stop.iter().flat_map(|stop| &stop.obstacles);
    let obstacles = obstacles.map(|obstacle| ClusterStopObstacle {
        message: &obstacle.why,
        is_by_design: obstacle.is_by_design,
    });
    let cluster_id = call.context.broker.image(|image| image.cluster_id());
    let cluster_id = cluster_id.map(|id| id.to_string()).unwrap_or_default();
    let endpoints = if request.include_fenced_brokers {
        call.context.registered()
    } else {
        call.context.endpoints()
    };
    let brokers = endpoints.iter().map(|endpoint| DescribeClusterBroker {
        broker_id: endpoint.node.0,
        host: &endpoint.host,
        port: i32::from(endpoint.port),
        rack: endpoint.rack.as_deref(),
        is_fenced: !call.context.broker.is_up(endpoint.node),
    });
    Ok(call.reply(&DescribeClusterResponse {
        endpoint_type,
        cluster_id: &cluster_id,
        controller_id: call.context.broker.admin_node().0,
        brokers: brokers.collect(),
        cluster_authorized_operations: operations::of_cluster(
            call,
            request.include_cluster_authorized_operations,
        ),
        corelog_health: found.as_ref().map(health).unwrap_or_default(),
        corelog_findings: findings.map(finding).collect(),
        corelog_verdict: verdict.map_or(0, DescribeClusterResponse::verdict_of),
        corelog_obstacles: obstacles.collect(),
        corelog_version: found.as_ref().map_or("", |_| env!("CARGO_PKG_VERSION")),
        corelog_now_ms: found
            .as_ref()
            .map_or(0, |_| call.context.broker.runtime().wall().0),
        ..Default::default()
    }))
}

/// Every client may know the brokers. Only corelog's own questions need an ACL.
fn check(call: &Call, request: &DescribeClusterRequest, endpoint_type: i8) -> Result<(), Fault> {
    if request.corelog_health || request.corelog_may_stop >= 0 || request.corelog_status != 0 {
        call.rights().cluster()?;
    }
    refusal(endpoint_type).map_or(Ok(()), |(code, why)| Err(Fault::new(code, why)))
}

fn refusal(endpoint_type: i8) -> Option<(ErrorCode, &'static str)> {
    match endpoint_type {
        BROKERS => None,
        CONTROLLERS => Some((
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            "this is a broker listener: use --bootstrap-server, not --bootstrap-controller",
        )),
        _ => Some((
            ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
            "no such type of endpoint",
        )),
    }
}

/// The answer to `corelog top`. It has none of Kafka's fields.
async fn status(call: &Call, detail: Detail) -> Reply {
    let status = match &call.context.status {
        Some(source) => {
            let rt = call.context.broker.runtime();
            source.status_json(rt, call.session.viewer(), detail).await
        }
        None => Ok(String::new()),
    };
    call.reply(&match &status {
        Ok(json) => DescribeClusterResponse {
            corelog_status: json.as_bytes(),
            ..Default::default()
        },
        Err(fault) => DescribeClusterResponse {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        },
    })
}

async fn cluster_health(call: &Call, request: &DescribeClusterRequest) -> HealthVerdict {
    let mut verdict = call.context.broker.cluster_health().await;
    let mut findings = verdict.findings.iter();
    // Clients before 0.2.0 read no findings. This count is the only way to make them say "not healthy".
    if findings.any(|finding| finding.severity == Severity::Problem) && !request.corelog_findings {
        verdict.partitions.under_replicated = verdict.partitions.under_replicated.max(1);
    }
    verdict
}

/// None if there is no such node, or if some node runs a version that can't say how it is. The client then judges by
/// the metadata, so that a rolling upgrade can go on.
async fn may_stop(call: &Call, node: NodeId) -> Option<StopVerdict> {
    let broker = &call.context.broker;
    let can_say = broker.image(|image| {
        image.node(node).is_some()
            && image
                .nodes()
                .all(|n| *n.versions.end() >= LEVEL_OF_SAFETY_RULES)
    });
    if can_say {
        Some(broker.may_stop(node).await)
    } else {
        None
    }
}

fn finding(summary: &Summary) -> ClusterFinding<'_> {
    let partitions = summary.partitions.iter();
    let partitions = partitions.map(|(topic, index)| ClusterFindingPartition {
        topic,
        partition_index: index.0,
    });
    ClusterFinding {
        kind: &summary.kind,
        is_problem: summary.severity == Severity::Problem,
        node_id: summary.node.map_or(-1, |node| node.0),
        partitions: partitions.collect(),
        partition_count: i32::try_from(summary.partition_count).unwrap_or(i32::MAX),
        message: &summary.why,
        command: summary.command.as_deref().unwrap_or_default(),
    }
}

/// The answer to what `corelog cluster health` adds to the question.
fn health(verdict: &HealthVerdict) -> ClusterHealth<'_> {
    let found = &verdict.partitions;
    let count = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    let nodes = found.nodes.iter().map(|node| ClusterHealthNode {
        node_id: node.node.id.0,
        cores: i32::from(node.node.cores),
        is_reachable: node.is_reachable,
        since_ms: node.since.map_or(-1, |since| since.0),
        leads: count(node.leads),
        holds: count(node.holds),
        is_active: node.node.state == NodeState::Active,
    });
    let copy = |copy: &Behind| ClusterHealthCopy {
        node_id: copy.node.0,
        since_ms: copy.since.0,
        has_forgotten: copy.has_forgotten,
    };
    let lacking = found.lacking.iter().map(|lacking| ClusterHealthPartition {
        topic: &lacking.topic,
        partition_index: lacking.partition.0,
        leader_id: lacking.leader.map_or(-1, |leader| leader.0),
        copies: count(lacking.copies),
        behind: lacking.behind.iter().map(copy).collect(),
    });
    ClusterHealth {
        partitions: count(found.partitions),
        leaderless: count(found.leaderless),
        under_replicated: count(found.under_replicated),
        nodes: nodes.collect(),
        lacking: lacking.collect(),
    }
}
