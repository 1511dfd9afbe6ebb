//! A random operator does what the manual lets a person do, and some things that it forbids.
//!
//! Fault model: each round is one [`OperatorStep`] on a cluster of one to five nodes, under a light
//! load. Meanwhile nodes are killed, stopped and frozen. Then the cluster must heal: by itself if
//! the disks of a quorum are intact, and otherwise by the command that `cluster health` names. At
//! the end of a cluster's life, each replica is read by itself.
//!
//! After each step, the cluster must be healthy within 180 s, and every partition must accept a
//! record. Steps that lose a quorum run without load.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Random;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::operator::{ManualRecovery, OperatedCluster, OperatorStep, heal, read_each_replica};
use crate::writer::RecordingProducer;
use crate::{
    Acks, CheckedTopic, ClientLoad, ProducerMode, ScenarioRun, pause, remove_dir_if_exists,
};

/// Rounds with one cluster and its histories.
const ROUNDS_OF_AN_EPOCH: u64 = 25;
const READ_WITHIN: Duration = Duration::from_secs(90);
/// A producer sends about 30 records per second, so that a run can go on for hours beside other
/// work.
const BURST_MAX: u64 = 8;
const BETWEEN_BURSTS_MS_MAX: u64 = 250;

#[derive(Default)]
struct Tally {
    steps: BTreeMap<OperatorStep, u64>,
    commands: u64,
    replicas: u64,
}

/// Plays the rounds of the plan, up to the first anomaly: data and logs stay as they are then.
///
/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_operator(run: &mut ScenarioRun) -> Result<(), String> {
    let mut tally = Tally::default();
    while run.outcome.rounds < run.plan.rounds && run.outcome.is_clean() {
        let founders = [1, 1, 3][run.random_index(3)];
        let mut site = OperatedCluster::form(run, founders)?;
        if let Err(what) = epoch(run, &mut site, &mut tally).await {
            run.fail(what);
        }

        let topics = site.topics.clone();
        drop(site);
        for topic in &topics {
            // The history says what the operator did, so it is of use also if it has no anomaly of
            // its own.
            if run.outcome.is_clean() && topics.iter().all(is_sound) {
                run.close_history(topic)
            } else {
                run.keep_history(topic)
            }
        }

        if run.outcome.is_clean() {
            remove_dir_if_exists(&run.plan.dir.join("data"))?;
        }
    }

    run.note("steps", format!("{:?}", tally.steps));
    run.note("commands that health named", tally.commands);
    run.note("replicas read by themselves", tally.replicas);
    Ok(())
}

fn is_sound(topic: &CheckedTopic) -> bool {
    topic.history().findings().0.is_empty()
}

async fn epoch(
    run: &mut ScenarioRun,
    site: &mut OperatedCluster,
    tally: &mut Tally,
) -> Result<(), String> {
    site.create_topics(run).await?;
    heal(run, site, ManualRecovery::ForUnchecked).await?;

    for _ in 0..ROUNDS_OF_AN_EPOCH.min(run.plan.rounds - run.outcome.rounds) {
        let step = OperatorStep::choose(run, site);
        let nodes = site.node_count();
        let what = format!("{step:?} on {nodes} nodes");
        site.operator_history().record_fault(format!("step {what}"));

        let ended = round(run, site, step).await;
        tally.commands += ended.map_err(|why| format!("{what}: {why}"))?;
        *tally.steps.entry(step).or_default() += 1;
        run.finish_round(|| what);

        if !site.topics.iter().all(is_sound) {
            return Ok(());
        }
    }

    tally.replicas += read_each_replica(run, site).await?;
    Ok(())
}

/// Gives how many commands the cluster needed.
async fn round(
    run: &mut ScenarioRun,
    site: &mut OperatedCluster,
    step: OperatorStep,
) -> Result<u64, String> {
    let mut loads = Vec::new();
    for topic in site.topics.iter().filter(|_| step.has_load()) {
        let load = start_load(topic, run.random.next_u64()).await;
        loads.push(load.map_err(|e| format!("start the load: {e}"))?);
    }
    pause(run.random_duration(Duration::ZERO, Duration::from_secs(1))).await;

    let commands = step.perform(run, site).await?;
    let commands = heal(run, site, commands).await?;
    site.operator_history().record_fault("healthy");

    for load in loads {
        load.stop().await;
    }

    for topic in &site.topics {
        topic.write_to_each_partition().await?;
        let read = timeout(READ_WITHIN, topic.read_all()).await;
        let read = read.map_err(|_| format!("{} is not served", topic.name))?;
        read.map_err(|e| format!("read all of {}: {e}", topic.name))?;
    }

    site.write_unchecked().await?;
    Ok(commands)
}

/// A consumer, an idempotent producer, and one that tries each record once.
///
/// The load has no transactions and no consumer groups.
async fn start_load(topic: &CheckedTopic, seed: u64) -> Result<ClientLoad, corelog_client::Error> {
    let mut random = Random::new(seed);
    let mut load = topic.start_load(&[], 1, seed).await?;

    for style in [ProducerMode::Idempotent, ProducerMode::Once(Acks::All)] {
        let client = topic.connect(Duration::from_secs(30)).await?;
        let writer = RecordingProducer::new(topic.clone(), &client, style, random.next_u64());
        let random = Random::new(random.next_u64());
        load.spawn(|stopped| trickle(writer, random, stopped));
    }
    Ok(load)
}

async fn trickle(
    mut writer: RecordingProducer,
    mut random: Random,
    stopped: watch::Receiver<bool>,
) {
    while !*stopped.borrow() {
        for _ in 0..random.below(BURST_MAX) {
            writer.send().await;
        }
        pause(Duration::from_millis(random.below(BETWEEN_BURSTS_MS_MAX))).await;
    }
    writer.finish().await;
}
