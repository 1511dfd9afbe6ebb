//! The end of a run: all faults pass, and each partition must be served, by itself or after a command.

use std::time::Duration;

use corelog_broker::{Isolation, Lacking, Reported, Scope, Severity};
use corelog_simkafka::Stage;

use super::harm::{self, FAULT_MS_MAX};
use super::ledger::Claim;
use super::machine::Machine;
use super::run::Ending;
use super::scene::Scene;
use super::topics::Topic;
use super::{audit, client, operator, recovery};

/// A cluster that needs no person has healed within this.
const HEALED_WITHIN: Duration = Duration::from_secs(90);
/// An operator who knows of a lost quorum looks at health after this.
const COMMAND_AFTER: Duration = Duration::from_secs(10);
/// One command may uncover the need for the next one.
const ROUNDS_MAX: u32 = 5;

/// A partition that is not served, and why.
type Unserved = (Topic, String);

/// # Panics
/// If a property of the workload does not hold.
pub(super) async fn judge(scene: &Scene) -> Ending {
    harm::heal_network(scene);
    for machine in scene.machines.iter() {
        machine.host.disk(|disk| disk.faults = Default::default());
    }
    let (mut ending, mut topics) = (Ending::Healed, Topic::ALL.to_vec());
    for round in 1..=ROUNDS_MAX {
        let is_last = round == ROUNDS_MAX;
        let unserved = wait_for(scene, &topics, is_last).await;
        audit::check(scene);
        let Some((_, why)) = unserved.first() else {
            return ending;
        };
        assert!(!is_last, "stuck: after all commands, {why}");
        for (topic, why) in &unserved {
            assert!(
                may_wait(scene, *topic),
                "unserved: a quorum's disks are intact, and {why}"
            );
            scene.tell(format!("waits: {why}"));
        }
        ending = ending.max(Ending::Recovered);
        if !recovery::has_controller(scene).await {
            let may_wait = scene.ledger.with(|ledger| ledger.metadata.may_wait);
            assert!(
                may_wait,
                "stuck: a quorum of the metadata's disks is intact, and {why}"
            );
            if !recovery::recover_alone(scene).await {
                return Ending::MetadataLost;
            }
            continue;
        }
        for (topic, why) in unserved {
            assert!(is_named(scene, topic), "silent: health is good, and {why}");
            drain_contradicted(scene, topic).await;
            recovery::recover_partition(scene, topic).await;
            if round > 1 && is_beyond_repair(scene, topic) {
                topics.retain(|other| *other != topic);
                ending = Ending::Corrupt;
            }
        }
    }
    unreachable!("the last round ends the run")
}

fn may_wait(scene: &Scene, topic: Topic) -> bool {
    scene
        .ledger
        .with(|ledger| ledger.metadata.may_wait || ledger.of(topic).quorum.may_wait)
}

/// Files were deleted, and no quorum was intact. So no replica may have all records, and only salvage gets the rest.
fn is_beyond_repair(scene: &Scene, topic: Topic) -> bool {
    let is_corrupt = scene
        .ledger
        .with(|ledger| !ledger.of(topic).quorum.corrupt.is_empty());
    is_corrupt && may_wait(scene, topic)
}

/// Whether health tells of the partition, or of a node that is away.
fn is_named(scene: &Scene, topic: Topic) -> bool {
    let mut brokers = scene.machines.iter().filter_map(Machine::broker);
    let lacks = |lacking: &Lacking| lacking.topic == topic.name();
    brokers.any(|broker| broker.health().lacking.iter().any(lacks))
        || !problems(scene, topic).is_empty()
}

/// What the nodes report about a partition.
fn problems(scene: &Scene, topic: Topic) -> Vec<Reported> {
    let serving = scene.machines_that(Machine::is_serving);
    let brokers = serving.iter().flat_map(|machine| machine.brokers());
    let is_about = |found: &Reported| {
        let is_named =
            matches!(&found.scope, Scope::Partition { topic: name, .. } if *name == topic.name());
        is_named && found.severity == Severity::Problem
    };
    brokers
        .flat_map(|broker| broker.findings())
        .filter(is_about)
        .collect()
}

