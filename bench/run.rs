//! One benchmark run: starts its threads, collects their statistics, and writes the results.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use corelog_base::{Monotonic, entropy};

use crate::driver::{Layout, Reader};
use crate::during::{self, Done};
use crate::outcome::Facts;
use crate::overhead::Overhead;
use crate::schedule::{Schedule, Share};
use crate::stop::Stop;
use crate::tally::{Consumed, Counts, Published, Wanted, Window};
use crate::totals::Totals;
use crate::worker::{Line, Pace, Worker};
use crate::writer::Writer;
use crate::{Acks, Error, Mode, Outcome, Settings, clock, environment, files, progress};

/// The time from spawning the threads to the first request, so that all of them are ready.
const LEAD/*>START_DELAY*/: Duration = Duration::from_millis(100);
/// How often the threads' statistics are collected and a progress line is printed.
const SECOND/*>COLLECT_INTERVAL*/: Duration = Duration::from_secs(1);
/// How long consumers may go on reading after the last acknowledgement.
const CATCH_MAX/*>CATCH_UP_TIME_MAX*/: Duration = Duration::from_secs(5);
/// How often the end of a run checks whether the consumers have caught up.
const LOOK/*>CATCH_UP_POLL_INTERVAL*/: Duration = Duration::from_millis(20);

/// The handle of a thread that returns a `T` or an error.
type Thread/*>FallibleThread*/<T> = JoinHandle<Result<T, Error>>;

/// Runs the benchmark once, writes its output directory, and returns the results.
///
/// `command` is the command line to record. `on_progress` receives one line per second.
///
/// # Errors
/// If the run can't start, or its output can't be written. A failure during the run is no error: it
/// makes the run invalid, and is listed in its reasons.
pub fn run(
    settings: &Settings,
    command: &[String],
    stop: &Stop,
    on_progress: &mut dyn FnMut(&str),
) -> Result<Outcome, Error> {
    settings.check()?;
    files::make(&settings.out)?;
    // Probe the host first, because the probes would disturb the run.
    let environment = environment(&settings.out);
    let overhead = Overhead::measure(&settings.load)?;
    let layout = Layout::open(settings)?;
    let mut threads = Threads::start(settings, &layout, stop)?;
    let window = threads.window;
    let until_window = window.begin.since(clock::now());
    let started = SystemTime::now() + until_window;
    let started = started.duration_since(UNIX_EPOCH).unwrap_or_default();
    let cpu_before = clock::cpu_time();
    let mut totals = Totals::new(window, threads.wanted);
    let command_thread = disturb(settings, window, stop)?;
    threads.watch(&mut totals, settings, on_progress);
    let mut failures = threads.join(&mut totals);
    let executions = match command_thread.map(ended) {
        Some(Ok(executions)) => executions,
        Some(Err(message)) => {
            failures.push(message);
            Vec::new()
        }
        None => Vec::new(),
    };
    failures.extend(during::failures(&executions, window));
    let end = stop.moment().unwrap_or(window.end).min(window.end);
    let facts = Facts {
        command: command.to_vec(),
        started_ms: u64::try_from(started.as_millis()).unwrap_or(0),
        durability: layout.durability().to_vec(),
        overhead,
        cpu: clock::cpu_time().saturating_sub(cpu_before),
        workers: threads.published.len(),
        measured: end.since(window.begin),
        interrupted: stop.is_requested(),
        events: executions,
        failures,
    };
    let outcome = Outcome::of(settings, &totals, facts);
    files::write(&settings.out, &outcome, &totals, &environment)?;
    Ok(outcome)
}

/// The producing and consuming threads of a run, with their statistics.
struct Threads/*>RunThreads*/ {
    window: Window,
    wanted/*>filter*/: Wanted,
    /// The statistics of each worker.
    published/*>producer_stats*/: Vec<Counts<Published>>,
    /// The statistics of each reader.
    consumed/*>consumer_stats*/: Vec<Counts<Consumed>>,
    /// The producing threads.
    workers: Vec<Thread<()>>,
    /// The consuming threads.
    readers: Vec<Thread<()>>,
    /// Disconnects when all workers have ended or, in a run without workers, all readers.
    alive: Receiver<()>,
    /// Stops the workers or, in a run without workers, the readers.
    stop: Stop,
    /// Stops the readers of a run that also produces.
    finish/*>stop_readers*/: Stop,
    mode: Mode,
}

