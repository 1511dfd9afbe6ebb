//! Runs a planned suite, and writes its results.

use std::ops::Range;
use std::time::Duration;

use serde_json::Value;

use super::page;
use super::plan::SuitePlan;
use super::result::{CatchUpResult, RunContext, SUITE_FILE, SuiteResult, SuiteRun};
use super::steps::{SuiteLoad, SuiteStep};
use super::topics::{DiskAccount, SuiteTopics};
use crate::driver::kafka::KafkaAdmin;
use crate::host::cpu_ticks::CpuTicks;
use crate::output::{earlier, files};
use crate::run::single::{RunExtras, run_with};
use crate::{Error, ErrorKind, RunOutcome, StopSignal, clock, environment};

/// The number of consecutive rates that are not held, after which no higher one is tried. A single
/// one may be due to a stall.
const MISSED_RATES_MAX: usize = 2;
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the suite, deletes its topics, and writes suite.json, report.html and latency.svg.
///
/// An interruption or a failure ends the suite early. The result then has the finished runs, and
/// the cause in its `failures`.
///
/// # Errors
/// If the output cannot be written.
pub fn run_suite(
    plan: &SuitePlan,
    command: &[String],
    stop: &StopSignal,
    on_progress: &mut dyn FnMut(&str),
) -> Result<SuiteResult, Error> {
    let out = &plan.settings.out;
    files::create_dir(out)?;
    let mut names = vec![SUITE_FILE, "report.html", page::CHART_FILE];
    // Without a suite's result beside it, a directory of this name is the user's own.
    if SuiteResult::exists_in(out) {
        names.push("runs");
    }
    if let Some(message) = earlier::move_aside(out, &names)? {
        on_progress(&message);
    }

    let environment = environment(out);
    let mut result = SuiteResult::new(plan, command, &environment);
    // After a kill, this file shows the next suite that `runs` is not the user's.
    result.failures = vec!["the suite has not ended".to_owned()];
    files::write_text(out, SUITE_FILE, &files::to_json(&result)?)?;

    let mut runner = SuiteRunner {
        plan,
        command,
        stop,
        on_progress,
        environment,
        topics: SuiteTopics::new(&plan.settings),
    };
    let measured = runner.run_steps(&mut result);

    (runner.on_progress)("deleting the suite's topics");
    let errors = [measured.err(), runner.topics.delete_all().err()];
    result.failures = errors.iter().flatten().map(Error::to_string).collect();

    files::write_text(out, SUITE_FILE, &files::to_json(&result)?)?;
    page::write(out, &[&result], &result.failures, None)?;
    Ok(result)
}

/// The state of a suite in progress.
struct SuiteRunner<'a> {
    plan: &'a SuitePlan,
    command: &'a [String],
    stop: &'a StopSignal,
    on_progress: &'a mut dyn FnMut(&str),
    /// The description of the generator's host.
    environment: Value,
    topics: SuiteTopics<'a>,
}

