//! The commands that give up lost nodes: `cluster recover` for one partition, and `log recover` for a whole cluster.

use corelog_base::{CoreId, Random};
use corelog_broker::Remains;
use corelog_log::Options;
use corelog_sim::SimRuntime;

use super::entry::{Papers, Roll};
use super::ledger::{Ledger, Nodes};
use super::machine::{CLUSTER, Machine, PATIENCE, log_options};
use super::scene::Scene;
use super::topics::Topic;
use super::{audit, harm};
use crate::cluster::node::{Handle, on};
use crate::placement::find_as_it_is;

/// `cluster recover`, naming the nodes that the command lists and that can't be reached. The operator may be wrong
/// about them: they may only be down or cut off.
pub(super) async fn recover_partition(scene: &Scene, topic: Topic) {
    let (key, Some(machine)) = (scene.key(topic), scene.any_serving()) else {
        return;
    };
    let look = |broker: Handle| async move {
        let left = broker.leaderless(key).await.ok()?;
        let survivor = left.survivor().filter(|_| broker.led_by(key).is_none())?;
        let lost = left.lost.iter().copied();
        let lost: Nodes = lost.filter(|node| !broker.can_reach(*node)).collect();
        Some((survivor.clone(), lost))
    };
    let Some(Some((survivor, lost))) = machine.call(&scene.rt, 3 * PATIENCE, look).await else {
        return;
    };
    let (node, offsets) = (survivor.replica.node, &survivor.offsets);
    scene.tell(format!(
        "recover {topic:?} with {offsets:?} of node {node}; lost: {lost:?}"
    ));
    audit::give_up(scene, topic, &lost);
    let survive = |broker: Handle| async move { broker.survive(key, &survivor, PATIENCE).await };
    let done = machine.call(&scene.rt, PATIENCE, survive).await;
    if done != Some(Ok(())) {
        scene.tell(format!("  not done: {done:?}"));
    }
}

/// `log recover --lost` on the first machine that has the metadata. All other disks are emptied, and those machines
/// stay down. False if no machine has the metadata.
pub(super) async fn recover_alone(scene: &Scene) -> bool {
    let mut candidates = scene.machines_that(|machine| machine.papers().is_some());
    while !candidates.is_empty() {
        let machine = candidates.remove(scene.below(candidates.len() as u64) as usize);
        harm::kill(scene, &machine);
        // No timer of an earlier fault starts it meanwhile.
        machine.state.with(|state| state.life += 1);
        machine.host.disk(|disk| disk.faults.capacity_bytes = None);
        let rt = machine.host.runtime(CoreId(0));
        let looking = on(&rt, look(rt.clone(), machine.clone()));
        match looking.await.expect("nobody ends the command") {
            Ok(remains) => {
                go_on_alone(scene, &machine, remains).await;
                return true;
            }
            Err(why) => scene.tell(format!("log recover on {}: {why}", machine.id)),
        }
    }
    false
}

fn options() -> Options {
    Options {
        disk_reserve_bytes: 0,
        ..log_options(&mut Random::new(0))
    }
}

async fn look(rt: SimRuntime, machine: Machine) -> Result<Remains, String> {
    let (placement, _) = find_as_it_is(&rt).await.map_err(|e| e.to_string())?;
    let remains = Remains::look(&rt, machine.id, options(), placement.journals()).await?;
    // A node that has only just joined may not have heard of the topics. Nobody would choose it.
    match remains.list().len() >= Topic::ALL.len() {
        true => Ok(remains),
        false => Err("it lists too few topics".into()),
    }
}

async fn go_on_alone(scene: &Scene, machine: &Machine, remains: Remains) {
    scene.tell(format!(
        "log recover on {}, which goes on alone",
        machine.id
    ));
    for other in scene.machines_that(|other| other.id != machine.id) {
        other.state.with(|state| state.life += 1);
        match other.papers() {
            Some(_) => harm::lose_disk(scene, &other),
            None => other.wipe(),
        }
    }
    let me = machine
        .papers()
        .and_then(|papers| papers.roll.replica(machine.id));
    let me = me.expect("a data directory names its own node");
    let rt = machine.host.runtime(CoreId(0));
    let writing = on(&rt.clone(), async move {
        let (placement, scan) = find_as_it_is(&rt).await.map_err(|e| e.to_string())?;
        let shares = placement.share_out(scan);
        remains
            .go_on_alone(&rt, (CLUSTER, me), options(), shares)
            .await
    });
    let written = writing.await.expect("nobody ends the command");
    assert_eq!(written, Ok(()), "log recover fails on node {}", machine.id);
    let mut papers = Papers::new(Roll::of_voters(vec![me]));
    papers.is_finished = true;
    machine.kill();
    machine.state.with(|state| state.papers = Some(papers));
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
