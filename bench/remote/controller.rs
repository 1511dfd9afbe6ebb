//! The controller's side of a shared run: starts the generators together, and merges their
//! statistics.

use std::time::Duration;

use corelog_base::Monotonic;
use serde_json::Value;

use super::link::GeneratorLink;
use super::messages::{GeneratorSetup, LoadOrder, Order, Report, VERSION};
use crate::load::share::GeneratorShare;
use crate::load::threads::LoadEnding;
use crate::measure::stats::{MeasurementWindow, RecordFilter};
use crate::measure::totals::{IntervalStats, RunTotals};
use crate::{
    BenchTarget, Error, ErrorKind, GeneratorOverhead, RemoteGenerator, RunSettings, StopSignal,
    clock,
};

/// How long a generator may take for each step before the start, such as SSH's login.
const SETUP_STEP_TIME_MAX: Duration = Duration::from_secs(120);
/// The silence after which a running generator counts as lost. It reports every second, except
/// while it waits for a consumer's last response.
const SILENCE_MAX: Duration = Duration::from_secs(40);
/// The same after the user has interrupted the run.
const INTERRUPTED_SILENCE_MAX: Duration = Duration::from_secs(3);
/// How often a generator is asked for its time. The quickest answer counts.
const TIME_SAMPLES: usize = 8;
/// The time from the order to start until the start, besides the slowest round trip.
const START_DELAY: Duration = Duration::from_millis(500);

/// The running generators of one run.
#[derive(Debug)]
pub(crate) struct RemoteGenerators {
    generators: Vec<RunningGenerator>,
    /// The measurement window, by the controller's clock.
    window: MeasurementWindow,
    stop: StopSignal,
    /// Requested once a generator has sent all its requests. The others then stop too, because the
    /// time in which they ran alone would lower the rate.
    budget_spent: StopSignal,
}

/// One generator, and what it has reported so far.
#[derive(Debug)]
struct RunningGenerator {
    link: GeneratorLink,
    setup: GeneratorSetup,
    clock: ClockOffset,
    requests_scheduled: u64,
    requests_late: u64,
    /// How its load ended, or that it was lost. `None` while it runs.
    ending: Option<LoadEnding>,
}

/// The difference between a generator's monotonic clock and the controller's. It serves only to
/// align the start and the intervals. No latency is computed from it.
#[derive(Clone, Copy, Debug)]
struct ClockOffset {
    /// The generator's time minus the controller's, wrapping around.
    ahead_ns: u64,
    /// The round trip in which it was measured. The error is at most half of it.
    round_trip: Duration,
}

impl RemoteGenerators {
    /// Starts the generators of `settings`, waits until all have connected, and orders their start.
    /// They share `requests_max`.
    ///
    /// # Errors
    /// If a generator fails before the start, or `stop` is requested. None then sends a request.
    pub(crate) fn start(
        settings: &RunSettings,
        requests_max: Option<u64>,
        backlog: Option<&BenchTarget>,
        stop: &StopSignal,
    ) -> Result<Self, Error> {
        let budget_spent = StopSignal::default();
        // One after the other, because SSH may ask the user a question about each.
        let commands = settings.generators.iter().zip(1..);
        let links = commands.map(|(command, number)| {
            check_version(GeneratorLink::spawn(number, command, budget_spent.clone())?, stop)
        });
        let mut links = links.collect::<Result<Vec<_>, _>>()?;

        let count = links.len();
        for (index, link) in links.iter_mut().enumerate() {
            link.send(&Order::Prepare(Box::new(LoadOrder {
                settings: RunSettings { during: None, ..settings.clone() },
                share: GeneratorShare { index, count },
                requests_max: requests_max.map(|requests| requests / count as u64),
                backlog: backlog.cloned(),
            })));
        }

        let ready =
            links.into_iter().map(|link| RunningGenerator::when_ready(link, settings, stop));
        let mut generators = ready.collect::<Result<Vec<_>, _>>()?;

        let slowest = generators.iter().map(|generator| generator.clock.round_trip).max();
        let start = clock::now() + START_DELAY + slowest.unwrap_or_default();
        for RunningGenerator { link, clock, .. } in &mut generators {
            link.send(&Order::Start { at_ns: start.0.wrapping_add(clock.ahead_ns) });
        }

        let window = MeasurementWindow::of_run(settings, start);
        Ok(Self { generators, window, stop: stop.clone(), budget_spent })
    }

    /// Returns the first generator's description of its host, and its overhead.
    pub(crate) fn describe_first(&self) -> (Value, GeneratorOverhead) {
        let setup = &self.generators[0].setup;
        (setup.environment.clone(), setup.overhead)
    }

    /// Returns empty totals for this run.
    pub(crate) fn new_totals(&self) -> RunTotals {
        RunTotals::new(self.window, RecordFilter::default())
    }

