//! One seed, from the forming of the cluster to the verdict.

use std::time::Duration;

use corelog_cluster::{LEVEL, LEVEL_OF_SAFETY_RULES};
use corelog_rt::Shared;
use corelog_sim::Sim;

use super::ledger::{Claim, Ledger};
use super::mirror::{Feeders, Mirror, Mirrored};
use super::scene::{Notes, PATIENCE, Scene};
use super::steps::{Kind, Steps};
use super::topics::{File, Topic};
use super::{audit, client, groups, retention, verdict};
use crate::cluster::node::Node;
use crate::cluster::testbed::{Harm, Testbed};
use crate::cluster::{logging, operator};

/// No step begins later.
const HARM_MAX: Duration = Duration::from_secs(25);

/// How a run has ended. Whatever was owed is on some disk in each case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ending {
    /// Each partition is served, and no command was needed after the last step.
    Healed,
    /// Each partition is served after `cluster recover` or `log recover`.
    Recovered,
    /// Some partition has lost files and its quorum, and health says so. All others are served.
    Corrupt,
    /// No disk has the metadata any more.
    MetadataLost,
}

/// What a seed did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Survived {
    pub trace_hash: u64,
    pub ending: Ending,
    pub kills: u32,
    pub power_losses: u32,
    pub acknowledged: u64,
    /// Of those, the records that were owed to the end.
    pub owed: u64,
}

/// Runs one seed.
///
/// # Panics
/// If a property does not hold, with all steps that were taken.
pub fn unguarded(seed: u64) -> Survived {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = logging::if_asked(&sim);
    let (scene, founders) = set_up(&sim, seed);
    survive(&sim, &scene, founders)
}

/// Runs one seed in which a topic is a mirror.
///
/// # Panics
/// As [`unguarded`].
pub fn mirrored(seed: u64, feeders: Feeders) -> (Survived, Mirrored) {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = logging::if_asked(&sim);
    let (mut scene, founders) = set_up(&sim, seed);
    let mirror = Mirror::draw(&scene, feeders);
    scene.mirror = Some(mirror.clone());
    (survive(&sim, &scene, founders), mirror.counts())
}

fn survive(sim: &Sim, scene: &Scene, founders: usize) -> Survived {
    let ending = scene.run(live(scene.clone(), founders));
    let Harm {
        kills,
        power_losses,
        ..
    } = scene.harm.with(|harm| *harm);
    scene.ledger.with(|ledger| {
        let acknowledged = ledger.records.iter().filter(|r| r.offset.is_some());
        let owed = Topic::ALL.map(|topic| ledger.owed(topic, Claim::Kept).len() as u64);
        Survived {
            trace_hash: sim.trace_hash(),
            ending,
            kills,
            power_losses,
            acknowledged: acknowledged.count() as u64,
            owed: owed.iter().sum(),
        }
    })
}

/// The machines and the kinds of steps that a seed draws, in words. Nothing runs.
pub fn unguarded_plan(seed: u64) -> String {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let (scene, founders) = set_up(&sim, seed);
    let plan = Steps::draw(&scene, founders).plan();
    sim.shut_down();
    plan
}

/// Gives the number of founders, too.
fn set_up(sim: &Sim, seed: u64) -> (Scene, usize) {
    let mut random = sim.fork_random();
    let founders = [1, 1, 1, 1, 2, 2, 3, 3, 3, 3, 3, 5][random.below(12) as usize];
    let count = founders.max([3, 3, 4, 5][random.below(4) as usize]);

    let settles_late = random.chance(300);
    let machine = |_| {
        let cores = 1 + u16::from(random.chance(200));
        let node = Node::unguarded(sim.add_host(), File::Keeps.flags());
        node.setup
            .with(|setup| (setup.cores, setup.settles_late) = (cores, settles_late));
        let threads = vec![sim.now(); 4 * random.below(3) as usize];
        node.host
            .disk(|disk| (disk.threads, disk.is_thin) = (threads, random.chance(300)));
        node
    };
    let machines = (0..count).map(machine).collect();

    let scene = Scene {
        seed,
        bed: Testbed::new(sim, machines),
        ledger: Shared::new(Ledger::default()),
        notes: Shared::new(Notes::default()),
        mirror: None,
    };
    for machine in scene.nodes.iter() {
        let scene = scene.clone();
        let node = machine.id;
        machine
            .host
            .watch_removals(move |removal| audit::removed(&scene, node, removal));
    }
    for machine in scene.nodes.iter() {
        let scene = scene.clone();
        let node = machine.clone();
        machine
            .host
            .watch_panics(move |words| scene.abort(&node, words));
    }
    (scene, founders)
}