/// Moves a replica away that refuses its leader, as health advises.
async fn drain_contradicted(scene: &Scene, topic: Topic) {
    for found in problems(scene, topic) {
        if found.kind == "contradicted" {
            operator::drain(scene, found.node).await;
        }
    }
}

/// Starts all members, and gives the partitions that are not served when the time is over.
async fn wait_for(scene: &Scene, topics: &[Topic], is_last: bool) -> Vec<Unserved> {
    let begin = scene.rt.now();
    let mut left = topics.to_vec();
    loop {
        start_members(scene);
        scene.sleep_ms(1000).await;
        let mut unserved = Vec::new();
        for topic in left {
            if let Err(why) = serves(scene, topic).await {
                let problems = problems(scene, topic)
                    .into_iter()
                    .map(|found| (found.node.0, found.kind));
                let (name, problems) = (topic.name(), Vec::from_iter(problems));
                unserved.push((topic, format!("{name}: {why}; health: {problems:?}")));
            }
        }
        left = unserved.iter().map(|(topic, _)| *topic).collect();
        let needs_person = !is_last && left.iter().all(|topic| may_wait(scene, *topic));
        let limit = match needs_person {
            true => COMMAND_AFTER + Duration::from_millis(FAULT_MS_MAX),
            false => HEALED_WITHIN,
        };
        if left.is_empty() || scene.rt.now().since(begin) >= limit {
            // What needs no person comes first.
            unserved.sort_by_key(|(topic, _)| may_wait(scene, *topic));
            return unserved;
        }
    }
}

/// As a service manager does. A machine that is no member by the ledger may be one by its own metadata.
fn start_members(scene: &Scene) {
    let members = scene.ledger.with(|ledger| ledger.members.clone());
    for machine in scene.machines_that(|m| members.contains(&m.id) || !m.is_blank()) {
        if let Stage::Exited(Err(why)) = machine.stage() {
            scene.tell(format!("node {} has exited: {why:?}", machine.id));
        }
        harm::start(scene, &machine);
    }
}

/// The partition takes a record, and each replica by itself gives all that is owed.
async fn serves(scene: &Scene, topic: Topic) -> Result<(), String> {
    let assignment = scene
        .ledger
        .with(|ledger| ledger.of(topic).assignment.clone());
    if !client::send(scene, topic).await {
        let stages: Vec<_> = scene
            .members()
            .iter()
            .map(|m| (m.id.0, m.unready()))
            .collect();
        return Err(format!("it takes no record; {assignment:?}, {stages:?}"));
    }
    if assignment.replicas != assignment.target {
        return Err(format!("its move does not end; {assignment:?}"));
    }
    let owed = scene
        .ledger
        .with(|ledger| ledger.owed(topic, Claim::UntilMoved));
    // Followers hear of the commit with the next heartbeat.
    scene.sleep_ms(150).await;
    for node in assignment.replicas {
        let machine = scene.machine(node);
        let read = async |isolation| {
            let read = client::read(scene, &machine, topic, isolation).await;
            read.map_err(|why| format!("node {node} {why}"))
        };
        // This reader may stop early: a recovery can leave transactions open, until somebody aborts them.
        read(Isolation::Committed).await?;
        let read = read(Isolation::Uncommitted).await?;
        scene.ledger.with(|ledger| {
            let is_missing = |id: &&u32| {
                let offset = ledger.records[**id as usize].offset;
                let is_there = offset.and_then(|offset| read.get(&offset)) == Some(*id);
                !is_there && ledger.claim(**id) >= Claim::UntilMoved
            };
            let missing: Vec<u32> = owed.iter().filter(is_missing).copied().collect();
            match missing.is_empty() {
                true => Ok(()),
                false => Err(format!("node {node} lacks {}", ledger.describe(&missing))),
            }
        })?;
    }
    Ok(())
}
