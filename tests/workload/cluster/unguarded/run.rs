//! Runs one seed, from the forming of the cluster to the verdict.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::Random;
use corelog_cluster::FEATURE_LEVEL_MAX;
use corelog_rt::Shared;
use corelog_sim::Sim;
use corelog_simkafka::OperatorCommand;

use super::ledger::{ClaimLedger, RecordClaim};
use super::mirror::{FeederMode, MirrorCounts, MirrorWorkload};
use super::scenario::{REQUEST_TIMEOUT, ScenarioNotes, UnguardedScenario};
use super::steps::{StepKind, StepRunner};
use super::tiering::{LARGE_OBJECT_BYTES, TierCounts, TieringWorkload, has_bucket};
use super::topics::{NodeConfigFile, WorkloadTopic};
use super::{
    audit, client, exits, groups, lasting_producer, quiet_recovery, resuming_consumer,
    tailing_consumer, tier_consumer, tier_restore, verdict,
};
use crate::cluster::node::ClusterNode;
use crate::cluster::testbed::{FaultCounts, Testbed};
use crate::cluster::{logging, operator};

/// The time after which a run begins no further random step.
const FAULT_PHASE_MAX: Duration = Duration::from_secs(25);

/// The state in which a run left the cluster, from best to worst. In each case, all owed records
/// are on some disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum UnguardedOutcome {
    /// Each partition is served, and no command was needed after the last step.
    Healed,
    /// Each partition is served after `cluster recover` or `log recover`.
    Recovered,
    /// Some partition has lost files and its quorum, and health reports it. All others are served.
    Corrupt,
    /// No disk has the metadata any more.
    MetadataLost,
}

/// The results of one seed of the workload `unguarded` or `mirror`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnguardedReport {
    /// The hash of the simulation's trace, which is equal in each replay of a seed.
    pub trace_hash: u64,
    pub outcome: UnguardedOutcome,
    pub kills: u32,
    pub power_losses: u32,
    /// The number of acknowledged records and offset commits.
    pub acknowledged: u64,
    /// The number of acknowledged records whose loss nothing had excused by the end.
    pub owed: u64,
    /// The activity of tiered storage, if the seed has a bucket.
    pub tier: Option<TierCounts>,
}

/// The feature level of a run's cluster before the first fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InitialLevel {
    Latest,
    /// The cluster forms with the previous release, and is restarted with the current one. The
    /// operator then may finalize the upgrade.
    Upgraded,
}

/// Runs one seed of the workload in which faults and commands are unrestricted.
///
/// # Panics
/// If a property does not hold. The message lists all steps that were taken.
pub fn unguarded(seed: u64) -> UnguardedReport {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let _logging = logging::init_from_env(&sim);
    let (scenario, initial_count) = set_up(&sim, seed);
    run_and_report(&sim, &scenario, initial_count)
}

/// Runs one seed of [`unguarded`] in which a topic is a mirror.
///
/// # Panics
/// If a property does not hold.
pub fn mirrored(seed: u64, feeder_mode: FeederMode) -> (UnguardedReport, MirrorCounts) {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let _logging = logging::init_from_env(&sim);

    let (mut scenario, initial_count) = set_up(&sim, seed);
    let mirror = MirrorWorkload::random(&scenario, feeder_mode);
    scenario.mirror = Some(mirror.clone());

    (run_and_report(&sim, &scenario, initial_count), mirror.counts())
}

/// Runs one seed of [`unguarded`] in which recoveries meet retention, compaction and consumers of
/// all kinds.
///
/// # Panics
/// If a property does not hold.
pub fn recoveries(seed: u64) -> UnguardedReport {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let _logging = logging::init_from_env(&sim);
    let (mut scenario, initial_count) = set_up(&sim, seed);

    scenario.notes.with(|notes| notes.has_recoveries = true);
    if seed.is_multiple_of(4) {
        let feeder_mode = FeederMode::StopOnDivergence;
        scenario.mirror = Some(MirrorWorkload::random(&scenario, feeder_mode));
    }
    run_and_report(&sim, &scenario, initial_count)
}