impl Threads {
    /// Opens all connections, fixes the measurement window, and spawns the threads.
    fn start(settings: &Settings, layout: &Layout, stop: &Stop) -> Result<Self, Error> {
        let run_id = entropy();
        let mode = settings.mode;
        let uses_library = settings.follows_leaders();
        let codecs = if mode.produces() && !uses_library {
            layout.lanes(settings, run_id)?
        } else {
            Vec::new()
        };
        // Connect before choosing the start time, because a login takes milliseconds.
        let open = |codec| Line::open(codec, &settings.target.security);
        let connections = codecs.into_iter().map(open).collect::<Result<_, _>>()?;
        let library_worker = uses_library.then(|| Writer::new(settings, run_id)).transpose()?;
        let readers = if mode.consumes() {
            layout.readers(settings)?
        } else {
            Vec::new()
        };
        let start = clock::now() + LEAD;
        // Existing records are read only once, so a warm-up would leave some out.
        let warmup = match mode {
            Mode::Consume => Duration::ZERO,
            _ => settings.warmup,
        };
        let window = Window {
            begin: start + warmup,
            end: start + warmup + settings.duration,
        };
        let (alive, alive_receiver) = channel();
        let mut threads = Self {
            window,
            wanted: match mode {
                Mode::Tail => Wanted::AnyRun,
                Mode::Consume | Mode::CatchUp => Wanted::History,
                Mode::Produce | Mode::Both => Wanted::Run(run_id),
            },
            published: Vec::new(),
            consumed: Vec::new(),
            workers: Vec::new(),
            readers: Vec::new(),
            alive: alive_receiver,
            stop: stop.clone(),
            finish: Stop::default(),
            mode,
        };
        for reader in readers {
            let alive = (!mode.produces()).then(|| alive.clone());
            threads.add_reader(reader, settings, alive)?;
        }
        match library_worker {
            Some(library_worker) => threads.add_writer(library_worker, settings, start, alive)?,
            None => threads.add_workers(connections, settings, start, &alive)?,
        }
        Ok(threads)
    }

    /// Distributes `connections` over worker threads that begin to produce at `start`. Each thread
    /// holds a clone of `alive` until it ends.
    fn add_workers/*>spawn_workers*/(
        &mut self,
        connections: Vec<Line>,
        settings: &Settings,
        start: Monotonic,
        alive: &Sender<()>,
    ) -> Result<(), Error> {
        let worker_count = workers(settings, connections.len());
        let mut per_worker: Vec<Vec<_>> = (0..worker_count).map(|_| Vec::new()).collect();
        for (position, connection) in connections.into_iter().enumerate() {
            per_worker[position % worker_count].push(connection);
        }
        for (index, connections) in per_worker.into_iter().enumerate() {
            let pacing = pace(settings, Share { index, of: worker_count }, start);
            let without_acks = settings.load.acks == Acks::None;
            let stats = Counts::new(Published::new(self.window));
            self.published.push(stats.clone());
            let worker = Worker::new(connections, pacing, stats, self.stop.clone(), without_acks)?;
            let cpu = self.next_cpu(settings);
            let alive = alive.clone();
            let work = move || {
                pin(cpu)?;
                let _alive = alive;
                worker.run(start)
            };
            self.workers.push(spawn(work)?);
        }
        Ok(())
    }

    /// Spawns the only producing thread of a run that uses a client library.
    fn add_writer/*>spawn_library_worker*/(
        &mut self,
        library_worker: Writer,
        settings: &Settings,
        start: Monotonic,
        alive: Sender<()>,
    ) -> Result<(), Error> {
        let Pace::Open(schedule) = pace(settings, Share { index: 0, of: 1 }, start) else {
            return Err(Error::usage("a client library needs a fixed rate: use --rate PER_S"));
        };
        let stats = Counts::new(Published::new(self.window));
        self.published.push(stats.clone());
        let cpu = self.next_cpu(settings);
        let stop = self.stop.clone();
        let work = move || {
            pin(cpu)?;
            let _alive = alive;
            library_worker.run(schedule, &stats, &stop);
            Ok(())
        };
        self.workers.push(spawn(work)?);
        Ok(())
    }

    /// Spawns a thread that polls `reader` until it is done or stopped. The thread holds `alive`
    /// until it ends.
    fn add_reader/*>spawn_reader*/(
        &mut self,
        mut reader: Reader,
        settings: &Settings,
        alive: Option<Sender<()>>,
    ) -> Result<(), Error> {
        let stats = Counts::new(Consumed::new(self.window, self.wanted));
        self.consumed.push(stats.clone());
        let end = self.window.end;
        let stop = if self.mode.produces() {
            self.finish.clone()
        } else {
            self.stop.clone()
        };
        // A reader of this run's records goes on after the window, to receive the last of them.
        let consumes_own_records = self.mode == Mode::Both;
        let cpu = self.next_cpu(settings);
        let work = move || {
            pin(cpu)?;
            clock::go_first();
            let _alive = alive;
            while !stop.is_requested() && !reader.is_done() && (consumes_own_records || clock::now() < end) {
                reader.wait()?;
                reader.count(&mut stats.lock())?;
            }
            Ok(())
        };
        self.readers.push(spawn(work)?);
        Ok(())
    }

