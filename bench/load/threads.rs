//! The connections and threads with which one process generates a load, or its share of one.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use corelog_base::Monotonic;
use serde::{Deserialize, Serialize};

use super::budget::RequestBudget;
use super::library_worker::LibraryWorker;
use super::schedule::{RateShare, RequestSchedule};
use super::share::GeneratorShare;
use super::worker::{Pacing, ProducerConnection, ProducerWorker};
use crate::clock::ClockIdentity;
use crate::driver::dispatch::{TopicLayout, TopicReader};
use crate::measure::stats::{
    ConsumerStats, MeasurementWindow, ProducerStats, RecordFilter, SharedStats,
};
use crate::measure::totals::RunTotals;
use crate::stop::StopSignal;
use crate::{Acks, BenchTarget, Error, RunMode, RunSettings, clock};

/// How often the threads' statistics are collected.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long consumers may go on reading after the last acknowledgement.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);
/// How often the end of a run checks whether the consumers have caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The handle of a thread that returns a `T` or an error.
pub(crate) type FallibleThread<T> = JoinHandle<Result<T, Error>>;

/// How a load ended, and what it cost its generator.
#[derive(Default, Debug, Serialize, Deserialize)]
pub(crate) struct LoadEnding {
    /// The length of the measurement window, or of the part before the load ended.
    pub measured: Duration,
    /// Whether the load was told to stop before the window's end.
    pub was_stopped: bool,
    /// Whether a closed loop has sent all the requests that it may.
    pub is_budget_spent: bool,
    pub cpu_time: Duration,
    /// The number of producing threads.
    pub workers: usize,
    /// The distinct errors of the threads.
    pub failures: Vec<String>,
}

/// The open connections of a run that has not started. They are opened before the start is chosen,
/// because a login takes milliseconds.
pub(crate) struct RunConnections {
    share: GeneratorShare,
    run_id: u64,
    producers: Vec<ProducerConnection>,
    library_worker: Option<LibraryWorker>,
    readers: Vec<TopicReader>,
}

impl RunConnections {
    /// Opens `share` of the run's connections, to the leaders of that share's partitions. With a
    /// `backlog`, the first generator's consumers read that topic, and the others have none.
    pub(crate) fn open(
        settings: &RunSettings,
        layout: &TopicLayout,
        share: GeneratorShare,
        backlog: Option<&BenchTarget>,
    ) -> Result<Self, Error> {
        let run_id = ClockIdentity::own().new_run_id();
        let uses_library = settings.follows_leaders();
        let partitions = share.partitions(settings.target.partitions);
        let layout = layout.with_partitions(&partitions);
        let own = share.of_connections(settings);

        let codecs = if settings.mode.produces() && !uses_library {
            layout.produce_codecs(&own, run_id)?
        } else {
            Vec::new()
        };
        let open = |codec| ProducerConnection::open(codec, &settings.target.security);
        let producers = codecs.into_iter().map(open).collect::<Result<_, _>>()?;
        let library_worker =
            uses_library.then(|| LibraryWorker::new(&own, partitions, run_id)).transpose()?;

        let readers = match backlog {
            Some(backlog) if share.index == 0 => TopicReader::connect_repeating(settings, backlog)?,
            None if settings.mode.consumes() => layout.connect_readers(&own)?,
            _ => Vec::new(),
        };
        Ok(Self { share, run_id, producers, library_worker, readers })
    }
}

/// The producing and consuming threads of a run, with their statistics.
pub(crate) struct RunThreads {
    window: MeasurementWindow,
    filter: RecordFilter,
    /// The statistics of each worker.
    producer_stats: Vec<SharedStats<ProducerStats>>,
    /// The statistics of each reader.
    consumer_stats: Vec<SharedStats<ConsumerStats>>,
    /// The producing threads.
    workers: Vec<FallibleThread<()>>,
    /// The consuming threads.
    readers: Vec<FallibleThread<()>>,
    /// Disconnects when all workers have ended or, in a run without workers, all readers.
    alive: Receiver<()>,
    /// Stops the workers or, in a run without workers, the readers.
    stop: StopSignal,
    /// Stops the readers of a run that also produces.
    stop_readers: StopSignal,
    mode: RunMode,
    budget: RequestBudget,
    share: GeneratorShare,
    /// When the first requests are due.
    start: Monotonic,
    /// The CPU time that this process had used before the threads were spawned.
    cpu_time_before: Duration,
}

