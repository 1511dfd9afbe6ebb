//! What an operator does to a cluster by commands and files.

use std::time::Duration;

use corelog_base::{NodeId, Offset, PartitionIndex};
use corelog_broker::{AdminReply, AdminRequest, TrimPart};
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource, NodeState, Reassignment};

use super::harm;
use super::ledger::Permit;
use super::machine::{Machine, PATIENCE};
use super::scene::Scene;
use super::topics::{File, Topic};
use crate::cluster::node::Handle;

/// A `retention.bytes` from here on lets nothing go. Each change of settings has its own, which tells it from others.
const SERIAL_BYTES: u64 = 1 << 40;

/// Starts a blank machine with this file, and waits a while for it.
pub(super) async fn add_node(scene: &Scene, file: File) {
    let members = scene.ledger.with(|ledger| ledger.members.clone());
    let is_spare = |m: &Machine| !members.contains(&m.id) && !m.is_running() && m.is_blank();
    let Some(machine) = scene.machines_that(is_spare).into_iter().next() else {
        return;
    };
    scene.tell(format!("add {} with the file {file:?}", machine.id));
    machine.state.with(|state| state.file = file);
    if scene.notes.with(|notes| notes.is_heavy) {
        fill_metadata(scene).await;
        harm::slow_network(scene, &machine);
    }
    harm::start(scene, &machine);
    scene.wait_until(PATIENCE, || machine.is_serving()).await;
    scene.look();
}

/// Writes 1.5 MB of settings for a group that nobody uses, so that a replica of the metadata needs many appends to catch up.
async fn fill_metadata(scene: &Scene) {
    for round in 0..50 {
        let change = ConfigChange {
            name: "consumer.session.timeout.ms".into(),
            operation: ConfigOperation::Set,
            value: Some((50_000 + round).to_string()),
        };
        let request = AdminRequest::AlterConfigs {
            resources: vec![(ConfigResource::Group("g".repeat(30_000)), vec![change])],
            replace: false,
            validate_only: false,
        };
        match scene.ask(request).await {
            Some(reply) => assert_eq!(reply, AdminReply::Done(vec![Ok(())])),
            None => return,
        }
    }
}

/// `topic alter --replicas`.
pub(super) async fn set_replicas(scene: &Scene, topics: &[Topic], count: usize) {
    let named = topics.iter().map(|topic| (topic.name(), count as u16));
    let request = AdminRequest::SetCopies(named.collect());
    scene
        .command(format!("{count} replicas for {topics:?}"), request)
        .await;
}

pub(super) async fn set_state(scene: &Scene, node: NodeId, state: NodeState) -> bool {
    let request = AdminRequest::SetNodeState { node, state };
    scene
        .command(format!("node {node} is to be {state:?}"), request)
        .await
}

/// The documented steps that make a cluster smaller.
pub(super) async fn remove_node(scene: &Scene, node: NodeId) {
    scene
        .machine(node)
        .state
        .with(|state| state.may_leave = true);
    drain(scene, node).await;
    set_state(scene, node, NodeState::Leaving).await;
}

/// Topics with a replica on each node get one less.
pub(super) async fn drain(scene: &Scene, node: NodeId) {
    let left = scene.members().len().saturating_sub(1);
    set_state(scene, node, NodeState::Draining).await;
    let mut larger = Topic::ALL.to_vec();
    scene
        .ledger
        .with(|ledger| larger.retain(|t| ledger.of(*t).assignment.target.len() > left));
    if !larger.is_empty() && left > 0 {
        set_replicas(scene, &larger, left).await;
    }
}

/// Names nodes for a partition, or cancels its move.
pub(super) async fn reassign(scene: &Scene, topic: Topic) {
    let mut nodes: Vec<NodeId> = scene.members().iter().map(|machine| machine.id).collect();
    let count = 1 + scene.below(3) as usize;
    while nodes.len() > count {
        nodes.remove(scene.below(nodes.len() as u64) as usize);
    }
    let nodes = scene.chance(850).then_some(nodes);
    let what = format!("move {topic:?} to {nodes:?}");
    let request = AdminRequest::Reassign {
        partitions: vec![Reassignment {
            topic: topic.name(),
            partition: PartitionIndex(0),
            nodes,
        }],
        keeps_count: false,
    };
    scene.command(what, request).await;
}

/// Gives the request and its `retention.bytes`.
fn alter(scene: &Scene, retention_ms: &str, policy: &str) -> (AdminRequest, String) {
    let serial = (SERIAL_BYTES + scene.rt.now().0).to_string();
    let values = [
        ("retention.ms", retention_ms),
        ("cleanup.policy", policy),
        ("retention.bytes", &serial),
    ];
    let changes = values.map(|(name, value)| ConfigChange {
        name: name.into(),
        operation: ConfigOperation::Set,
        value: Some(value.into()),
    });
    let request = AdminRequest::AlterConfigs {
        resources: vec![(ConfigResource::Topic(Topic::Altered.name()), changes.into())],
        replace: false,
        validate_only: false,
    };
    (request, serial)
}

/// Lets records of [`Topic::Altered`] go, by age or by compaction.
pub(super) async fn lower_retention(scene: &Scene) {
    let compacts = scene.chance(400);
    scene.ledger.with(|ledger| match compacts {
        true => ledger.of(Topic::Altered).compaction = Permit::Open,
        false => ledger.of(Topic::Altered).retention = Permit::Open,
    });
    let (retention_ms, policy) = if compacts {
        ("-1", "compact")
    } else {
        ("300", "delete")
    };
    let (request, serial) = alter(scene, retention_ms, policy);
    let what = format!("alter retention.ms={retention_ms} cleanup.policy={policy}");
    if !scene.command(what, request).await {
        scene.notes.with(|notes| notes.unanswered.push(serial));
    }
}

/// From its answer on, [`Topic::Altered`] keeps all new records.
pub(super) async fn lift_retention(scene: &Scene) -> bool {
    let (request, _) = alter(scene, "-1", "delete");
    let is_done = scene
        .command("alter back to keeping all".into(), request)
        .await;
    if is_done {
        scene.ledger.with(|ledger| {
            let altered = ledger.of(Topic::Altered);
            altered.retention.close(scene.rt.now());
            altered.compaction.close(scene.rt.now());
        });
    }
    is_done
}

/// DeleteRecords for some of what was acknowledged.
pub(super) async fn trim(scene: &Scene, topic: Topic) {
    let latest = scene.ledger.with(|ledger| {
        let records = ledger.records.iter().rev();
        records
            .filter(|record| record.topic == topic)
            .find_map(|record| record.offset)
    });
    let (Some(latest), Some(leader)) = (latest, scene.leader(topic)) else {
        return;
    };
    let before = Offset(scene.below(latest.0 as u64 + 1) as i64);
    scene.tell(format!("trim {topic:?} before {before}"));
    let key = scene.ledger.with(|ledger| {
        let partition = ledger.of(topic);
        partition.trimmed = partition.trimmed.max(before);
        partition.key
    });
    let before = Some(before);
    let trim = |broker: Handle| async move { broker.trim(vec![TrimPart { key, before }]).await };
    leader.call(&scene.rt, Duration::from_secs(1), trim).await;
}

/// Restarts a member with another configuration file.
pub(super) async fn edit_file(scene: &Scene, machine: &Machine, file: File) {
    harm::end(scene, machine).await;
    scene.tell(format!("node {} gets the file {file:?}", machine.id));
    machine.state.with(|state| state.file = file);
    scene.notes.with(|notes| notes.is_file_edited = true);
    scene.look();
    harm::start(scene, machine);
}
