//! Adds the details of `corelog cluster health` to the status: which partitions are unhealthy, and
//! which ones each finding concerns.

use std::collections::BTreeMap;

use corelog_broker::{Broker, ClusterHealth, HealthVerdict, PartitionKey, UnhealthyPartition};
use corelog_metrics::{ClusterOverview, StatusFinding, StatusResource};
use serde::Serialize;
use serde_json::{Value, json};

use super::collector::StatusSnapshot;
use super::findings::FindingsRound;
use super::permission::ViewerPermissions;
use super::topology::status_finding;

/// The numbers of one topic's unhealthy partitions. An offline partition is not counted again.
#[derive(Clone, Copy, Default, PartialEq, Serialize)]
pub(super) struct TopicHealth {
    offline: u32,
    under_replicated: u32,
}

impl TopicHealth {
    /// Returns the counts of the unhealthy topics, by name. Runs on a core. The list in `health`
    /// doesn't suffice, because it is truncated.
    pub(super) fn count_all(broker: &Broker, health: &ClusterHealth) -> BTreeMap<String, Self> {
        let mut by_topic = BTreeMap::new();
        if health.unhealthy_partitions.is_empty() {
            return by_topic;
        }

        for topic in broker.shared_image().topics() {
            let mut counts = Self::default();
            for partition in topic.partitions() {
                let key = PartitionKey { topic: topic.id, partition: partition.index };
                if broker.available_leader(key).is_none() {
                    counts.offline += 1;
                } else if !broker.out_of_sync_replicas(key).is_empty() {
                    counts.under_replicated += 1;
                }
            }
            if counts != Self::default() {
                by_topic.insert(topic.name.clone(), counts);
            }
        }

        // Only the list has the partitions that wait for new replicas.
        for listed in health.unhealthy_partitions.iter().filter(|one| one.out_of_sync.is_empty()) {
            let counts = by_topic.entry(listed.topic.clone()).or_default();
            counts.under_replicated += u32::from(listed.leader.is_some());
        }
        by_topic
    }

    /// Returns a key by which one offline partition outweighs any under-replicated ones.
    pub(super) fn severity(self) -> i128 {
        (i128::from(self.offline) << u32::BITS) + i128::from(self.under_replicated)
    }
}

/// Returns `status` as JSON, with the findings and the unhealthy partitions that the viewer may
/// see. Without a `round`, the findings are reported as pending.
pub(super) fn status_with_health(
    mut status: ClusterOverview,
    snapshot: &StatusSnapshot,
    round: Option<FindingsRound>,
    permissions: &ViewerPermissions<'_>,
) -> Value {
    let (findings, pending) = match round {
        Some(round) => (round.findings, round.awaits_elections.then(elections_pending)),
        None => (Vec::new(), Some(StatusFinding::pending())),
    };
    let mut verdict = HealthVerdict { partitions: snapshot.health.clone(), findings };
    let may_describe = |name: &str| permissions.may_describe(StatusResource::Topic(name));
    verdict.hide_topics(&snapshot.image, &may_describe);

    let findings = verdict.findings.iter().cloned().map(status_finding);
    status.findings = findings.chain(pending).collect();

    let mut document = json!(status);
    for (index, finding) in verdict.findings.iter().enumerate() {
        let partitions = finding.partitions.iter().map(|(topic, index)| json!([topic, index.0]));
        document["findings"][index]["partitions"] = partitions.collect();
    }
    document["unhealthy_partitions"] =
        verdict.partitions.unhealthy_partitions.iter().map(partition_json).collect();
    document
}

/// Returns the placeholder for findings that elections are expected to end.
fn elections_pending() -> StatusFinding {
    StatusFinding {
        message: "a node has just stopped or started, so leaders are being elected".to_owned(),
        command: None,
        ..StatusFinding::pending()
    }
}

fn partition_json(partition: &UnhealthyPartition) -> Value {
    let out_of_sync = partition.out_of_sync.iter().map(|replica| {
        json!({
            "node": replica.node.0,
            "since_ms": replica.since.0,
            "has_lost_state": replica.has_lost_state,
        })
    });

    json!({
        "topic": partition.topic,
        "partition": partition.partition.0,
        "leader": partition.leader.map(|node| node.0),
        "replica_count": partition.replica_count,
        "out_of_sync": Vec::from_iter(out_of_sync),
    })
}
