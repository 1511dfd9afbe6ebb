//! Runs one seed: a few seconds without a fault, a long time with it, and the recovery.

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

/// How long clients run before the fault begins.
const BEFORE/*>LOAD_BEFORE_FAULT*/: Duration = Duration::from_secs(3);
/// The time that the cluster gets to detect the fault before its health verdicts are verified.
///
/// Nodes detect a silent peer after 1.2 s, and a lagging replica after 2 s. Leaders report to the
/// other nodes once per second.
const NOTICED_WITHIN/*>FAULT_DETECTION_TIME*/: Duration = Duration::from_secs(4);
/// How long clients run at least after the fault has ended, while the victim catches up.
const AFTER/*>LOAD_AFTER_FAULT*/: Duration = Duration::from_secs(4);

/// The results of one seed of the workload `degraded`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Endured/*>DegradedReport*/ {
    /// The hash of the simulation's trace, which is equal in each replay of a seed.
    pub trace_hash: u64,
    /// The fault that the victim had.
    pub fault: Fault,
    pub nodes/*>node_count*/: usize,
    /// The number of acknowledged writes in the history.
    pub acknowledged: usize,
    /// The duration of the slowest operation of any client.
    pub longest/*>latency_max*/: Duration,
    /// The most disk space that one replica has used.
    pub replica_bytes/*>peak_replica_bytes*/: u64,
    /// The most memory that any node held per core at the end of the fault. `None` if the run did
    /// not kill the nodes to measure it.
    pub memory_bytes: Option<u64>,
    pub answers/*>verdicts*/: Answers,
}

/// Runs one seed of the workload in which one node has a lasting fault. `held_bytes` must return
/// the memory that this thread holds, from a counting allocator.
///
/// # Panics
/// If a property does not hold.
pub fn degraded(seed: u64, held_bytes: fn() -> isize) -> Endured {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = logging::if_asked(&sim);
    let node_count = if sim.fork_random().chance(250) { 5 } else { 3 };
    let (cluster, _) = Cluster::new(&sim, &Setting::bounded(node_count));
    let bed = cluster.bed.clone();
    let victim = Rc::new(Victim {
        node: bed.any_node().clone(),
        fault: LASTING_FAULTS[seed as usize % LASTING_FAULTS.len()],
        is_faulty: false.into(),
    });
    let report = bed.run(endure(cluster, victim, held_bytes));
    Endured {
        trace_hash: sim.trace_hash(),
        ..report
    }
}

/// Forms the cluster, runs clients before, during and after the fault, and checks their history.
/// The caller fills in the report's `trace_hash`.
async fn endure/*>run_with_fault*/(mut cluster: Cluster, victim: Rc<Victim>, held_bytes: fn() -> isize) -> Endured {
    let bed = cluster.bed.clone();
    let rt = &bed.rt;
    let nodes = &bed.nodes;
    let mut random = Random::new(cluster.random.next_u64());
    let keys = form(&mut cluster, &mut random).await;
    let load = Load::new(cluster.cx(keys, false));
    let peak_bytes = Shared::new(0);
    let watcher = watch_disks(load.cx.clone(), Rc::clone(&victim), peak_bytes.clone());
    rt.spawn(watcher);
    let mut checker = Questions {
        load: &load,
        victim: &victim,
        bed: &bed,
        answers: Answers::default(),
    };
    let mut clients = load.start();
    // In the other runs, the fault begins even before the offsets topic exists.
    if random.chance(700) {
        rt.sleep(BEFORE).await;
    }
    victim.is_faulty.set(true);
    nemesis::inflict(&&bed, &victim.node, victim.fault);
    let counts_before = load.counts();
    rt.sleep(NOTICED_WITHIN).await;
    let is_enough = |(now, then): (&u64, &u64)| (now - then) * RECORD_BYTES >= WRITTEN_BYTES;
    let is_written = || load.counts().iter().zip(&counts_before).all(is_enough);
    checker.work_until(is_written).await;
    let mut memory_bytes = None;
    if random.chance(500) {
        clients.close().await;
        memory_bytes = nodes
            .iter()
            .map(|node| kill_and_weigh(node, held_bytes))
            .max();
        assert!(memory_bytes > Some(0), "no counting allocator is installed");
    }
    heal(&cluster, &victim);
    if clients.is_closed() {
        clients = load.start();
    }
    let deadline = rt.now() + AFTER;
    checker.work_until(|| rt.now() >= deadline).await;
    let recovered = timeout(rt, HEALED_WITHIN, checker.wait_for_yes()).await;
    assert!(
        recovered.is_ok(),
        "the verdict stays negative after healing: {:?}",
        nodes[0].health()
    );
    clients.close().await;
    cluster.all_ready().await;
    cluster.judge(&load.cx, false).await;
    let counts = load.cx.history.with(|history| history.counts());
    Endured {
        trace_hash: 0,
        fault: victim.fault,
        nodes: nodes.len(),
        acknowledged: counts.acknowledged,
        longest: load.longest.with(|max| *max),
        replica_bytes: peak_bytes.with(|peak| *peak),
        memory_bytes,
        answers: checker.answers,
    }
}

/// Ends the victim's fault, and restarts each node that isn't serving.
fn heal/*>end_fault*/(cluster: &Cluster, victim: &Victim) {
    victim.is_faulty.set(false);
    nemesis::heal(&cluster.bed);
    // This includes a node whose start has failed on a full disk.
    for node in cluster.nodes.iter().filter(|node| !node.is_serving()) {
        node.kill();
        node.restart(&cluster.rt);
    }
}

/// Starts the nodes on one or two cores each, creates the topics, and returns their partitions.
async fn form/*>form_cluster*/(cluster: &mut Cluster, random: &mut Random) -> Vec<PartitionKey> {
    for node in &cluster.nodes {
        node.start(1 + random.below(2) as u16, &cluster.rt);
    }
    let keys = cluster.found().await;
    cluster.all_ready().await;
    keys
}
