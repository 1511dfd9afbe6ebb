//! A run: threads, their window, and what they counted.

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

/// Between making the threads and the first request, so that all of them are ready.
const LEAD: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
/// How long consumers may still read after the last acknowledgement.
const CATCH_MAX: Duration = Duration::from_secs(5);
/// How often they are looked at meanwhile.
const LOOK: Duration = Duration::from_millis(20);

type Thread<T> = JoinHandle<Result<T, Error>>;

/// Runs, writes the folder, and says what was found. `command` is what was typed; `say` gets a line
/// a second.
///
/// # Errors
/// If the run cannot begin, or the folder cannot be written. What goes wrong later makes the run
/// invalid, and stands in its reasons.
pub fn run(
    settings: &Settings,
    command: &[String],
    stop: &Stop,
    say: &mut dyn FnMut(&str),
) -> Result<Outcome, Error> {
    settings.check()?;
    files::make(&settings.out)?;
    // What looks at the host would disturb the run: it is done before.
    let environment = environment(&settings.out);
    let overhead = Overhead::measure(&settings.load)?;
    let layout = Layout::open(settings)?;
    let mut threads = Threads::start(settings, &layout, stop)?;
    let window = threads.window;
    let begin = window.begin.since(clock::now());
    let started = SystemTime::now() + begin;
    let started = started.duration_since(UNIX_EPOCH).unwrap_or_default();
    let cpu = clock::cpu_time();
    let mut totals = Totals::new(window, threads.wanted);
    let disturbing = disturb(settings, window, stop)?;
    threads.watch(&mut totals, settings, say);
    let mut failures = threads.join(&mut totals);
    let events = match disturbing.map(ended) {
        Some(Ok(events)) => events,
        Some(Err(why)) => {
            failures.push(why);
            Vec::new()
        }
        None => Vec::new(),
    };
    failures.extend(during::failures(&events, window));
    let end = stop.moment().unwrap_or(window.end).min(window.end);
    let facts = Facts {
        command: command.to_vec(),
        started_ms: u64::try_from(started.as_millis()).unwrap_or(0),
        durability: layout.durability().to_vec(),
        overhead,
        cpu: clock::cpu_time().saturating_sub(cpu),
        workers: threads.published.len(),
        measured: end.since(window.begin),
        interrupted: stop.is_requested(),
        events,
        failures,
    };
    let outcome = Outcome::of(settings, &totals, facts);
    files::write(&settings.out, &outcome, &totals, &environment)?;
    Ok(outcome)
}

/// The threads of a run, and where they count.
struct Threads {
    window: Window,
    wanted: Wanted,
    published: Vec<Counts<Published>>,
    consumed: Vec<Counts<Consumed>>,
    workers: Vec<Thread<()>>,
    readers: Vec<Thread<()>>,
    /// Ends when all workers, or without them all readers, have ended.
    alive: Receiver<()>,
    /// Ends the workers and, where there are none, the readers.
    stop: Stop,
    /// Ends the readers.
    finish: Stop,
    mode: Mode,
}

impl Threads {
    fn start(settings: &Settings, layout: &Layout, stop: &Stop) -> Result<Self, Error> {
        let run = entropy();
        let mode = settings.mode;
        let by_client = settings.follows_leaders();
        let lanes = if mode.produces() && !by_client {
            layout.lanes(settings, run)?
        } else {
            Vec::new()
        };
        // Before the start is chosen: a login takes milliseconds.
        let open = |lane| Line::open(lane, &settings.target.security);
        let lines = lanes.into_iter().map(open).collect::<Result<_, _>>()?;
        let writer = by_client.then(|| Writer::new(settings, run)).transpose()?;
        let readers = if mode.consumes() {
            layout.readers(settings)?
        } else {
            Vec::new()
        };
        let start = clock::now() + LEAD;
        // What was there before is read once, so nothing of it is left out.
        let warmup = match mode {
            Mode::Consume => Duration::ZERO,
            _ => settings.warmup,
        };
        let window = Window {
            begin: start + warmup,
            end: start + warmup + settings.duration,
        };
        let (alive, ended) = channel();
        let mut threads = Self {
            window,
            wanted: match mode {
                Mode::Tail => Wanted::AnyRun,
                Mode::Consume | Mode::CatchUp => Wanted::History,
                Mode::Produce | Mode::Both => Wanted::Run(run),
            },
            published: Vec::new(),
            consumed: Vec::new(),
            workers: Vec::new(),
            readers: Vec::new(),
            alive: ended,
            stop: stop.clone(),
            finish: Stop::default(),
            mode,
        };
        for reader in readers {
            let alive = (!mode.produces()).then(|| alive.clone());
            threads.add_reader(reader, settings, alive)?;
        }
        match writer {
            Some(writer) => threads.add_writer(writer, settings, start, alive)?,
            None => threads.add_workers(lines, settings, start, &alive)?,
        }
        Ok(threads)
    }