/// Runs the simulation to its end, and builds the report.
fn run_and_report(
    sim: &Sim,
    scenario: &UnguardedScenario,
    initial_count: usize,
) -> UnguardedReport {
    let outcome = with_checked_deletions(scenario, || {
        scenario.run(run_workload(scenario.clone(), initial_count))
    });
    let tier = scenario.tiering.as_ref().map(|tiering| tiering.counts.with(|counts| *counts));

    let FaultCounts { kills, power_losses, .. } = scenario.fault_counts.with(|counts| *counts);
    scenario.ledger.with(|ledger| {
        let acknowledged = ledger.records.iter().filter(|record| record.offset.is_some());
        let owed = WorkloadTopic::ALL
            .map(|topic| ledger.owed_records(topic, RecordClaim::OnDisk).len() as u64);

        UnguardedReport {
            trace_hash: sim.trace_hash(),
            outcome,
            kills,
            power_losses,
            acknowledged: acknowledged.count() as u64,
            owed: owed.iter().sum(),
            tier,
        }
    })
}

/// Calls `run`, and meanwhile checks each deletion in the bucket and enters it in the ledger.
pub(super) fn with_checked_deletions<T>(
    scenario: &UnguardedScenario,
    run: impl FnOnce() -> T,
) -> T {
    if let Some(tiering) = scenario.tiering.clone() {
        let scenario = scenario.clone();
        let bucket = tiering.bucket.clone();
        bucket.set_deletion_watcher(Some(Rc::new(move |request, content| {
            audit::check_object_deletion(&scenario, &tiering, request, content);
        })));
    }

    let outcome = run();

    // The watcher refers to the bucket, and would keep the whole run in memory.
    if let Some(tiering) = &scenario.tiering {
        tiering.bucket.set_deletion_watcher(None);
    }
    outcome
}

/// Describes the machines and the kinds of steps that a seed chooses, without running it.
pub fn unguarded_plan(seed: u64) -> String {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let (scenario, initial_count) = set_up(&sim, seed);
    let plan = StepRunner::random(&scenario, initial_count).describe_plan();
    sim.shut_down();
    plan
}

/// Creates random machines, and watches their file removals and panics. Returns the scenario, and
/// the number of nodes that form the initial cluster.
pub(super) fn set_up(sim: &Sim, seed: u64) -> (UnguardedScenario, usize) {
    let mut random = sim.fork_random();
    let initial_count = [1, 1, 1, 1, 2, 2, 3, 3, 3, 3, 3, 5][random.below(12) as usize];
    let machine_count = initial_count.max([3, 3, 4, 5][random.below(4) as usize]);

    let mut scenario = create_machines(sim, seed, random, machine_count);
    scenario.tiering = has_bucket(seed).then(|| TieringWorkload::random(&scenario));
    watch_machines(&scenario);
    (scenario, initial_count)
}

/// Creates a scenario of machines with random cores and disks, and without a bucket.
pub(super) fn create_machines(
    sim: &Sim,
    seed: u64,
    mut random: Random,
    machine_count: usize,
) -> UnguardedScenario {
    let settles_late = random.chance(300);
    let new_machine = |_| {
        let cores = 1 + u16::from(random.chance(200));
        let node = ClusterNode::unguarded(sim.add_host(), NodeConfigFile::KeepsAll.flags());
        node.setup.with(|setup| {
            setup.cores = cores;
            setup.settles_late = settles_late;
        });
        let threads = vec![sim.now(); 4 * random.below(3) as usize];
        node.host.disk(|disk| {
            disk.threads = threads;
            disk.is_thin = random.chance(300);
        });
        node
    };
    let machines = (0..machine_count).map(new_machine).collect();

    UnguardedScenario {
        seed,
        bed: Testbed::new(sim, machines),
        ledger: Shared::new(ClaimLedger::default()),
        notes: Shared::new(ScenarioNotes::default()),
        mirror: None,
        tiering: None,
    }
}

