//! The end of a run: the faults pass, and each partition must be served, by itself or after what health names.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{NodeId, Offset};
use corelog_broker::{AdminRequest, Isolation};

use super::ledger::Claim;
use super::marks::{RecordId, files_of};
use super::recovery::{self, Advice};
use super::run::Ending;
use super::scene::{FAULT_MS_MAX, Scene};
use super::topics::Topic;
use super::{audit, client, groups, retention};
use crate::cluster::node::Node;
use crate::cluster::{nemesis, operator};

/// A cluster that needs no person has healed within this.
const HEALED_WITHIN: Duration = Duration::from_secs(90);
/// An operator who knows of a lost quorum looks at health after this.
const COMMAND_AFTER: Duration = Duration::from_secs(16);
/// One command may uncover the need for the next one.
const ROUNDS_MAX: u32 = 5;

/// A partition that is not served, and why.
type Unserved = (Topic, String);

/// # Panics
/// If a property of the workload does not hold.
pub(super) async fn judge(scene: &Scene) -> Ending {
    make_room(scene).await;
    nemesis::heal(scene);
    go_on_without_the_dead(scene).await;
    set_clocks_right(scene).await;
    let ending = heal(scene).await;
    if ending != Ending::Healed || scene.chance(500) {
        return ending;
    }
    // Some harm shows only at the next start.
    for node in scene.nodes_that(Node::is_serving) {
        operator::stop(scene, &node).await;
        scene.start(&node);
    }
    heal(scene).await
}

