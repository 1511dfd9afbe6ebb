//! The commands that give up lost nodes: `cluster recover` for one partition, and `log recover` for a whole cluster.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::{AdminRequest, Leaderless, PartitionKey};
use corelog_simkafka::Remains;

use super::ledger::{Ledger, Nodes};
use super::machine::{Machine, PATIENCE};
use super::scene::Scene;
use super::topics::Topic;
use super::{audit, harm};
use crate::cluster::node::Handle;

/// `cluster recover`, naming the nodes that the command lists. The operator may be wrong about them: they may only be
/// down or cut off.
pub(super) async fn recover_partition(scene: &Scene, topic: Topic) {
    let (key, Some(machine)) = (scene.key(topic), scene.any_serving()) else {
        return;
    };
    let look = |broker: Handle| what_is_left(broker, key);
    let Some(Some(left)) = machine.call(&scene.rt, 4 * PATIENCE, look).await else {
        return;
    };
    let survivor = left.survivor().cloned();
    let with = survivor
        .as_ref()
        .map(|one| (one.replica.node, &one.offsets));
    let lost: Nodes = left.lost.iter().copied().collect();
    scene.tell(format!("recover {topic:?} with {with:?}; lost: {lost:?}"));
    let is_away = |node: &NodeId| machine.broker().is_none_or(|b| !b.can_reach(*node));
    let away: Nodes = lost.iter().copied().filter(is_away).collect();
    audit::give_up(scene, topic, &lost, &away);
    let survive =
        |broker: Handle| async move { broker.survive(key, survivor.as_ref(), PATIENCE).await };
    let done = machine.call(&scene.rt, PATIENCE, survive).await;
    if done != Some(Ok(())) {
        scene.tell(format!("  not done: {done:?}"));
    }
}

/// The steps of the unclean election in `corelog_front`. None if it is refused.
async fn what_is_left(broker: Handle, key: PartitionKey) -> Option<Leaderless> {
    let rt = broker.runtime();
    let left = broker.leaderless(key).await.ok()?;
    if broker.led_by(key).is_some() || left.survivor().is_none() && !left.is_empty() {
        return None;
    }
    if let Some(survivor) = left.survivor() {
        while !broker.has_read(key, survivor).await {
            rt.sleep(Duration::from_millis(20)).await;
        }
    }
    let now = broker.leaderless(key).await.ok()?;
    let chosen = |left: &Leaderless| left.survivor().map(|one| one.replica);
    let is_same = chosen(&now) == chosen(&left) && now.lost == left.lost;
    let is_led = broker.stays_led(key, rt.now() + PATIENCE).await;
    (is_same && !is_led).then_some(left)
}

/// `log recover --lost` on the first machine that has the metadata. All other disks are emptied, and those machines
/// stay down. False if no machine has the metadata.
pub(super) async fn recover_alone(scene: &Scene) -> bool {
    let mut candidates = scene.machines_that(|machine| !machine.is_blank());
    while !candidates.is_empty() {
        let machine = candidates.remove(scene.below(candidates.len() as u64) as usize);
        harm::kill(scene, &machine);
        // No timer of an earlier fault starts it meanwhile.
        machine.state.with(|state| state.turn += 1);
        machine.host.disk(|disk| disk.faults.capacity_bytes = None);
        match machine.recover(None).await {
            // A node that has only just joined may not have heard of the topics. Nobody would choose it.
            Ok(remains) if remains.partitions.len() < Topic::ALL.len() => {}
            Ok(remains) => {
                go_on_alone(scene, &machine, remains).await;
                return true;
            }
            Err(why) => scene.tell(format!("log recover on {}: {why}", machine.id)),
        }
    }
    false
}

async fn go_on_alone(scene: &Scene, machine: &Machine, remains: Remains) {
    scene.tell(format!(
        "log recover on {}, which goes on alone",
        machine.id
    ));
    for other in scene.machines_that(|other| other.id != machine.id) {
        other.state.with(|state| state.turn += 1);
        match other.is_blank() {
            false => harm::lose_disk(scene, &other),
            true => other.wipe(),
        }
    }
    let lost = remains.others.iter().map(|(node, _)| node.0).collect();
    let written = machine.recover(Some(lost)).await.map(drop);
    assert_eq!(written, Ok(()), "log recover fails on node {}", machine.id);
    scene
        .ledger
        .with(|ledger| ledger.members = Nodes::from([machine.id]));
    metadata_went_back(scene);
    harm::start(scene, machine);
}

/// The cluster goes on from an earlier state of its metadata.
pub(super) fn metadata_went_back(scene: &Scene) {
    scene.ledger.with(Ledger::reopen_permits);
    scene.notes.with(|notes| notes.recency = Default::default());
}

/// Whether the metadata has a leader. Without one, `cluster recover` refuses.
pub(super) async fn has_controller(scene: &Scene) -> bool {
    for _ in 0..5 {
        if scene.ask(AdminRequest::ReserveProducerIds).await.is_some() {
            return true;
        }
        scene.sleep_ms(500).await;
    }
    false
}
