//! One benchmark run: starts its load, collects the statistics, and writes the results.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::driver::dispatch::TopicLayout;
use crate::load::budget::RequestBudget;
use crate::load::during::{self, CommandExecution};
use crate::load::overhead::GeneratorOverhead;
use crate::load::share::GeneratorShare;
use crate::load::threads::{
    FallibleThread, LoadEnding, RunConnections, RunThreads, join_thread, spawn_thread,
};
use crate::measure::stats::MeasurementWindow;
use crate::measure::totals::RunTotals;
use crate::output::outcome::RunFacts;
use crate::output::{earlier, files, progress};
use crate::remote::controller::RemoteGenerators;
use crate::stop::StopSignal;
use crate::{BenchTarget, Error, RemoteGenerator, RunOutcome, RunSettings, clock, environment};

/// The time from spawning the threads to the first request, so that all of them are ready.
const START_DELAY: Duration = Duration::from_millis(100);

/// The properties of a run that only a suite sets.
#[derive(Default)]
pub(crate) struct RunExtras {
    /// The description of the host, if it has been probed already.
    pub environment: Option<Value>,
    /// The limit on the requests of a closed loop.
    pub requests_max: Option<u64>,
    /// Another topic, which the consumers read again and again instead of the run's own.
    pub backlog: Option<BenchTarget>,
}

/// Runs the benchmark once, writes its output directory, and returns the results.
///
/// `command` is the command line to record. `on_progress` receives one line per second.
///
/// # Errors
/// If the run can't start, or its output can't be written. A failure during the run is no error: it
/// makes the run invalid, and is listed in its reasons.
pub fn run(
    settings: &RunSettings,
    command: &[String],
    stop: &StopSignal,
    on_progress: &mut dyn FnMut(&str),
) -> Result<RunOutcome, Error> {
    run_with(settings, &RunExtras::default(), command, stop, on_progress)
}

/// Runs the benchmark like [`run()`], with `extras`.
pub(crate) fn run_with(
    settings: &RunSettings,
    extras: &RunExtras,
    command: &[String],
    stop: &StopSignal,
    on_progress: &mut dyn FnMut(&str),
) -> Result<RunOutcome, Error> {
    settings.validate()?;
    files::create_dir(&settings.out)?;

    let layout = TopicLayout::open(settings)?;
    if settings.mode.produces() {
        check_topic_is_own(&layout, &settings.target)?;
    }
    let cluster = layout.describe_cluster(&settings.target).unwrap_or_default();

    let StartedLoad { source, mut totals, environment, overhead } =
        if settings.generators.is_empty() {
            StartedLoad::locally(settings, extras, &layout, stop)?
        } else {
            StartedLoad::remotely(settings, extras, stop)?
        };
    let window = totals.published.window;
    let started = SystemTime::now() + window.begin.since(clock::now());
    let started = started.duration_since(UNIX_EPOCH).unwrap_or_default();

    let command_thread = spawn_during_command(settings, window, stop)?;
    let mut progress = progress::ProgressLines::new(settings, on_progress);
    let (ending, generators) = source.finish(&mut totals, &mut |totals| progress.report(totals));

    let mut failures = ending.failures;
    let executions = match command_thread.map(join_thread) {
        Some(Ok(executions)) => executions,
        Some(Err(message)) => {
            failures.push(message);
            Vec::new()
        }
        None => Vec::new(),
    };
    failures.extend(during::command_failures(&executions, window));

    let facts = RunFacts {
        command: command.to_vec(),
        started_ms: u64::try_from(started.as_millis()).unwrap_or(0),
        durability: layout.durability().to_vec(),
        overhead,
        cpu_time: ending.cpu_time,
        workers: ending.workers,
        generators,
        measured: ending.measured,
        interrupted: stop.is_requested(),
        executions,
        failures,
    };

    let mut outcome = RunOutcome::new(settings, &totals, facts);
    if cluster.is_corelog && settings.mode.produces() {
        outcome.broker_phases_p99 = layout.produce_phases(&settings.target);
    }
    outcome.cluster = cluster;

    if let Some(message) = earlier::move_aside(&settings.out, &files::RUN_FILES)? {
        on_progress(&message);
    }
    files::write_run(&settings.out, &outcome, &totals, &environment)?;
    Ok(outcome)
}