    /// Returns the CPU for the next thread, or `None` if threads are not pinned.
    fn next_cpu(&self, settings: &Settings) -> Option<usize> {
        let started = self.workers.len() + self.readers.len();
        settings.pin.iter().copied().cycle().nth(started)
    }

    /// Collects statistics and reports progress every second until the load ends. Then lets the
    /// readers catch up, and stops them.
    fn watch/*>collect_until_done*/(&mut self, totals: &mut Totals, settings: &Settings, on_progress: &mut dyn FnMut(&str)) {
        let mut last = clock::now();
        let mut next = last + SECOND;
        // Nothing is ever sent. The channel disconnects when the last thread drops its sender.
        while self.alive.recv_timeout(next.since(clock::now())) == Err(RecvTimeoutError::Timeout) {
            let now = clock::now();
            totals.collect(now, &self.published, &self.consumed);
            on_progress(&progress::line(settings, totals, now, now.since(last)));
            last = now;
            next = next + SECOND;
        }
        if self.mode == Mode::Both {
            let deadline = clock::now() + CATCH_MAX;
            while clock::now() < deadline && !self.readers.iter().all(JoinHandle::is_finished) {
                totals.collect(clock::now(), &self.published, &self.consumed);
                let acknowledged = totals.published.acknowledged_in_all;
                if totals.consumed.batches_in_all >= acknowledged {
                    break;
                }
                clock::sleep_until(clock::now() + LOOK);
            }
        }
        self.finish.request();
    }

    /// Waits for all threads, collects their last statistics, and returns their distinct errors.
    fn join(&mut self, totals: &mut Totals) -> Vec<String> {
        let mut failures = Vec::new();
        for thread in self.workers.drain(..).chain(self.readers.drain(..)) {
            failures.extend(ended(thread).err());
        }
        totals.collect(clock::now(), &self.published, &self.consumed);
        failures.sort();
        failures.dedup();
        failures
    }
}

impl Drop for Threads {
    /// Stops the readers, which already run if the start fails halfway.
    fn drop(&mut self) {
        self.finish.request();
    }
}

/// Spawns the thread that runs the `--during` command in `window`, if there is such a command.
fn disturb/*>spawn_during_command*/(
    settings: &Settings,
    window: Window,
    stop: &Stop,
) -> Result<Option<Thread<Vec<Done>>>, Error> {
    let bootstrap = settings.target.bootstrap.clone();
    let stop = stop.clone();
    let during = settings.during.clone();
    let thread = during.map(|during| spawn(move || during.run(&bootstrap, window, &stop)));
    thread.transpose()
}

/// Waits for `thread`, and returns its value, or its error or panic as a message.
fn ended/*>join_thread*/<T>(thread: Thread<T>) -> Result<T, String> {
    match thread.join() {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err("a thread of the generator panicked".to_owned()),
    }
}

/// Returns one worker's pacing: an open loop for a fixed rate, or a closed loop for rate `max`.
fn pace/*>worker_pacing*/(settings: &Settings, share: Share, start: Monotonic) -> Pace {
    match settings.requests_per_s() {
        Some(rate) => Pace::Open(Schedule::new(settings.load.arrivals, rate, share, start)),
        None => Pace::Closed {
            in_flight: settings.load.in_flight,
        },
    }
}

/// Returns the number of producing threads: one per pinned CPU, or else half of the machine's CPUs.
/// There is at least one, but never more than `connections`.
fn workers/*>choose_worker_count*/(settings: &Settings, connections: usize) -> usize {
    let available = std::thread::available_parallelism().map_or(1, |n| n.get() / 2);
    let wanted = match settings.pin.len() {
        0 => available,
        pinned => pinned,
    };
    wanted.max(1).min(connections)
}

/// Pins the calling thread to `cpu`, if one is given.
fn pin/*>pin_thread*/(cpu: Option<usize>) -> Result<(), Error> {
    match cpu {
        Some(id) if !core_affinity::set_for_current(core_affinity::CoreId { id }) => Err(
            Error::usage(format!("a thread cannot be pinned to CPU {id}")),
        ),
        _ => Ok(()),
    }
}

/// Runs `work` on a new thread named `bench`.
fn spawn/*>spawn_thread*/<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<Thread<T>, Error> {
    std::thread::Builder::new()
        .name("bench".to_owned())
        .spawn(work)
        .map_err(Error::io("start a thread"))
}