async fn live(scene: Scene, founders: usize) -> Ending {
    let mut steps = Steps::draw(&scene, founders);
    scene.tell(steps.plan());
    let kinds = &steps.kinds;
    form(&scene, founders, kinds.contains(&Kind::Finalize)).await;
    scene.rt.spawn(scene.clone().watch());
    if kinds.contains(&Kind::LoseFile) && scene.chance(120) {
        scene.tell("abort many transactions in Kept");
        client::abort_many(&scene, Topic::Kept).await;
    }
    if steps.kinds.contains(&Kind::LoseDisk) && scene.chance(250) {
        scene.tell("records and metadata are large");
        scene.notes.with(|notes| notes.is_heavy = true);
    }
    // Retention takes a log from its start, so the stamps of the first records matter most.
    if kinds.contains(&Kind::Clock) && scene.chance(500) {
        steps.take(Kind::Clock).await;
        scene.wait_until(4 * PATIENCE, || scene.is_well()).await;
        scene.sleep_ms(scene.below(8000)).await;
    }
    let is_ending = Shared::new(false);
    for topic in Topic::ALL {
        if let Some(mirror) = scene.mirror_of(topic) {
            mirror.spawn(&scene, &is_ending);
            continue;
        }
        // Coordinators are asked through sockets, which takes the simulator longer.
        let pause_ms_max = if topic.is_internal() { 2000 } else { 400 };
        let scene = scene.clone();
        let is_ending = is_ending.clone();
        scene.rt.clone().spawn(async move {
            while !is_ending.with(|is_ending| *is_ending) {
                client::send(&scene, topic).await;
                scene.sleep_ms(scene.below(pause_ms_max)).await;
            }
        });
    }
    scene.sleep_ms(500 + scene.below(3000)).await;
    steps.begin().await;
    if scene.chance(500) {
        scene.wait_until(4 * PATIENCE, || scene.is_well()).await;
    }
    let end = scene.rt.now() + HARM_MAX;
    for _ in 0..3 + scene.below(10) {
        if scene.rt.now() < end && !scene.nodes.iter().all(Node::is_blank) {
            let pause = Duration::from_millis(scene.below(2) * scene.below(3000));
            scene.rt.sleep(pause + scene.any_time(1000)).await;
            steps.take_one().await;
        }
    }
    // Timers end the last faults, and retention and compaction get their rounds.
    scene.sleep_ms(2000 + scene.below(4000)).await;
    is_ending.with(|is_ending| *is_ending = true);
    verdict::judge(&scene).await
}

/// Starts the founders, and makes the topics. A cluster that `is_old` was formed by an earlier release, and upgraded.
async fn form(scene: &Scene, founders: usize, is_old: bool) {
    let founders = &scene.nodes[..founders];
    let start = async |level: u16| {
        #[cfg(debug_assertions)]
        corelog_simkafka::planted::register_level(level);
        scene.tell(format!("the program knows level {level}"));
        founders.iter().for_each(|node| scene.start(node));
        let is_formed = scene.wait_until(10 * PATIENCE, || founders.iter().all(Node::is_serving));
        assert!(is_formed.await, "the cluster does not form");
        // The controller raises the level once all have registered.
        scene.sleep_ms(300).await;
    };
    founders.iter().for_each(|node| node.join(founders));
    start(if is_old {
        LEVEL_OF_SAFETY_RULES - 1
    } else {
        LEVEL
    })
    .await;
    for topic in Topic::ALL {
        if topic.is_internal() {
            create_internal(scene, topic).await
        } else {
            scene
                .create(topic, founders.len())
                .await
                .expect("a sound cluster makes topics")
        }
    }
    if is_old {
        scene.tell(format!("upgrade a cluster of {}", founders.len()));
        for node in founders {
            operator::stop(scene, node).await;
        }
        start(LEVEL).await;
        retention::consider_finalizing(scene).await;
    }
    let is_led = || {
        Topic::ALL
            .iter()
            .all(|topic| scene.leader(*topic).is_some())
    };
    assert!(
        scene.wait_until(10 * PATIENCE, is_led).await,
        "new topics get no leaders"
    );
    scene.look();
}

/// The first client that looks for a coordinator makes it.
async fn create_internal(scene: &Scene, topic: Topic) {
    groups::coordinator(scene, topic).await;
    let id = || {
        scene.nodes[0]
            .broker(0)?
            .image(|image| Some(image.topic_named(topic.name())?.id))
    };
    scene.wait_until(PATIENCE, || id().is_some()).await;
    scene.add(
        topic,
        id().expect("a sound cluster makes its internal topics"),
    );
}