impl RunThreads {
    /// Spawns the threads, which begin to produce at `start`.
    pub(crate) fn start(
        settings: &RunSettings,
        connections: RunConnections,
        budget: RequestBudget,
        start: Monotonic,
        stop: &StopSignal,
    ) -> Result<Self, Error> {
        let RunConnections { share, run_id, producers, library_worker, readers } = connections;
        let mode = settings.mode;

        let (alive, alive_receiver) = channel();
        let mut threads = Self {
            window: MeasurementWindow::of_run(settings, start),
            filter: match mode {
                RunMode::Tail => RecordFilter::Clock(ClockIdentity::own()),
                RunMode::Consume | RunMode::CatchUp => RecordFilter::History,
                RunMode::Produce | RunMode::Both => RecordFilter::Run(run_id),
            },
            producer_stats: Vec::new(),
            consumer_stats: Vec::new(),
            workers: Vec::new(),
            readers: Vec::new(),
            alive: alive_receiver,
            stop: stop.clone(),
            stop_readers: StopSignal::default(),
            mode,
            budget,
            share,
            start,
            cpu_time_before: clock::cpu_time(),
        };

        for reader in readers {
            // Readers decide the end of the run only if nothing produces.
            let alive = (!mode.produces()).then(|| alive.clone());
            threads.spawn_reader(reader, settings, alive)?;
        }
        match library_worker {
            Some(library_worker) => {
                threads.spawn_library_worker(library_worker, settings, alive)?
            }
            None => threads.spawn_workers(producers, settings, &alive)?,
        }

        Ok(threads)
    }

    /// Distributes `connections` over worker threads. Each holds a clone of `alive` until it ends.
    fn spawn_workers(
        &mut self,
        connections: Vec<ProducerConnection>,
        settings: &RunSettings,
        alive: &Sender<()>,
    ) -> Result<(), Error> {
        let worker_count = choose_worker_count(settings, connections.len());
        let mut per_worker: Vec<Vec<_>> = (0..worker_count).map(|_| Vec::new()).collect();
        for (position, connection) in connections.into_iter().enumerate() {
            per_worker[position % worker_count].push(connection);
        }

        for (index, connections) in per_worker.into_iter().enumerate() {
            let pacing = worker_pacing(
                &self.budget,
                settings,
                self.share.of_worker(index, worker_count),
                self.start,
            );
            let without_acks = settings.load.acks == Acks::None;
            let stats = SharedStats::new(ProducerStats::new(self.window));
            self.producer_stats.push(stats.clone());
            let worker =
                ProducerWorker::new(connections, pacing, stats, self.stop.clone(), without_acks)?;

            let cpu = self.next_cpu(settings);
            let (alive, start) = (alive.clone(), self.start);
            let work = move || {
                pin_thread(cpu)?;
                let _alive = alive;
                worker.run(start)
            };
            self.workers.push(spawn_thread(work)?);
        }

        Ok(())
    }

    /// Spawns the only producing thread of a run that uses a client library.
    fn spawn_library_worker(
        &mut self,
        library_worker: LibraryWorker,
        settings: &RunSettings,
        alive: Sender<()>,
    ) -> Result<(), Error> {
        let Pacing::OpenLoop(schedule) =
            worker_pacing(&self.budget, settings, self.share.of_worker(0, 1), self.start)
        else {
            return Err(Error::usage("a client library needs a fixed rate: use --rate PER_S"));
        };

        let stats = SharedStats::new(ProducerStats::new(self.window));
        self.producer_stats.push(stats.clone());

        let cpu = self.next_cpu(settings);
        let stop = self.stop.clone();
        let work = move || {
            pin_thread(cpu)?;
            let _alive = alive;
            library_worker.run(schedule, &stats, &stop);
            Ok(())
        };
        self.workers.push(spawn_thread(work)?);
        Ok(())
    }

    /// Spawns a thread that polls `reader` until it is done or stopped. The thread holds `alive`
    /// until it ends.
    fn spawn_reader(
        &mut self,
        mut reader: TopicReader,
        settings: &RunSettings,
        alive: Option<Sender<()>>,
    ) -> Result<(), Error> {
        let stats = SharedStats::new(ConsumerStats::new(self.window, self.filter));
        self.consumer_stats.push(stats.clone());

        let end = self.window.end;
        let stop = if self.mode.produces() { self.stop_readers.clone() } else { self.stop.clone() };
        // A reader of this run's records goes on after the window, to receive the last of them.
        let consumes_own_records = self.mode == RunMode::Both;

        let cpu = self.next_cpu(settings);
        let work = move || {
            pin_thread(cpu)?;
            clock::raise_priority();
            let _alive = alive;

            while !stop.is_requested()
                && !reader.is_done()
                && (consumes_own_records || clock::now() < end)
            {
                reader.poll()?;
                reader.count_received(&mut stats.lock())?;
            }
            Ok(())
        };

        self.readers.push(spawn_thread(work)?);
        Ok(())
    }

    /// Returns the CPU for the next thread, or `None` if threads are not pinned.
    fn next_cpu(&self, settings: &RunSettings) -> Option<usize> {
        let started = self.workers.len() + self.readers.len();
        settings.pin.iter().copied().cycle().nth(started)
    }