async fn heal(scene: &Scene) -> Ending {
    let mut ending = Ending::Healed;
    let mut topics = Topic::ALL.to_vec();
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
        }
        scene.tell(format!("waits: {why}"));
        ending = ending.max(Ending::Recovered);
        let advice = Advice::ask(scene).await;
        if advice.replace_contradicted(scene) {
            continue;
        }
        let is_forked =
            scene.notes.with(|notes| notes.may_be_forked) && advice.names("log recover");
        if is_forked || !has_controller(scene).await {
            let may_wait = scene.ledger.with(|ledger| ledger.metadata.may_wait);
            assert!(
                may_wait,
                "stuck: a quorum of the metadata's disks is intact, and {why}"
            );
            if !recovery::recover_alone(scene).await {
                return Ending::MetadataLost;
            }
            if !advice.names("log recover") {
                scene
                    .fail("silent: the metadata has no leader, and health names no command".into());
            }
            continue;
        }
        advice.follow(scene).await;
        if round > 1 && !advice.names("cluster recover") {
            for topic in recovery::recover_partitions(scene).await {
                let said = advice.about(topic);
                scene.fail(format!(
                    "silent: a partition needs `cluster recover`, and health says only {said:?}"
                ));
            }
        }
        for (topic, why) in unserved {
            assert!(
                !advice.about(topic).is_empty(),
                "silent: health is good, and {why}"
            );
            // No replica may have all records, and only salvage gets the rest.
            if round > 2
                && may_wait(scene, topic)
                && scene
                    .ledger
                    .with(|ledger| ledger.of(topic).quorum.is_damaged())
            {
                check_writes(scene, topic).await;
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

async fn has_controller(scene: &Scene) -> bool {
    for _ in 0..5 {
        if scene.ask(AdminRequest::ReserveProducerIds).await.is_some() {
            return true;
        }
        scene.sleep_ms(500).await;
    }
    false
}

/// A disk that is too small stays so. Health says to delete records, and that must free their space. The residual: "the
/// journal's headroom is finite", and health says when it is used up.
async fn make_room(scene: &Scene) {
    let is_small = |node: &Node| node.host.disk(|disk| disk.faults.capacity_bytes.is_some());
    if !scene.nodes.iter().any(is_small) {
        return;
    }
    scene.sleep_ms(FAULT_MS_MAX).await;
    let advice = Advice::ask(scene).await;
    let old = scene.key(Topic::Renewed).topic;
    if advice
        .problems
        .iter()
        .any(|found| found.kind == "disk_full")
        && retention::renew(scene).await
    {
        let keeps = |node: &Node| {
            is_small(node) && node.is_serving() && !files_of(&node.host, old).is_empty()
        };
        if !scene
            .wait_until(2 * COMMAND_AFTER, || !scene.nodes.iter().any(keeps))
            .await
            && !Advice::ask(scene).await.says("headroom is used up")
        {
            scene.fail("full: a full disk keeps the files of a deleted topic".into());
        }
    }
}

/// Mostly the operator corrects wrong clocks, and may restart those nodes. Then retention gets a few rounds.
async fn set_clocks_right(scene: &Scene) {
    let wrong = scene.nodes_that(|node| node.setup.with(|setup| setup.skew_ms != 0));
    if wrong.is_empty() || scene.chance(250) {
        return;
    }
    for node in &wrong {
        nemesis::cure(scene, node, nemesis::Fault::Clock { days_max: 0 });
        if scene.chance(700) {
            operator::stop(scene, node).await;
            scene.start(node);
        }
    }
    scene.sleep_ms(FAULT_MS_MAX).await;
}

/// A corrupt batch in a segment costs its own offsets. A partition with one replica goes on taking records.
async fn check_writes(scene: &Scene, topic: Topic) {
    let must = scene.ledger.with(|ledger| {
        let is_led = !ledger.metadata.may_wait;
        let partition = ledger.of(topic);
        is_led && !partition.quorum.may_refuse_writes && partition.assignment.members.len() == 1
    });
    if must && !topic.is_internal() && !client::send(scene, topic).await {
        scene.fail(format!(
            "read only: {} takes no record after a flipped bit in a segment",
            topic.name()
        ));
    }
}

/// A machine that is dead stays so at first. Each partition that has a quorum without it must be served and repaired.
/// Only a node with a blank disk waits for it, until the command that health names.
async fn go_on_without_the_dead(scene: &Scene) {
    let Some(dead) = scene.ledger.with(|ledger| ledger.dead) else {
        return;
    };
    let needs_not = |topic: &Topic| {
        scene
            .ledger
            .with(|ledger| ledger.does_without(*topic, dead))
    };
    let topics = Vec::from_iter(Topic::ALL.into_iter().filter(needs_not));
    let mut unserved = wait_for(scene, &topics, true).await;
    if !unserved.is_empty() && Advice::ask(scene).await.end_replacement(scene).await {
        unserved = wait_for(scene, &topics, true).await;
    }
    if let Some((_, why)) = unserved.iter().find(|(topic, _)| needs_not(topic)) {
        scene.fail(format!(
            "unserved: a quorum is intact without the dead node {dead}, and {why}"
        ));
    }
    scene.ledger.with(|ledger| ledger.dead = None);
}

/// Gives the partitions that are not served when the time is over.
async fn wait_for(scene: &Scene, topics: &[Topic], is_last: bool) -> Vec<Unserved> {
    let begin = scene.rt.now();
    let mut left = topics.to_vec();
    loop {
        start_members(scene);
        let waited = scene.rt.now().since(begin);
        let pause = Duration::from_secs(1) + (waited / 4).min(Duration::from_secs(3));
        scene
            .rt
            .sleep(pause.min(HEALED_WITHIN.saturating_sub(waited)))
            .await;
        let mut unserved = Vec::new();
        for topic in left {
            unserved.extend(serves(scene, topic).await.err().map(|why| (topic, why)));
        }
        left = unserved.iter().map(|(topic, _)| *topic).collect();
        if left.is_empty() {
            return unserved;
        }
        let advice = Advice::ask(scene).await;
        let needs_person = !is_last && left.iter().all(|topic| may_wait(scene, *topic));
        if scene.rt.now().since(begin)
            >= if needs_person {
                COMMAND_AFTER
            } else {
                HEALED_WITHIN
            }
        {
            // A partition that needs no person comes first.
            unserved.sort_by_key(|(topic, _)| may_wait(scene, *topic));
            let tell = |(topic, why): Unserved| {
                (
                    topic,
                    format!("{}: {why}; health: {:?}", topic.name(), advice.about(topic)),
                )
            };
            return unserved.into_iter().map(tell).collect();
        }
        restart_after_failed_flushes(scene, &advice).await;
    }
}

/// A flush that has failed is never repeated, so health asks for a restart.
async fn restart_after_failed_flushes(scene: &Scene, advice: &Advice) {
    let asking = advice
        .problems
        .iter()
        .filter(|found| found.message.contains("restart the node"));
    for node in asking
        .filter_map(|found| found.node)
        .map(|id| scene.node(id))
    {
        if node.host.disk(|disk| disk.is_thin) {
            operator::stop(scene, node).await;
        }
    }
}

/// As a service manager does. A machine that is no member by the ledger may be one by its own metadata.
fn start_members(scene: &Scene) {
    for node in scene.members().iter().filter(|node| !node.is_member()) {
        node.join(&scene.others(node));
    }
    for node in [scene.members(), scene.nodes_that(|node| !node.is_blank())].concat() {
        scene.start(&node);
    }
}

/// The partition takes a record, and each replica by itself gives all that is owed.
async fn serves(scene: &Scene, topic: Topic) -> Result<(), String> {
    if scene.ledger.with(|ledger| ledger.may_be_deleted(topic)) {
        return Ok(());
    }
    let (assignment, dead) = scene
        .ledger
        .with(|ledger| (ledger.of(topic).assignment.clone(), ledger.dead));
    if !client::send(scene, topic).await {
        let unready = Vec::from_iter(
            scene
                .members()
                .iter()
                .filter_map(|m| Some((m.id.0, m.unready()?))),
        );
        return Err(format!(
            "it takes no record; {assignment}, unready: {unready:?}"
        ));
    }
    if assignment.replicas != assignment.target && dead.is_none() {
        return Err(format!("its move does not end; {assignment}"));
    }
    let owed = scene
        .ledger
        .with(|ledger| ledger.owed(topic, Claim::UntilMoved));
    match topic {
        Topic::Transactions => return Ok(()),
        Topic::Offsets => return has_all(scene, &owed, &groups::read(scene, &owed).await?),
        // Followers hear of the commit with the next heartbeat.
        _ => scene.sleep_ms(150).await,
    }
    for node in assignment
        .replicas
        .into_iter()
        .filter(|node| dead.is_none_or(|dead| dead != *node && !is_given_up(scene, *node)))
    {
        let read = read_replica(scene, topic, node, &owed).await;
        read.map_err(|why| format!("node {node} {why}"))?;
    }
    Ok(())
}

/// Its lost directory is being removed. These machines keep their ids, so it joins only once that has ended.
fn is_given_up(scene: &Scene, node: NodeId) -> bool {
    scene.node(node).is_blank() && scene.is_leaving(node)
}

async fn read_replica(
    scene: &Scene,
    topic: Topic,
    node: NodeId,
    owed: &[RecordId],
) -> Result<(), String> {
    let read = |isolation| client::read(scene, scene.node(node), topic, isolation);
    // First, because it fails for an aborted record, whatever else the replica lacks.
    let committed = read(Isolation::Committed).await;
    let all = read(Isolation::Uncommitted).await?;
    if let Some(mirror) = scene.mirror_of(topic) {
        mirror.check(scene, scene.node(node), &all).await;
    }
    has_all(scene, owed, &all)?;
    let visible = scene.ledger.with(|ledger| ledger.committed(owed));
    has_all(scene, &visible, &committed?).map_err(|why| format!("{why} for read_committed"))
}

fn has_all(
    scene: &Scene,
    owed: &[RecordId],
    read: &BTreeMap<Offset, RecordId>,
) -> Result<(), String> {
    scene.ledger.with(|ledger| ledger.check_read(owed, read))
}
