//! The generator's side of a shared run. It reads orders from the standard input, and writes
//! reports to the standard output.

use std::io;
use std::path::Path;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_connect::Security;

use super::messages::{
    GeneratorSetup, LoadOrder, Order, Report, VERSION, read_messages, write_message,
};
use crate::driver::dispatch::TopicLayout;
use crate::load::budget::RequestBudget;
use crate::load::threads::{RunConnections, RunThreads, spawn_thread};
use crate::{BenchTarget, Error, ErrorKind, GeneratorOverhead, StopSignal, clock, environment};

/// The longest time between two reports of a generator that has not stood still. A closed loop has
/// no schedule that would show that, so it would look like a pause of the broker.
const REPORT_GAP_MAX: Duration = Duration::from_secs(3);

/// The share of a run's load that the process which started this one has ordered.
#[derive(Debug)]
pub struct AssignedLoad(Box<LoadOrder>);

impl AssignedLoad {
    /// Announces this process's version, and waits for its load.
    ///
    /// # Errors
    /// If the standard input closes, or holds anything else.
    pub fn receive() -> Result<Self, Error> {
        send(&Report::Version(VERSION.to_owned()))?;
        match receive()? {
            Order::Prepare(order) => Ok(Self(order)),
            _ => Err(order_error("gave its orders out of turn")),
        }
    }

    pub fn target(&self) -> &BenchTarget {
        &self.0.settings.target
    }

    /// Connects with `security`, waits for the start, and generates the load.
    ///
    /// # Errors
    /// If the load can't start, or the controller is gone. After a failure to connect, the call may
    /// be repeated with other security settings.
    pub fn generate(&self, security: Security) -> Result<(), Error> {
        let LoadOrder { settings, share, requests_max, backlog } = &*self.0;
        let with_security =
            |target: &BenchTarget| BenchTarget { security: security.clone(), ..target.clone() };
        let backlog = backlog.as_ref().map(with_security);
        let mut settings = settings.clone();
        settings.target = with_security(&settings.target);
        settings.validate()?;

        let layout = TopicLayout::open(&settings)?;
        let setup = GeneratorSetup {
            environment: environment(Path::new(".")),
            overhead: GeneratorOverhead::measure(&settings.load)?,
            security_protocol: security.protocol().to_string(),
        };
        let connections = RunConnections::open(&settings, &layout, *share, backlog.as_ref())?;
        send(&Report::Ready(setup))?;

        let start = wait_for_start()?;
        let stop = stop_when_input_closes()?;
        let budget = RequestBudget::new(*requests_max);
        let threads = RunThreads::start(&settings, connections, budget, start, &stop)?;
        let lateness = clock::now().since(start);

        let mut totals = threads.new_totals();
        let (mut reported_at, mut longest_gap) = (start, Duration::ZERO);
        let mut ending = threads.finish(&mut totals, &mut |totals| {
            let now = clock::now().min(totals.published.window.end);
            longest_gap = longest_gap.max(now.since(std::mem::replace(&mut reported_at, now)));

            let active_period = totals.latest.consumed.active_period;
            let report = Report::Interval {
                stats: Box::new(totals.latest.clone()),
                active_period_ns: active_period.map(|(first, last)| (first.0, last.0)),
            };
            if send(&report).is_err() {
                stop.request();
            }
        });

        if !lateness.is_zero() {
            let ms = lateness.as_secs_f64() * 1e3;
            ending.failures.push(format!("it missed the common start by {ms:.1} ms"));
        }
        if longest_gap > REPORT_GAP_MAX {
            ending.failures.push(format!("it was late: no report for {longest_gap:.1?}"));
        }
        send(&Report::Ended(ending))
    }
}

/// Tells the time whenever asked, until the controller names the start.
fn wait_for_start() -> Result<Monotonic, Error> {
    loop {
        match receive()? {
            Order::ReportTime => send(&Report::Time { now_ns: clock::now().0 })?,
            Order::Start { at_ns } => return Ok(Monotonic(at_ns)),
            Order::Prepare(_) => return Err(order_error("gave its orders out of turn")),
        }
    }
}

/// Returns a signal that is raised when the controller closes the standard input, or is gone.
fn stop_when_input_closes() -> Result<StopSignal, Error> {
    let stop = StopSignal::default();
    let raised = stop.clone();
    spawn_thread(move || {
        while receive().is_ok() {}
        raised.request();
        Ok(())
    })?;
    Ok(stop)
}

fn receive() -> Result<Order, Error> {
    match read_messages(io::stdin().lock()).next() {
        Some(order) => order.map_err(|fault| order_error(&fault)),
        None => Err(order_error("has ended")),
    }
}

fn send(report: &Report) -> Result<(), Error> {
    write_message(&mut io::stdout().lock(), report).map_err(Error::io("write a report"))
}

fn order_error(fault: &str) -> Error {
    Error::new(ErrorKind::Protocol, format!("the command that started this generator {fault}"))
}