    /// Returns empty totals for these threads.
    pub(crate) fn new_totals(&self) -> RunTotals {
        RunTotals::new(self.window, self.filter)
    }

    /// Collects statistics into `totals` until all threads have ended. Calls `on_collected` after
    /// each collection, which is at least once per second while the load lasts.
    pub(crate) fn finish(
        mut self,
        totals: &mut RunTotals,
        on_collected: &mut dyn FnMut(&RunTotals),
    ) -> LoadEnding {
        let workers = self.workers.len();
        let load_end = self.collect_until_done(totals, on_collected);

        let threads = self.workers.drain(..).chain(self.readers.drain(..));
        let failures = BTreeSet::from_iter(threads.filter_map(|thread| join_thread(thread).err()));
        self.collect(totals, on_collected);

        let mut end = self.stop.requested_at().unwrap_or(self.window.end).min(self.window.end);
        if self.budget.is_spent() {
            end = end.min(load_end);
        }
        LoadEnding {
            measured: end.since(self.window.begin),
            was_stopped: self.stop.requested_at().is_some_and(|time| time < self.window.end),
            is_budget_spent: self.budget.is_spent(),
            cpu_time: clock::cpu_time().saturating_sub(self.cpu_time_before),
            workers,
            failures: Vec::from_iter(failures),
        }
    }

    /// Collects statistics every second until the load ends. Then lets the readers catch up, and
    /// stops them. Returns when the load ended.
    fn collect_until_done(
        &self,
        totals: &mut RunTotals,
        on_collected: &mut dyn FnMut(&RunTotals),
    ) -> Monotonic {
        let mut next = self.start + COLLECT_INTERVAL;
        // Nothing is ever sent. The channel disconnects when the last thread drops its sender.
        while self.alive.recv_timeout(next.since(clock::now())) == Err(RecvTimeoutError::Timeout) {
            self.collect(totals, on_collected);
            next = next + COLLECT_INTERVAL;
        }

        let load_end = clock::now();
        if self.mode == RunMode::Both {
            let deadline = clock::now() + CATCH_UP_TIME_MAX;
            while clock::now() < deadline && !self.readers.iter().all(JoinHandle::is_finished) {
                self.collect(totals, on_collected);
                let acknowledged = totals.published.acknowledged_total;
                if totals.consumed.batches_total >= acknowledged {
                    break;
                }
                clock::sleep_until(clock::now() + CATCH_UP_POLL_INTERVAL);
            }
        }

        self.stop_readers.request();
        load_end
    }

    fn collect(&self, totals: &mut RunTotals, on_collected: &mut dyn FnMut(&RunTotals)) {
        totals.collect(clock::now(), &self.producer_stats, &self.consumer_stats);
        on_collected(totals);
    }
}

impl Drop for RunThreads {
    /// Stops the readers, which already run if the start fails halfway.
    fn drop(&mut self) {
        self.stop_readers.request();
    }
}

/// Waits for `thread`, and returns its value, or its error or panic as a message.
pub(crate) fn join_thread<T>(thread: FallibleThread<T>) -> Result<T, String> {
    match thread.join() {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err("a thread of the generator panicked".to_owned()),
    }
}

/// Returns one worker's pacing: an open loop for a fixed rate, or a closed loop for rate `max`.
fn worker_pacing(
    budget: &RequestBudget,
    settings: &RunSettings,
    share: RateShare,
    start: Monotonic,
) -> Pacing {
    match settings.requests_per_s() {
        Some(rate) => {
            Pacing::OpenLoop(RequestSchedule::new(settings.load.arrivals, rate, share, start))
        }
        None => Pacing::ClosedLoop { in_flight: settings.load.in_flight, budget: budget.clone() },
    }
}

/// Returns the number of producing threads: one per pinned CPU, or else half of the machine's CPUs.
/// There is at least one, but never more than `connections`.
fn choose_worker_count(settings: &RunSettings, connections: usize) -> usize {
    let available = std::thread::available_parallelism().map_or(1, |n| n.get() / 2);
    let wanted = match settings.pin.len() {
        0 => available,
        pinned => pinned,
    };
    wanted.max(1).min(connections)
}

/// Pins the calling thread to `cpu`, if one is given.
fn pin_thread(cpu: Option<usize>) -> Result<(), Error> {
    match cpu {
        Some(id) if !core_affinity::set_for_current(core_affinity::CoreId { id }) => {
            Err(Error::usage(format!("a thread cannot be pinned to CPU {id}")))
        }
        _ => Ok(()),
    }
}

/// Runs `work` on a new thread named `bench`.
pub(crate) fn spawn_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<FallibleThread<T>, Error> {
    std::thread::Builder::new()
        .name("bench".to_owned())
        .spawn(work)
        .map_err(Error::io("start a thread"))
}
