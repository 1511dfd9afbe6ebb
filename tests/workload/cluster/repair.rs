//! A node loses its disk under load: how fast its copies are whole again, and what that costs.

use std::time::Duration;

use corelog_base::PartitionIndex;
use corelog_broker::{AdminReply, AdminRequest, Isolation, OffsetPart, OffsetQuery, PartitionKey};
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource, TopicSpec};
use corelog_rt::timeout;
use corelog_sim::Simulated;

use super::node::{Handle, Node};
use super::run::{Cluster, HEALED_WITHIN};
use super::steady::{Felt, Load, RECORD_EVERY, on_three_nodes};

const PARTITIONS: i32 = 6;
/// Of the records that the topic is filled with, and for how long: 32 MB.
const FILL_BYTES: usize = 40_000;
const FILL_FOR: Duration = Duration::from_secs(4);
/// Of the records that are written meanwhile: 1 MB per second.
const RECORD_BYTES: usize = 5_000;
/// What the node may get per second.
const PERMITTED_BYTES: u64 = 3_000_000;

/// What limits a repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repair {
    /// A rate that an operator has set.
    Limited,
    /// The network. Meanwhile retention moves the start of each log past what the copies are being sent.
    Chased,
}

#[derive(Clone, Copy, Debug)]
pub struct Repaired {
    pub before: Felt,
    pub meanwhile: Felt,
    /// What the node has got per second, of what it may get.
    pub rate_percent: u64,
    /// What it has written, of all that its copies had to hold. More than all means that some came twice.
    pub written_percent: u64,
}

/// # Panics
/// If a record is refused, the node leads what it doesn't hold, or its copies never become whole.
pub fn repair(seed: u64, repair: Repair) -> Repaired {
    on_three_nodes(seed, async move |cluster, _| {
        let rt = &cluster.rt;
        let node = &cluster.nodes[seed as usize % 3];
        let keys = make_topic(&cluster).await;
        let fill = Load::new(&cluster, &keys, FILL_BYTES);
        fill.during(rt.sleep(FILL_FOR)).await;
        node.kill();
        node.replace_disk();
        limit(&cluster, node, repair).await;
        let before = Load::new(&cluster, &keys, RECORD_BYTES);
        before.during(rt.sleep(600 * RECORD_EVERY)).await;
        let meanwhile = Load::new(&cluster, &keys, RECORD_BYTES);
        let began = rt.now();
        meanwhile.during(mend(&cluster, node, &keys, repair)).await;
        let took_ms = rt.now().since(began).as_millis() as u64;
        let held_bytes = fill.count() * FILL_BYTES as u64
            + (before.count() + meanwhile.count()) * RECORD_BYTES as u64;
        let log = node.broker(0).expect("it serves").stats().log;
        let written_bytes = log.settled_bytes_written + log.bulk_bytes_written;
        Repaired {
            before: before.felt(),
            meanwhile: meanwhile.felt(),
            rate_percent: 100 * (held_bytes * 1_000 / took_ms) / PERMITTED_BYTES,
            written_percent: 100 * written_bytes / held_bytes,
        }
    })
}

pub(super) async fn make_topic(cluster: &Cluster) -> Vec<PartitionKey> {
    let configs = [("durability", "disk"), ("segment.bytes", "1048576")];
    let topic = TopicSpec {
        name: "filled".into(),
        partitions: PARTITIONS,
        replication: 3,
        assignments: Vec::new(),
        configs: configs.map(|(k, v)| (k.into(), Some(v.into()))).into(),
    };
    let request = AdminRequest::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let AdminReply::Created(mut created) = cluster.admin(request).await else {
        panic!("a creation is answered by what was created")
    };
    let topic = created.remove(0).expect("the topic is created").id;
    let key = |partition| PartitionKey { topic, partition };
    (0..PARTITIONS).map(PartitionIndex).map(key).collect()
}

async fn limit(cluster: &Cluster, node: &Node, repair: Repair) {
    match repair {
        Repair::Limited => {
            let rate = ("follower.replication.throttled.rate", PERMITTED_BYTES);
            set(cluster, ConfigResource::Brokers, rate).await;
        }
        Repair::Chased => cluster.rt.sim().links(|links| {
            for other in cluster.nodes.iter().filter(|other| other.id != node.id) {
                links.slow(other.host.index(), node.host.index(), PERMITTED_BYTES / 2);
            }
        }),
    }
}

/// Starts the node, and waits until its copies are whole.
async fn mend(cluster: &Cluster, node: &Node, keys: &[PartitionKey], repair: Repair) {
    let rt = &cluster.rt;
    node.start(1, rt);
    node.ready(rt).await;
    if repair == Repair::Chased {
        let topic = ConfigResource::Topic("filled".into());
        set(cluster, topic, ("retention.bytes", 1)).await;
    }
    let broker = node.broker(0).expect("it serves");
    let whole = async {
        while node.is_wounded() {
            let leads = |key: &&PartitionKey| broker.leadership(**key).leader == Some(node.id);
            let mut led = keys.iter().filter(leads);
            let lacks = |key| broker.missing(key).iter().any(|copy| copy.node == node.id);
            assert!(!led.any(|key| lacks(*key)), "it leads what it lacks");
            rt.sleep(RECORD_EVERY).await;
        }
        if repair == Repair::Chased {
            assert!(is_trimmed(cluster, keys[0]).await, "retention is at work");
        }
        node.hears_that_all_is_well(rt).await;
    };
    let whole = timeout(rt, HEALED_WITHIN, whole).await;
    whole.expect("the copies become whole");
}

/// Whether the partition's leader has given up its first records.
async fn is_trimmed(cluster: &Cluster, key: PartitionKey) -> bool {
    let part = OffsetPart {
        key,
        isolation: Isolation::Uncommitted,
        leader_epoch: None,
        query: OffsetQuery::Earliest,
    };
    for node in &cluster.nodes {
        let ask = |broker: Handle| async move { broker.list_offsets(vec![part]).await };
        let found = node.call(&cluster.rt, HEALED_WITHIN, ask).await;
        if let Some(Ok(start)) = found.and_then(|mut found| found.pop()) {
            return start.offset.0 > 0;
        }
    }
    false
}

async fn set(cluster: &Cluster, resource: ConfigResource, (name, value): (&str, u64)) {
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
    let is_set = matches!(&reply, AdminReply::Done(done) if done.iter().all(Result::is_ok));
    assert!(is_set, "{name}: {reply:?}");
}