/// Passes the file removals and panics of all machines to the checkers.
pub(super) fn watch_machines(scenario: &UnguardedScenario) {
    for machine in scenario.nodes.iter() {
        let scenario = scenario.clone();
        let node = machine.id;
        machine.host.watch_removals(move |removal| audit::check_removal(&scenario, node, removal));
    }

    for machine in scenario.nodes.iter() {
        let scenario = scenario.clone();
        let node = machine.clone();
        machine.host.watch_panics(move |message| exits::handle_panic(&scenario, &node, message));
    }
}

/// Forms the cluster, takes random steps while clients write, and runs the final checks.
async fn run_workload(scenario: UnguardedScenario, initial_count: usize) -> UnguardedOutcome {
    let mut steps = StepRunner::random(&scenario, initial_count);
    scenario.log_step(steps.describe_plan());

    let kinds = &steps.kinds;
    let level = if kinds.contains(&StepKind::Finalize) {
        InitialLevel::Upgraded
    } else {
        InitialLevel::Latest
    };
    form_cluster(&scenario, initial_count, level).await;
    scenario.rt.spawn(scenario.clone().monitor());

    // So many transactions would fill thousands of small objects.
    let has_small_objects = scenario
        .tiering
        .iter()
        .any(|tiering| tiering.options.object_bytes_max < LARGE_OBJECT_BYTES);
    if kinds.contains(&StepKind::LoseFile) && scenario.chance(120) && !has_small_objects {
        scenario.log_step("abort many transactions in Kept");
        client::abort_many_transactions(&scenario, WorkloadTopic::Kept).await;
    }

    if steps.kinds.contains(&StepKind::LoseDisk) && scenario.chance(250) {
        scenario.log_step("records and metadata are large");
        scenario.notes.with(|notes| notes.has_large_data = true);
    }

    // Retention deletes from the start of a log, so the timestamps of the first records matter
    // most.
    if kinds.contains(&StepKind::Clock) && scenario.chance(500) {
        steps.take_step(StepKind::Clock).await;
        scenario.wait_until(4 * REQUEST_TIMEOUT, || scenario.is_healthy()).await;
        scenario.sleep_ms(scenario.below(8000)).await;
    }

    let is_ending = Shared::new(false);
    spawn_clients(&scenario, &is_ending);
    scenario.sleep_ms(500 + scenario.below(3000)).await;

    steps.take_initial_steps().await;
    if scenario.chance(500) {
        scenario.wait_until(4 * REQUEST_TIMEOUT, || scenario.is_healthy()).await;
    }

    let deadline = scenario.rt.now() + FAULT_PHASE_MAX;
    for _ in 0..3 + scenario.below(10) {
        if scenario.rt.now() < deadline && !scenario.nodes.iter().all(ClusterNode::is_blank) {
            let pause = Duration::from_millis(scenario.below(2) * scenario.below(3000));
            scenario.rt.sleep(pause + scenario.random_duration(1000)).await;
            steps.take_random_step().await;
        }
    }

    // Timers end the last faults, and retention and compaction get their rounds.
    scenario.sleep_ms(2000 + scenario.below(4000)).await;
    is_ending.with(|is_ending| *is_ending = true);

    let outcome = verdict::run_final_checks(&scenario).await;
    if let Some(tiering) = &scenario.tiering {
        tiering.count_requests();
        if outcome <= UnguardedOutcome::Recovered {
            quiet_recovery::check_left_behind_objects_are_named(&scenario).await;
            tier_restore::check_restore(&scenario, tiering).await;
        }
    }

    outcome
}

