//! A random operator does what the manual lets a person do, and some things that it forbids.
//!
//! Fault model: each round is one [`Step`] on a cluster of one to five nodes, under a light load. Meanwhile nodes are
//! killed, stopped and frozen. Then the cluster must heal: by itself if the disks of a quorum are intact, and otherwise
//! by the command that `cluster health` names. At the end of a cluster's life, each replica is read by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Random;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::operator::{Commands, Site, Step, heal, read_each_replica};
use crate::writer::Writer;
use crate::{Acks, Bench, Load, Run, Style, pause, remove};

/// Rounds with one cluster and its histories.
const ROUNDS_OF_AN_EPOCH: u64 = 25;
const READ_WITHIN: Duration = Duration::from_secs(90);
/// A producer sends about 30 records per second, so that a run can go on for hours beside other work.
const BURST_MAX: u64 = 8;
const BETWEEN_BURSTS_MS_MAX: u64 = 250;

#[derive(Default)]
struct Tally {
    steps: BTreeMap<Step, u64>,
    commands: u64,
    replicas: u64,
}

/// Plays the rounds of the plan, up to the first anomaly: data and logs stay as they are then.
///
/// # Errors
/// What keeps the scenario from being run.
pub async fn nodes_operator(run: &mut Run) -> Result<(), String> {
    let mut tally = Tally::default();
    while run.outcome.rounds < run.plan.rounds && run.outcome.is_clean() {
        let founders = [1, 1, 3][run.index(3)];
        let mut site = Site::form(run, founders)?;
        if let Err(what) = epoch(run, &mut site, &mut tally).await {
            run.fail(what);
        }
        let topics = site.topics.clone();
        drop(site);
        for topic in &topics {
            // The history says what the operator did, so it is of use also if it has no anomaly of its own.
            if run.outcome.is_clean() && topics.iter().all(is_sound) {
                run.close(topic)
            } else {
                run.keep(topic)
            }
        }
        if run.outcome.is_clean() {
            remove(&run.plan.dir.join("data"))?;
        }
    }
    run.note("steps", format!("{:?}", tally.steps));
    run.note("commands that health named", tally.commands);
    run.note("replicas read by themselves", tally.replicas);
    Ok(())
}

fn is_sound(topic: &Bench) -> bool {
    topic.history().findings().0.is_empty()
}

async fn epoch(run: &mut Run, site: &mut Site, tally: &mut Tally) -> Result<(), String> {
    site.create_topics(run).await?;
    heal(run, site, Commands::ForUnchecked).await?;
    for _ in 0..ROUNDS_OF_AN_EPOCH.min(run.plan.rounds - run.outcome.rounds) {
        let step = Step::choose(run, site);
        let nodes = site.nodes();
        let what = format!("{step:?} on {nodes} nodes");
        site.notes().fault(format!("step {what}"));
        let ended = round(run, site, step).await;
        tally.commands += ended.map_err(|why| format!("{what}: {why}"))?;
        *tally.steps.entry(step).or_default() += 1;
        run.round(|| what);
        if !site.topics.iter().all(is_sound) {
            return Ok(());
        }
    }
    tally.replicas += read_each_replica(run, site).await?;
    Ok(())
}

/// Gives how many commands the cluster needed.
async fn round(run: &mut Run, site: &mut Site, step: Step) -> Result<u64, String> {
    let mut loads = Vec::new();
    for topic in site.topics.iter().filter(|_| step.has_load()) {
        let load = start_load(topic, run.random.next_u64()).await;
        loads.push(load.map_err(|e| format!("start the load: {e}"))?);
    }
    pause(run.between(Duration::ZERO, Duration::from_secs(1))).await;
    let commands = step.take(run, site).await?;
    let commands = heal(run, site, commands).await?;
    site.notes().fault("healthy");
    for load in loads {
        load.stop().await;
    }
    for topic in &site.topics {
        topic.write_each().await?;
        let read = timeout(READ_WITHIN, topic.read_whole()).await;
        let read = read.map_err(|_| format!("{} is not served", topic.topic))?;
        read.map_err(|e| format!("read all of {}: {e}", topic.topic))?;
    }
    site.write_unchecked().await?;
    Ok(commands)
}

/// A consumer, an idempotent producer, and one that tries each record once.
async fn start_load(topic: &Bench, seed: u64) -> Result<Load, corelog_client::Error> {
    let mut random = Random::new(seed);
    let mut load = topic.start(&[], 1, seed).await?;
    for style in [Style::Idempotent, Style::Once(Acks::All)] {
        let client = topic.client(Duration::from_secs(30)).await?;
        let writer = Writer::new(topic.clone(), &client, style, random.next_u64());
        let random = Random::new(random.next_u64());
        load.add(|stopped| trickle(writer, random, stopped));
    }
    Ok(load)
}

async fn trickle(mut writer: Writer, mut random: Random, stopped: watch::Receiver<bool>) {
    while !*stopped.borrow() {
        for _ in 0..random.below(BURST_MAX) {
            writer.send().await;
        }
        pause(Duration::from_millis(random.below(BETWEEN_BURSTS_MS_MAX))).await;
    }
    writer.finish().await;
}