impl SuiteRunner<'_> {
    /// Runs the steps in order, and adds the measured ones to `result`.
    fn run_steps(&mut self, result: &mut SuiteResult) -> Result<(), Error> {
        let mut disk = DiskAccount::new(self.plan.settings.disk_bytes);
        for step in &self.plan.steps {
            if step.load == Some(SuiteLoad::Latency) && is_saturated(&result.runs) {
                continue;
            }

            if !disk.fits(step.bytes_max()) {
                self.reclaim_disk()?;
                disk.clear();
            }
            disk.add(step.bytes_max());

            // This machine's steal says nothing of remote generators.
            let ticks_before = CpuTicks::read().filter(|_| step.settings.generators.is_empty());
            let (outcome, catch_up) = match &step.backlog {
                Some(backlog) => {
                    let (outcome, catch_up) = self.run_catch_up(step, backlog)?;
                    (outcome, Some(catch_up))
                }
                None => (self.run_step(step, &mut || {})?, None),
            };

            let ticks = ticks_before.zip(CpuTicks::read());
            let context = RunContext {
                full_duration: self.plan.settings.duration,
                steal_percent: ticks.and_then(|(before, after)| after.steal_percent_since(before)),
                catch_up,
            };
            result.add(step, outcome, context);
        }
        Ok(())
    }

    /// Deletes the topics so far, and waits until the broker has removed their files.
    fn reclaim_disk(&mut self) -> Result<(), Error> {
        self.topics.delete_all()?;

        let wait = self.plan.reclaim_time();
        (self.on_progress)(&format!(
            "waiting {} s for the space of deleted topics",
            wait.as_secs()
        ));
        let begin = clock::now();
        while clock::now().since(begin) < wait {
            self.check_not_stopped()?;
            clock::sleep_until(clock::now() + STOP_CHECK_INTERVAL);
        }
        Ok(())
    }

    /// Creates the topic of `step`, and runs it. Calls `each_second` while the load runs.
    fn run_step(
        &mut self,
        step: &SuiteStep,
        each_second: &mut dyn FnMut(),
    ) -> Result<RunOutcome, Error> {
        self.check_not_stopped()?;
        (self.on_progress)(&format!("{}:", step.name));
        self.topics.create(step)?;

        let extras = RunExtras {
            environment: Some(self.environment.clone()),
            requests_max: Some(step.requests_max),
            backlog: step.backlog.as_ref().map(|backlog| backlog.settings.target.clone()),
        };
        let outcome = run_with(&step.settings, &extras, self.command, self.stop, &mut |line| {
            (self.on_progress)(line);
            each_second();
        })?;

        self.check_not_stopped()?;
        Ok(outcome)
    }

    /// Writes the backlog, and then runs `step` while it watches retention.
    fn run_catch_up(
        &mut self,
        step: &SuiteStep,
        backlog: &SuiteStep,
    ) -> Result<(RunOutcome, CatchUpResult), Error> {
        let filled = self.run_step(backlog, &mut || {})?;

        let target = &step.settings.target;
        let admin = KafkaAdmin::connect(target)?;
        let mut samples = Vec::new();
        let outcome = self.run_step(step, &mut || {
            let requested_ms = clock::unix_ms();
            if let Some(deleted) = admin.deleted_records(target) {
                samples.push((requested_ms..clock::unix_ms(), deleted));
            }
        })?;

        let window_ms = outcome.started_ms..outcome.started_ms + (outcome.measured_s * 1e3) as u64;
        let batches = filled.service_time_us.map_or(0, |acknowledged| acknowledged.samples);
        let load = &backlog.settings.load;
        let catch_up = CatchUpResult {
            backlog_bytes: batches * (load.batch * load.size) as u64,
            read_bytes_per_s: outcome.counted.read_records_per_s * load.size as f64,
            retention_deleted_records: deleted_within(&samples, &window_ms),
        };
        Ok((outcome, catch_up))
    }

    fn check_not_stopped(&self) -> Result<(), Error> {
        if self.stop.is_requested() {
            return Err(Error::new(ErrorKind::Refused, "the suite was interrupted"));
        }
        Ok(())
    }
}

/// Returns whether the latest runs show that no higher rate will be held.
pub(super) fn is_saturated(runs: &[SuiteRun]) -> bool {
    runs.iter().rev().take_while(|run| !run.held).count() >= MISSED_RATES_MAX
}

/// Returns how many records were certainly deleted within `window_ms`, or `None` without two
/// samples in it. A sample has the time of its request, and the records deleted until then.
pub(super) fn deleted_within(samples: &[(Range<u64>, u64)], window_ms: &Range<u64>) -> Option<u64> {
    let mut inside = samples
        .iter()
        .filter(|(time, _)| window_ms.contains(&time.start) && window_ms.contains(&time.end));
    let (_, first) = inside.next()?;
    let (_, last) = inside.next_back()?;
    Some(last.saturating_sub(*first))
}