    /// Merges the generators' statistics into `totals` until all have ended, and calls
    /// `on_collected` after each interval. If one is lost, the others are stopped.
    pub(crate) fn finish(
        mut self,
        totals: &mut RunTotals,
        on_collected: &mut dyn FnMut(&RunTotals),
    ) -> (LoadEnding, Vec<RemoteGenerator>) {
        // The generators report at the same moments, so the next report of each is one interval.
        while self.generators.iter().any(|generator| generator.ending.is_none()) {
            let reports = (0..self.generators.len()).filter_map(|index| self.next_interval(index));
            let reports = Vec::from_iter(reports);
            totals.add_reported(clock::now(), &reports);
            on_collected(totals);
        }

        let mut merged = LoadEnding::default();
        let mut summaries = Vec::new();
        for generator in self.generators {
            let ending = generator.ending.unwrap_or_default();
            merged.measured = merged.measured.max(ending.measured);
            merged.cpu_time += ending.cpu_time;
            merged.workers += ending.workers;
            merged.failures.extend(ending.failures);

            summaries.push(RemoteGenerator {
                start_uncertainty_us: (generator.clock.round_trip / 2).as_micros(),
                requests_scheduled: generator.requests_scheduled,
                requests_late: generator.requests_late,
                environment: generator.setup.environment,
            });
        }
        (merged, summaries)
    }

    /// Waits for the next statistics of a generator. Returns `None` if it has ended or is lost.
    fn next_interval(&mut self, index: usize) -> Option<IntervalStats> {
        let waiting_since = clock::now();
        while self.generators[index].ending.is_none() {
            if self.stop.is_requested() || self.budget_spent.is_requested() {
                self.stop_all();
            }

            let silence_max =
                if self.stop.is_requested() { INTERRUPTED_SILENCE_MAX } else { SILENCE_MAX };
            let generator = &mut self.generators[index];
            match generator.receive_interval(waiting_since + silence_max) {
                Ok(None) => {}
                Ok(stats) => return stats,
                Err(error) => {
                    generator.ending = Some(LoadEnding {
                        measured: waiting_since.min(self.window.end).since(self.window.begin),
                        failures: vec![error.to_string()],
                        ..LoadEnding::default()
                    });
                    self.stop_all();
                }
            }
        }
        None
    }

    fn stop_all(&mut self) {
        self.generators.iter_mut().for_each(|generator| generator.link.close_input());
    }
}

impl RunningGenerator {
    /// Waits until the generator has connected to the brokers, and measures its clock.
    fn when_ready(
        mut link: GeneratorLink,
        settings: &RunSettings,
        stop: &StopSignal,
    ) -> Result<Self, Error> {
        let Report::Ready(setup) = receive_before_start(&link, stop)? else {
            return Err(out_of_turn(&link));
        };
        let (own, used) =
            (settings.target.security.protocol().to_string(), &setup.security_protocol);
        if own != *used {
            let fault = format!("uses {used}, and this command {own}: give both the same settings");
            return Err(link.error(&fault));
        }

        let mut clock = measure_clock(&mut link, stop)?;
        for _ in 1..TIME_SAMPLES {
            let sample = measure_clock(&mut link, stop)?;
            clock = std::cmp::min_by_key(clock, sample, |offset| offset.round_trip);
        }
        Ok(Self { link, setup, clock, requests_scheduled: 0, requests_late: 0, ending: None })
    }

    /// Waits briefly for a report. Returns its statistics, or records that the load has ended.
    fn receive_interval(&mut self, deadline: Monotonic) -> Result<Option<IntervalStats>, Error> {
        match self.link.receive(deadline)? {
            None => Ok(None),
            Some(Report::Interval { mut stats, active_period_ns }) => {
                let to_own_time = |nanos: u64| Monotonic(nanos.wrapping_sub(self.clock.ahead_ns));
                stats.consumed.active_period =
                    active_period_ns.map(|(first, last)| (to_own_time(first), to_own_time(last)));
                self.requests_scheduled += stats.published.scheduled;
                self.requests_late += stats.published.late;
                Ok(Some(*stats))
            }
            Some(Report::Ended(ending)) if ending.was_stopped && self.link.is_input_open() => {
                Err(self.link.error("ended early, because its input was closed"))
            }
            Some(Report::Ended(mut ending)) => {
                for failure in &mut ending.failures {
                    *failure = format!("generator {}: {failure}", self.link.number);
                }
                self.ending = Some(ending);
                Ok(None)
            }
            Some(_) => Err(out_of_turn(&self.link)),
        }
    }
}

/// Waits for a new generator's first report, and checks that it runs this version.
fn check_version(link: GeneratorLink, stop: &StopSignal) -> Result<GeneratorLink, Error> {
    match receive_before_start(&link, stop)? {
        Report::Version(version) if version == VERSION => Ok(link),
        Report::Version(version) => {
            Err(link.error(&format!("runs corelog {version}: install {VERSION} there too")))
        }
        _ => Err(out_of_turn(&link)),
    }
}

/// Asks a generator for its time, which is assumed to be read in the middle of the round trip.
fn measure_clock(link: &mut GeneratorLink, stop: &StopSignal) -> Result<ClockOffset, Error> {
    let sent_at = clock::now();
    link.send(&Order::ReportTime);
    let Report::Time { now_ns } = receive_before_start(link, stop)? else {
        return Err(out_of_turn(link));
    };

    let round_trip = clock::now().since(sent_at);
    Ok(ClockOffset { ahead_ns: now_ns.wrapping_sub((sent_at + round_trip / 2).0), round_trip })
}

fn receive_before_start(link: &GeneratorLink, stop: &StopSignal) -> Result<Report, Error> {
    let deadline = clock::now() + SETUP_STEP_TIME_MAX;
    while !stop.is_requested() {
        if let Some(report) = link.receive(deadline)? {
            return Ok(report);
        }
    }
    Err(Error::new(ErrorKind::Refused, "interrupted before the start"))
}

fn out_of_turn(link: &GeneratorLink) -> Error {
    link.error("reported out of turn")
}
