//! The workloads `repair` and `chase`: a node loses its disk under load. They measure the speed and
//! the cost of rebuilding its replicas.

use std::time::Duration;

use corelog_base::PartitionIndex;
use corelog_broker::{AdminReply, AdminRequest, Isolation, OffsetPart, OffsetQuery, PartitionKey};
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource, TopicSpec};
use corelog_rt::timeout;
use corelog_sim::Simulated;

use super::node::{Handle, Node};
use super::run::{Cluster, HEALED_WITHIN};
use super::steady::{Felt, Load, RECORD_EVERY, on_three_nodes};

const PARTITIONS/*>PARTITION_COUNT*/: i32 = 6;
/// The size of the records that fill the topic before the disk is lost.
const FILL_BYTES/*>FILL_RECORD_BYTES*/: usize = 40_000;
/// How long the topic is filled, which yields 32 MB.
const FILL_FOR/*>FILL_DURATION*/: Duration = Duration::from_secs(4);
/// The size of the records that are produced during the repair, which yields 1 MB per second.
const RECORD_BYTES: usize = 5_000;
/// The rate at which the node under repair may receive data.
const PERMITTED_BYTES/*>REPAIR_BYTES_PER_SECOND_MAX*/: u64 = 3_000_000;

/// The bottleneck of a repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repair/*>RepairLimit*/ {
    /// A replication throttle that the operator has set.
    Limited/*>Throttle*/,
    /// A slow network. Meanwhile retention moves each log start past the records that are being
    /// sent.
    Chased/*>NetworkWithRetention*/,
}

/// The measurements of one repair.
#[derive(Clone, Copy, Debug)]
pub struct Repaired/*>RepairReport*/ {
    /// The produce latency before the repair, while the node is down.
    pub before/*>latency_before*/: Felt,
    /// The produce latency during the repair.
    pub meanwhile/*>latency_during*/: Felt,
    /// The rate at which the node received data, as a percentage of the permitted rate.
    pub rate_percent: u64,
    /// The bytes that the node wrote, as a percentage of the size of its replicas. Over 100 means
    /// that some data was sent twice.
    pub written_percent: u64,
}

/// Replaces the disk of one of three nodes under load, and measures the rebuild of its replicas.
///
/// # Panics
/// If a record is refused, the node leads a partition that it lacks, or its replicas never get in
/// sync.
pub fn repair/*>measure_repair*/(seed: u64, repair_limit: Repair) -> Repaired {
    on_three_nodes(seed, async move |cluster, _| {
        let rt = &cluster.rt;
        let node = &cluster.nodes[seed as usize % 3];
        let keys = make_topic(&cluster).await;
        let fill = Load::new(&cluster, &keys, FILL_BYTES);
        fill.during(rt.sleep(FILL_FOR)).await;
        node.kill();
        node.replace_disk();
        limit(&cluster, node, repair_limit).await;
        let load_before = Load::new(&cluster, &keys, RECORD_BYTES);
        // A percentile needs at least 500 records.
        load_before.during(rt.sleep(600 * RECORD_EVERY)).await;
        let load_during = Load::new(&cluster, &keys, RECORD_BYTES);
        let started_at = rt.now();
        load_during.during(mend(&cluster, node, &keys, repair_limit)).await;
        let elapsed_ms = rt.now().since(started_at).as_millis() as u64;
        let replica_bytes = fill.count() * FILL_BYTES as u64
            + (load_before.count() + load_during.count()) * RECORD_BYTES as u64;
        let log_stats = node.broker(0).expect("the node is serving").stats().log;
        let written_bytes = log_stats.settled_bytes_written + log_stats.bulk_bytes_written;
        Repaired {
            before: load_before.felt(),
            meanwhile: load_during.felt(),
            rate_percent: 100 * (replica_bytes * 1_000 / elapsed_ms) / PERMITTED_BYTES,
            written_percent: 100 * written_bytes / replica_bytes,
        }
    })
}

