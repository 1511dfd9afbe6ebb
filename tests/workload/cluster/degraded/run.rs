//! One run: a few seconds without a fault, the long time with it, and the recovery.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::Random;
use corelog_broker::PartitionKey;
use corelog_rt::{Shared, timeout};
use corelog_sim::Sim;

use super::answers::{Answers, Questions};
use super::bounds::{WRITTEN_BYTES, kill_and_weigh, watch_disks};
use super::load::{Load, RECORD_BYTES};
use super::victim::{LASTING_FAULTS, Victim};
use crate::cluster::logging;
use crate::cluster::nemesis::{self, Fault};
use crate::cluster::run::{Cluster, HEALED_WITHIN, Setting};

/// The load before the fault.
const BEFORE: Duration = Duration::from_secs(3);
/// Nobody can know of a fault at once. Nodes notice a silent peer after 1.2 s, and a replica that lags after 2 s.
/// Leaders tell the others once per second.
const NOTICED_WITHIN: Duration = Duration::from_secs(4);
/// The load after the fault, while the victim catches up.
const AFTER: Duration = Duration::from_secs(4);

/// What a seed went through.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Endured {
    pub trace_hash: u64,
    pub fault: Fault,
    pub nodes: usize,
    pub acknowledged: usize,
    /// How long the slowest operation of a client took.
    pub longest: Duration,
    /// The most that one replica has taken of a disk.
    pub replica_bytes: u64,
    /// The most that a node held per core at the end of the fault. None in the runs that kill no node for that.
    pub memory_bytes: Option<u64>,
    pub answers: Answers,
}

/// Runs one seed. `held_bytes` says how much memory this thread holds, by an allocator that counts.
///
/// # Panics
/// If a property does not hold.
pub fn degraded(seed: u64, held_bytes: fn() -> isize) -> Endured {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = logging::if_asked(&sim);
    let nodes = if sim.fork_random().chance(250) { 5 } else { 3 };
    let (cluster, _) = Cluster::new(&sim, &Setting::bounded(nodes));
    let bed = cluster.bed.clone();
    let victim = Rc::new(Victim {
        node: bed.any_node().clone(),
        fault: LASTING_FAULTS[seed as usize % LASTING_FAULTS.len()],
        is_faulty: false.into(),
    });
    let endured = bed.run(endure(cluster, victim, held_bytes));
    Endured {
        trace_hash: sim.trace_hash(),
        ..endured
    }
}

async fn endure(mut cluster: Cluster, victim: Rc<Victim>, held_bytes: fn() -> isize) -> Endured {
    let bed = cluster.bed.clone();
    let rt = &bed.rt;
    let nodes = &bed.nodes;
    let mut random = Random::new(cluster.random.next_u64());
    let keys = form(&mut cluster, &mut random).await;
    let load = Load::new(cluster.cx(keys, false));
    let largest = Shared::new(0);
    rt.spawn(watch_disks(
        load.cx.clone(),
        Rc::clone(&victim),
        largest.clone(),
    ));
    let mut questions = Questions {
        load: &load,
        victim: &victim,
        bed: &bed,
        answers: Answers::default(),
    };
    let mut clients = load.start();
    // In the other runs, not even the topic of the groups' offsets exists before the fault.
    if random.chance(700) {
        rt.sleep(BEFORE).await;
    }
    victim.is_faulty.set(true);
    nemesis::inflict(&&bed, &victim.node, victim.fault);
    let before = load.counts();
    rt.sleep(NOTICED_WITHIN).await;
    let is_enough = |(now, then): (&u64, &u64)| (now - then) * RECORD_BYTES >= WRITTEN_BYTES;
    let is_written = || load.counts().iter().zip(&before).all(is_enough);
    questions.work_until(is_written).await;
    let mut memory_bytes = None;
    if random.chance(500) {
        clients.close().await;
        memory_bytes = nodes
            .iter()
            .map(|node| kill_and_weigh(node, held_bytes))
            .max();
        assert!(memory_bytes > Some(0), "no allocator counts");
    }
    heal(&cluster, &victim);
    if clients.is_closed() {
        clients = load.start();
    }
    let until = rt.now() + AFTER;
    questions.work_until(|| rt.now() >= until).await;
    let said = timeout(rt, HEALED_WITHIN, questions.wait_for_yes()).await;
    assert!(
        said.is_ok(),
        "the answer stays 'no' after healing: {:?}",
        nodes[0].health()
    );
    clients.close().await;
    cluster.all_ready().await;
    cluster.judge(&load.cx, false).await;
    Endured {
        trace_hash: 0,
        fault: victim.fault,
        nodes: nodes.len(),
        acknowledged: load
            .cx
            .history
            .with(|history| history.counts().acknowledged),
        longest: load.longest.with(|longest| *longest),
        replica_bytes: largest.with(|largest| *largest),
        memory_bytes,
        answers: questions.answers,
    }
}

fn heal(cluster: &Cluster, victim: &Victim) {
    victim.is_faulty.set(false);
    nemesis::heal(&cluster.bed);
    // A start that has failed for a full disk is repeated, too.
    for node in cluster.nodes.iter().filter(|node| !node.is_serving()) {
        node.kill();
        node.restart(&cluster.rt);
    }
}

/// Starts the nodes on one or two cores each, and creates the topics.
async fn form(cluster: &mut Cluster, random: &mut Random) -> Vec<PartitionKey> {
    for node in &cluster.nodes {
        node.start(1 + random.below(2) as u16, &cluster.rt);
    }
    let keys = cluster.found().await;
    cluster.all_ready().await;
    keys
}