/// Refuses a topic with records of another program, whose consumers would receive the filler.
/// Also refuses a topic whose records cannot be read. An empty one needs no permission to read.
fn check_topic_is_own(layout: &TopicLayout, target: &BenchTarget) -> Result<(), Error> {
    let topic = &target.topic;
    match layout.has_foreign_records(target) {
        Ok(false) => Ok(()),
        Ok(true) => Err(Error::usage(format!(
            "topic '{topic}' has records that the benchmark did not write: name a new topic with --topic"
        ))),
        Err(error) => Err(Error::new(
            error.kind,
            format!(
                "cannot check who wrote the records of '{topic}': {error}. Make them readable for \
                 this user, or name a new topic with --topic"
            ),
        )),
    }
}

/// A load that is running, with the description of the machine that generates it. Of several
/// generators, the first is described.
struct StartedLoad {
    source: LoadSource,
    totals: RunTotals,
    environment: Value,
    overhead: GeneratorOverhead,
}

/// What generates a load: threads of this process, or other processes.
enum LoadSource {
    Local(RunThreads),
    Remote(RemoteGenerators),
}

impl StartedLoad {
    fn locally(
        settings: &RunSettings,
        extras: &RunExtras,
        layout: &TopicLayout,
        stop: &StopSignal,
    ) -> Result<Self, Error> {
        // Probe the host first, because the probes would disturb the run.
        let environment = extras.environment.clone().unwrap_or_else(|| environment(&settings.out));
        let overhead = GeneratorOverhead::measure(&settings.load)?;

        let connections =
            RunConnections::open(settings, layout, GeneratorShare::WHOLE, extras.backlog.as_ref())?;
        let budget = RequestBudget::new(extras.requests_max);
        let start = clock::now() + START_DELAY;
        let threads = RunThreads::start(settings, connections, budget, start, stop)?;

        let totals = threads.new_totals();
        Ok(Self { source: LoadSource::Local(threads), totals, environment, overhead })
    }

    fn remotely(
        settings: &RunSettings,
        extras: &RunExtras,
        stop: &StopSignal,
    ) -> Result<Self, Error> {
        let generators =
            RemoteGenerators::start(settings, extras.requests_max, extras.backlog.as_ref(), stop)?;

        let (environment, overhead) = generators.describe_first();
        let totals = generators.new_totals();
        Ok(Self { source: LoadSource::Remote(generators), totals, environment, overhead })
    }
}

impl LoadSource {
    /// Collects statistics into `totals` until the load has ended, and calls `on_collected` after
    /// each collection.
    fn finish(
        self,
        totals: &mut RunTotals,
        on_collected: &mut dyn FnMut(&RunTotals),
    ) -> (LoadEnding, Vec<RemoteGenerator>) {
        match self {
            Self::Local(threads) => (threads.finish(totals, on_collected), Vec::new()),
            Self::Remote(generators) => generators.finish(totals, on_collected),
        }
    }
}

/// Spawns the thread that runs the `--during` command in `window`, if there is such a command.
fn spawn_during_command(
    settings: &RunSettings,
    window: MeasurementWindow,
    stop: &StopSignal,
) -> Result<Option<FallibleThread<Vec<CommandExecution>>>, Error> {
    let bootstrap = settings.target.bootstrap.clone();
    let stop = stop.clone();
    let during = settings.during.clone();
    let thread = during.map(|during| spawn_thread(move || during.run(&bootstrap, window, &stop)));
    thread.transpose()
}
