//! One seed, from the forming of the cluster to the verdict.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use corelog_base::{CoreId, PartitionIndex};
use corelog_broker::{AdminReply, AdminRequest, PartitionKey};
use corelog_rt::Shared;
use corelog_sim::{Host, Sim};

use super::ledger::{Claim, Ledger};
use super::machine::{Machine, PATIENCE};
use super::scene::{Notes, Scene};
use super::steps::{Kind, Steps};
use super::topics::Topic;
use super::{audit, client, verdict};
use crate::cluster::logging;
use crate::seeds::text;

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
    let (scene, driver, founders) = set_up(&sim, seed);
    let living = || sim.block_on(&driver, live(scene.clone(), founders));
    let ending = catch_unwind(AssertUnwindSafe(living)).unwrap_or_else(|panic| {
        let story = scene.notes.with(|notes| notes.story.join("\n"));
        let seconds = sim.now().0 as f64 / 1e9;
        resume_unwind(Box::new(format!(
            "{}\n{story}\n{seconds:8.3} fails",
            text(panic)
        )))
    });

    sim.shut_down();
    let (kills, power_losses) = scene.notes.with(|notes| (notes.kills, notes.power_losses));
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

/// Gives the machine of the clients too, and the number of founders.
fn set_up(sim: &Sim, seed: u64) -> (Scene, Host, usize) {
    let mut random = sim.fork_random();
    let founders = [1, 1, 1, 1, 2, 3, 3, 3, 3, 5][random.below(10) as usize];
    let count = founders.max([3, 3, 4, 5][random.below(4) as usize]);

    let machine = |_| {
        let cores = 1 + u16::from(random.chance(200));
        Machine::new(sim.add_host(), cores)
    };
    let machines = (0..count).map(machine).collect();
    let driver = sim.add_host();
    let scene = Scene {
        seed,
        rt: driver.runtime(CoreId(0)),
        machines,
        ledger: Shared::new(Ledger::default()),
        notes: Shared::new(Notes::default()),
        random: Shared::new(random),
    };
    for machine in scene.machines.iter() {
        let (scene, node) = (scene.clone(), machine.id);
        machine
            .host
            .watch_removals(move |removal| audit::removed(&scene, node, removal));
    }
    (scene, driver, founders)
}

async fn live(scene: Scene, founders: usize) -> Ending {
    let mut steps = Steps::draw(&scene);
    let (count, kinds) = (scene.machines.len(), &steps.kinds);
    scene.tell(format!(
        "{founders} of {count} machines form the cluster; {kinds:?}"
    ));
    form(&scene, founders).await;
    scene.rt.spawn(scene.clone().watch());
    if kinds.contains(&Kind::LoseFile) && scene.chance(120) {
        scene.tell("abort many transactions in Kept");
        client::abort_many(&scene, Topic::Kept).await;
    }
    if steps.kinds.contains(&Kind::LoseDisk) && scene.chance(250) {
        scene.tell("records and metadata are large");
        scene.notes.with(|notes| notes.is_heavy = true);
    }
    let is_ending = Shared::new(false);
    for topic in Topic::ALL {
        let (scene, is_ending) = (scene.clone(), is_ending.clone());
        scene.rt.clone().spawn(async move {
            while !is_ending.with(|is_ending| *is_ending) {
                client::send(&scene, topic).await;
                scene.sleep_ms(scene.below(400)).await;
            }
        });
    }
    scene.sleep_ms(500 + scene.below(3000)).await;
    if founders < 3 && scene.chance(900) {
        steps.grow(3.max(count - scene.below(2) as usize)).await;
    }
    if scene.chance(500) {
        scene.wait_until(4 * PATIENCE, || scene.is_well()).await;
    }
    let end = scene.rt.now() + HARM_MAX;
    for _ in 0..3 + scene.below(10) {
        if scene.rt.now() < end {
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

/// Starts the founders, and makes the topics.
async fn form(scene: &Scene, founders: usize) {
    let founders = &scene.machines[..founders];
    for machine in founders {
        machine.start(founders);
    }
    let is_formed = scene.wait_until(10 * PATIENCE, || founders.iter().all(Machine::is_serving));
    assert!(is_formed.await, "the cluster does not form");
    let segment_age = Duration::from_millis(700 + scene.below(2500));
    let specs = Topic::ALL.map(|topic| {
        let replicas = scene.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 5]).unwrap_or(1);
        topic.spec(replicas.min(founders.len() as i16), segment_age)
    });
    let request = AdminRequest::CreateTopics {
        topics: specs.into(),
        validate_only: false,
    };
    let Some(AdminReply::Created(created)) = scene.ask(request).await else {
        panic!("a sound cluster makes no topics")
    };
    for (topic, created) in Topic::ALL.into_iter().zip(created) {
        let key = PartitionKey {
            topic: created.expect("the topic is made").id,
            partition: PartitionIndex(0),
        };
        scene.ledger.with(|ledger| ledger.add(topic, key));
    }
    scene.look();
    let is_led = || {
        Topic::ALL
            .iter()
            .all(|topic| scene.leader(*topic).is_some())
    };
    assert!(
        scene.wait_until(10 * PATIENCE, is_led).await,
        "new topics get no leaders"
    );
    let replicas = scene
        .ledger
        .with(|l| Topic::ALL.map(|t| l.of(t).assignment.replicas.clone()));
    scene.tell(format!("{:?} are on {replicas:?}", Topic::ALL));
}