/// Spawns the clients, which run until `is_ending` is set.
pub(super) fn spawn_clients(scenario: &UnguardedScenario, is_ending: &Shared<bool>) {
    for topic in WorkloadTopic::ALL {
        if let Some(mirror) = scenario.mirror_of(topic) {
            mirror.spawn_actors(scenario, is_ending);
            continue;
        }
        // Requests to coordinators go through sockets, which are slower to simulate.
        let pause_ms_max = if topic.is_internal() { 2000 } else { 400 };
        let scenario = scenario.clone();
        let is_ending = is_ending.clone();
        scenario.rt.clone().spawn(async move {
            while !is_ending.with(|is_ending| *is_ending) {
                if !scenario.notes.with(|notes| notes.is_quiet) {
                    client::try_write(&scenario, topic).await;
                }
                scenario.sleep_ms(scenario.below(pause_ms_max)).await;
            }
        });
    }

    let rt = &scenario.rt;
    rt.spawn(lasting_producer::run_transactional(scenario.clone(), is_ending.clone()));
    for topic in [WorkloadTopic::Kept, WorkloadTopic::Written] {
        rt.spawn(lasting_producer::run_idempotent(scenario.clone(), topic, is_ending.clone()));
        rt.spawn(resuming_consumer::run(scenario.clone(), topic, is_ending.clone()));
    }

    if scenario.notes.with(|notes| notes.has_recoveries) {
        let topics = [WorkloadTopic::Altered, WorkloadTopic::Aged, WorkloadTopic::Compacted];
        for topic in topics.into_iter().filter(|topic| scenario.mirror_of(*topic).is_none()) {
            rt.spawn(tailing_consumer::run(scenario.clone(), topic, is_ending.clone()));
        }
    }

    if let Some(tiering) = scenario.tiering.clone() {
        rt.spawn(tier_consumer::run(scenario.clone(), tiering, is_ending.clone()));
    }
}

/// Finalizes the upgrade, or postpones that at random. A repeat changes nothing.
pub(super) async fn consider_finalizing(scenario: &UnguardedScenario) {
    if scenario.chance(600) {
        operator::run_command(scenario, OperatorCommand::Finalize(FEATURE_LEVEL_MAX)).await;
    }
}

/// Forms a cluster of the first `initial_count` nodes, and creates the topics.
pub(super) async fn form_cluster(
    scenario: &UnguardedScenario,
    initial_count: usize,
    initial_level: InitialLevel,
) {
    let is_upgraded = initial_level == InitialLevel::Upgraded;
    let initial_nodes = &scenario.nodes[..initial_count];

    let start = async |level: u16| {
        #[cfg(debug_assertions)]
        corelog_simkafka::planted::cap_feature_level(level);
        scenario.log_step(format!("the binary supports feature level {level}"));
        initial_nodes.iter().for_each(|node| scenario.start(node));
        let is_formed = scenario.wait_until(10 * REQUEST_TIMEOUT, || {
            initial_nodes.iter().all(|node| node.is_serving())
        });
        assert!(is_formed.await, "the cluster does not form");

        // The controller raises the feature level once all nodes have registered.
        scenario.sleep_ms(300).await;
    };

    initial_nodes.iter().for_each(|node| node.set_join_nodes(initial_nodes));
    start(if is_upgraded { FEATURE_LEVEL_MAX - 1 } else { FEATURE_LEVEL_MAX }).await;

    if let Some(tiering) = &scenario.tiering {
        tiering.init(scenario).await;
    }
    for topic in WorkloadTopic::ALL {
        if topic.is_internal() {
            create_internal_topic(scenario, topic).await
        } else {
            scenario
                .create_topic(topic, initial_nodes.len())
                .await
                .expect("a healthy cluster creates topics")
        }
    }

    if is_upgraded {
        scenario.log_step(format!("upgrade a cluster of {}", initial_nodes.len()));
        for node in initial_nodes {
            operator::stop_node(scenario, node).await;
        }
        start(FEATURE_LEVEL_MAX).await;
        consider_finalizing(scenario).await;
    }

    let have_leaders = || WorkloadTopic::ALL.iter().all(|topic| scenario.leader(*topic).is_some());
    assert!(
        scenario.wait_until(10 * REQUEST_TIMEOUT, have_leaders).await,
        "new topics get no leaders"
    );
    scenario.update_ledger();
}

/// Creates an internal topic by looking up its coordinator, and adds it to the ledger.
async fn create_internal_topic(scenario: &UnguardedScenario, topic: WorkloadTopic) {
    groups::connect_to_coordinator(scenario, topic).await;

    let id = || {
        scenario.nodes[0]
            .serving_broker(0)?
            .image(|image| Some(image.topic_named(topic.name())?.id))
    };
    scenario.wait_until(REQUEST_TIMEOUT, || id().is_some()).await;
    scenario.track_topic(topic, id().expect("a healthy cluster creates its internal topics"));
}