    /// Spreads connections over threads.
    fn add_workers(
        &mut self,
        lines: Vec<Line>,
        settings: &Settings,
        start: Monotonic,
        alive: &Sender<()>,
    ) -> Result<(), Error> {
        let count = workers(settings, lines.len());
        let mut parts: Vec<Vec<_>> = (0..count).map(|_| Vec::new()).collect();
        for (at, line) in lines.into_iter().enumerate() {
            parts[at % count].push(line);
        }
        for (index, lines) in parts.into_iter().enumerate() {
            let pace = pace(settings, Share { index, of: count }, start);
            let unanswered = settings.load.acks == Acks::None;
            let counts = Counts::new(Published::new(self.window));
            self.published.push(counts.clone());
            let worker = Worker::new(lines, pace, counts, self.stop.clone(), unanswered)?;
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

    /// The one thread that produces by a client library.
    fn add_writer(
        &mut self,
        writer: Writer,
        settings: &Settings,
        start: Monotonic,
        alive: Sender<()>,
    ) -> Result<(), Error> {
        let Pace::Open(schedule) = pace(settings, Share { index: 0, of: 1 }, start) else {
            return Err(Error::usage("a client library writes at a rate"));
        };
        let counts = Counts::new(Published::new(self.window));
        self.published.push(counts.clone());
        let cpu = self.next_cpu(settings);
        let stop = self.stop.clone();
        let work = move || {
            pin(cpu)?;
            let _alive = alive;
            writer.run(schedule, &counts, &stop);
            Ok(())
        };
        self.workers.push(spawn(work)?);
        Ok(())
    }

    fn add_reader(
        &mut self,
        mut reader: Reader,
        settings: &Settings,
        alive: Option<Sender<()>>,
    ) -> Result<(), Error> {
        let counts = Counts::new(Consumed::new(self.window, self.wanted));
        self.consumed.push(counts.clone());
        let end = self.window.end;
        let finish = if self.mode.produces() {
            self.finish.clone()
        } else {
            self.stop.clone()
        };
        let follows = self.mode == Mode::Both;
        let cpu = self.next_cpu(settings);
        let work = move || {
            pin(cpu)?;
            clock::go_first();
            let _alive = alive;
            while !finish.is_requested() && !reader.is_done() && (follows || clock::now() < end) {
                reader.wait()?;
                reader.count(&mut counts.lock())?;
            }
            Ok(())
        };
        self.readers.push(spawn(work)?);
        Ok(())
    }

    /// The CPU of the next thread, if they are pinned.
    fn next_cpu(&self, settings: &Settings) -> Option<usize> {
        let started = self.workers.len() + self.readers.len();
        settings.pin.iter().copied().cycle().nth(started)
    }

    /// Collects once a second until the threads are done.
    fn watch(&mut self, totals: &mut Totals, settings: &Settings, say: &mut dyn FnMut(&str)) {
        let mut last = clock::now();
        let mut next = last + SECOND;
        // Nothing is ever sent: the channel ends with the last thread.
        while self.alive.recv_timeout(next.since(clock::now())) == Err(RecvTimeoutError::Timeout) {
            let now = clock::now();
            totals.collect(now, &self.published, &self.consumed);
            say(&progress::line(settings, totals, now, now.since(last)));
            last = now;
            next = next + SECOND;
        }
        if self.mode == Mode::Both {
            let until = clock::now() + CATCH_MAX;
            while clock::now() < until && !self.readers.iter().all(JoinHandle::is_finished) {
                totals.collect(clock::now(), &self.published, &self.consumed);
                let all = totals.published.acknowledged_in_all;
                if totals.consumed.batches_in_all >= all {
                    break;
                }
                clock::sleep_until(clock::now() + LOOK);
            }
        }
        self.finish.request();
    }

    /// Waits for all threads. Why those failed that did.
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
    /// Where the start fails half way, readers run already.
    fn drop(&mut self) {
        self.finish.request();
    }
}

/// Runs the command of the settings, if they have one, while the window lasts.
fn disturb(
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

/// Waits for a thread: what it gave, or why it failed.
fn ended<T>(thread: Thread<T>) -> Result<T, String> {
    match thread.join() {
        Ok(ended) => ended.map_err(|error| error.to_string()),
        Err(_) => Err("a thread of the generator panicked".to_owned()),
    }
}

fn pace(settings: &Settings, share: Share, start: Monotonic) -> Pace {
    match settings.requests_per_s() {
        Some(rate) => Pace::Open(Schedule::new(settings.load.arrivals, rate, share, start)),
        None => Pace::Closed {
            in_flight: settings.load.in_flight,
        },
    }
}

/// One for each CPU that the run is pinned to, or half of the machine's; at least one if there are
/// connections, never more than those.
fn workers(settings: &Settings, lanes: usize) -> usize {
    let available = std::thread::available_parallelism().map_or(1, |n| n.get() / 2);
    let wanted = match settings.pin.len() {
        0 => available,
        pinned => pinned,
    };
    wanted.max(1).min(lanes)
}

fn pin(cpu: Option<usize>) -> Result<(), Error> {
    match cpu {
        Some(id) if !core_affinity::set_for_current(core_affinity::CoreId { id }) => Err(
            Error::usage(format!("a thread cannot be pinned to CPU {id}")),
        ),
        _ => Ok(()),
    }
}

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<Thread<T>, Error> {
    std::thread::Builder::new()
        .name("bench".to_owned())
        .spawn(work)
        .map_err(Error::io("start a thread"))
}