/// Creates a topic with six partitions, three replicas and segments of 1 MiB. Returns its
/// partitions.
pub(super) async fn make_topic/*>create_replicated_topic*/(cluster: &Cluster) -> Vec<PartitionKey> {
    let configs = [("durability", "disk"), ("segment.bytes", "1048576")];
    let topic = TopicSpec {
        name: "filled".into(),
        partitions: PARTITIONS,
        replication: 3,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.into(), Some(value.into()))).into(),
    };
    let request = AdminRequest::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let AdminReply::Created(mut created) = cluster.admin(request).await else {
        panic!("unexpected reply to CreateTopics")
    };
    let topic = created.remove(0).expect("the topic is created").id;
    let key = |partition| PartitionKey { topic, partition };
    (0..PARTITIONS).map(PartitionIndex).map(key).collect()
}

/// Limits the rate at which `node` receives data, by a throttle or by slow links.
async fn limit/*>limit_repair_rate*/(cluster: &Cluster, node: &Node, repair_limit: Repair) {
    match repair_limit {
        Repair::Limited => {
                        let name = "follower.replication.throttled.rate";
                        set(cluster, ConfigResource::Brokers, name, PERMITTED_BYTES).await;
        }
        Repair::Chased => cluster.rt.sim().links(|links| {
            // Each of the two senders gets half of the rate.
            for other in cluster.nodes.iter().filter(|other| other.id != node.id) {
                links.slow(other.host.index(), node.host.index(), PERMITTED_BYTES / 2);
            }
        }),
    }
}

/// Starts the node, and waits until its replicas are in sync.
async fn mend/*>rebuild_node*/(cluster: &Cluster, node: &Node, keys: &[PartitionKey], repair_limit: Repair) {
    let rt = &cluster.rt;
    node.start(1, rt);
    node.ready(rt).await;
    if repair_limit == Repair::Chased {
        let topic = ConfigResource::Topic("filled".into());
        set(cluster, topic, "retention.bytes", 1).await;
    }
    let broker = node.broker(0).expect("the node is serving");
    let in_sync = async {
        while node.is_wounded() {
            let leads = |key: &&PartitionKey| broker.leadership(**key).leader == Some(node.id);
            let mut led = keys.iter().filter(leads);
            let lacks = |key| broker.missing(key).iter().any(|replica| replica.node == node.id);
            assert!(!led.any(|key| lacks(*key)), "an out-of-sync replica leads");
            rt.sleep(RECORD_EVERY).await;
        }
        if repair_limit == Repair::Chased {
            assert!(is_trimmed(cluster, keys[0]).await, "retention has deleted nothing");
        }
        node.hears_that_all_is_well(rt).await;
    };
    let in_sync = timeout(rt, HEALED_WITHIN, in_sync).await;
    in_sync.expect("the replicas get in sync");
}

/// Returns whether the partition's log start offset is above 0.
async fn is_trimmed(cluster: &Cluster, key: PartitionKey) -> bool {
    let part = OffsetPart {
        key,
        isolation: Isolation::Uncommitted,
        leader_epoch: None,
        query: OffsetQuery::Earliest,
    };
    for node in &cluster.nodes {
        let request = |broker: Handle| async move { broker.list_offsets(vec![part]).await };
        let results = node.call(&cluster.rt, HEALED_WITHIN, request).await;
        if let Some(Ok(start)) = results.and_then(|mut results| results.pop()) {
            return start.offset.0 > 0;
        }
    }
    false
}

/// Sets one numeric setting of a topic or of all brokers, and asserts that this succeeds.
async fn set/*>set_config*/(cluster: &Cluster, resource: ConfigResource, name: &str, value: u64) {
    let change = ConfigChange {
        name: name.into(),
        operation: ConfigOperation::Set,
        value: Some(value.to_string()),
    };
    let request = AdminRequest::AlterConfigs {
        resources: vec![(resource, vec![change])],
        replace: false,
        validate_only: false,
    };
    let reply = cluster.admin(request).await;
    let is_set = matches!(&reply, AdminReply::Done(results) if results.iter().all(Result::is_ok));
    assert!(is_set, "{name}: {reply:?}");
}
