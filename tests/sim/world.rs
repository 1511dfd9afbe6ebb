//! The state and the scheduler of a simulation: its clock, its event queue, and the tasks that are
//! ready to run.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Wake, Waker};
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, Random};

use crate::disk::Disk;
use crate::disk_request::InFlightRequest;
use crate::executor::Sim;
use crate::links::Links;
use crate::listener::Backlog;
use crate::name_server::NameServer;
use crate::time::HostClock;
use crate::watch::{PollTracker, RemovalWatcher};
use crate::work::HostWork;
use corelog_rt::Shared;

/// The probability that a latency is an outlier.
const OUTLIER_PER_MILLE: u64 = 10;
/// An outlier adds up to this multiple of the normal maximum to a latency.
const OUTLIER_FACTOR: u64 = 20;
/// Listeners that bind to port 0 get the ports above this one.
const EPHEMERAL_PORT_BASE: u16 = 40_000;

/// The limits and the scheduling noise of a simulation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SimOptions {
    /// The simulated time after which a simulation counts as hung, and panics.
    pub time_max: Duration,
    /// The number of task polls and events after which a simulation counts as hung, and panics.
    pub steps_max: u64,
    /// How often a core stalls for up to 1 ms, per million polls.
    pub stalls_ppm: u32,
}

impl Default for SimOptions {
    fn default() -> Self {
        Self { time_max: Duration::from_secs(24 * 3600), steps_max: 200_000_000, stalls_ppm: 500 }
    }
}

/// The boxed future of a spawned task.
pub(crate) type TaskFuture = Pin<Box<dyn Future<Output = ()>>>;
/// The position of an event in the queue: its due time, and a sequence number that breaks ties.
pub(crate) type EventKey = (Monotonic, u64);

/// An action that is scheduled for a point in simulated time.
pub(crate) enum ScheduledEvent {
    /// Wakes a sleeping task.
    Wake(Waker),
    /// Runs a callback, while the world is not borrowed.
    Call(Box<dyn FnOnce(&Sim)>),
    /// Completes a disk operation of a host.
    Disk { host: usize, operation: u64 },
    /// Marks the end of a core's stall. Its only effect is that the clock advances to that time.
    Resume,
}

/// The scheduler's entry for a spawned task.
pub(crate) struct TaskCell {
    /// The index of the task's core in [`World::cores`].
    pub(crate) core: usize,
    /// The task's future, or `None` while it is being polled.
    pub(crate) future: Option<TaskFuture>,
    pub(crate) waker: Arc<TaskWaker>,
}

/// The ids of the woken tasks, in order. It has its own lock because wakers may be called from
/// anywhere, including from inside `flume`.
pub(crate) type WakeQueue = Arc<Mutex<Vec<u64>>>;

/// A waker that appends the id of its task to the wake queue.
pub(crate) struct TaskWaker {
    task_id: u64,
    /// Whether the task has been woken since its last poll, so that it is queued only once.
    queued: AtomicBool,
    woken: WakeQueue,
}

impl TaskWaker {
    /// Allows the task to be queued again. Called just before each poll.
    pub(crate) fn clear_queued(&self) {
        self.queued.store(false, Ordering::Relaxed);
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
            woken.push(self.task_id);
        }
    }
}

/// The run queues of one simulated core.
///
/// A core polls its ready tasks in rounds: each once in random order, and then those that were
/// woken meanwhile. A task that yields skips a round, so that all other ready tasks run first.
///
/// A real core runs the same rounds in the order of the wake-ups, and looks for I/O and timers only
/// after some of them. Here those can arrive before any poll.
#[derive(Default)]
pub(crate) struct SimCore {
    pub(crate) host: usize,
    pub(crate) id: CoreId,
    /// The generation of the process that this core belongs to.
    pub(crate) generation: u64,
    /// Whether the core was shut down, and accepts no more tasks.
    pub(crate) stopped: bool,
    /// The ids of the tasks that remain to be polled in this round.
    current_round: Vec<u64>,
    /// The ids of the tasks that were woken during this round.
    next_round: Vec<u64>,
    /// The tasks that have yielded in this round.
    pub(crate) yields: Vec<Waker>,
    /// The tasks that yielded in the previous round. They are woken when the next round begins.
    yields_due: Vec<Waker>,
    stalled_until: Monotonic,
    /// The host's clock at the start of this round, or at a later reading on this core.
    pub(crate) turn_time: Monotonic,
}

impl SimCore {
    /// Returns whether the core has tasks to run, and is not stalled.
    fn is_ready(&self, now: Monotonic) -> bool {
        let tasks = self.current_round.len() + self.next_round.len();
        let yields = self.yields.len() + self.yields_due.len();
        let has_work = tasks + yields > 0;
        has_work && self.stalled_until <= now
    }
}

/// The state of one simulated machine.
pub(crate) struct HostState {
    /// The generation of the current process. Each kill or power loss increments it.
    pub(crate) generation: u64,
    /// The number of power losses so far.
    pub(crate) power_losses: u64,
    pub(crate) disk: Disk,
    /// The disk operations in flight, by id.
    pub(crate) in_flight: BTreeMap<u64, InFlightRequest>,
    pub(crate) wall_skew_ms: i64,
    /// Whether the cores report all of their time as busy, instead of none.
    pub(crate) reports_busy_cores: bool,
    /// The monotonic clock, unless it shows the simulated time.
    pub(crate) clock: Option<HostClock>,
    /// Whether connect, listen and accept fail with EMFILE.
    pub(crate) descriptors_exhausted: bool,
    /// Whether the previous process ended in a power loss.
    pub(crate) lost_power: bool,
    /// The backlogs of the listening sockets, by port.
    pub(crate) listeners: BTreeMap<u16, Vec<Shared<Backlog>>>,
    /// The port most recently assigned to a listener that bound to port 0.
    pub(crate) last_ephemeral_port: u16,
    pub(crate) removal_watcher: Option<RemovalWatcher>,
    pub(crate) panic_watcher: Option<PanicWatcher>,
    pub(crate) work: HostWork,
}

/// The entire mutable state of one simulation: clock, events, tasks, hosts and network.
pub(crate) struct World {
    pub(crate) options: SimOptions,
    pub(crate) random: Random,
    pub(crate) now: Monotonic,
    /// The number of scheduler steps so far.
    pub(crate) steps: u64,
    /// The running hash that [`Sim::trace_hash`] returns.
    pub(crate) hash: u64,
    events: BTreeMap<EventKey, ScheduledEvent>,
    last_event_id: u64,
    pub(crate) tasks: BTreeMap<u64, TaskCell>,
    next_task_id: u64,
    /// The cores of all hosts, including those of dead processes.
    pub(crate) cores: Vec<SimCore>,
    /// The indexes of the cores whose process is alive.
    running_cores: Vec<usize>,
    pub(crate) hosts: Vec<HostState>,
    pub(crate) links: Links,
    pub(crate) name_server: NameServer,
    /// The id most recently assigned to a disk operation or a listening socket.
    pub(crate) last_io_id: u64,
    pub(crate) poll_tracker: PollTracker,
    /// The index of the core whose task is being polled.
    pub(crate) polled_core: Option<usize>,
    /// Returns the number of allocations on this thread so far.
    pub(crate) allocation_count: fn() -> u64,
    woken: WakeQueue,
}

/// The step that the scheduler has chosen to run next.
pub(crate) enum NextStep {
    /// Poll this task.
    Poll { task: u64, future: TaskFuture, waker: Arc<TaskWaker> },
    /// Execute this event, which is due.
    Fire(ScheduledEvent),
    /// No task is ready and no event is scheduled. Only the test itself can cause further progress.
    Idle,
}

impl World {
    pub(crate) fn new(seed: u64, options: SimOptions) -> Self {
        Self {
            options,
            random: Random::new(seed),
            now: Monotonic(1_000_000),
            steps: 0,
            hash: seed,
            events: BTreeMap::new(),
            last_event_id: 0,
            tasks: BTreeMap::new(),
            next_task_id: 0,
            cores: Vec::new(),
            running_cores: Vec::new(),
            hosts: Vec::new(),
            links: Links::default(),
            name_server: NameServer::default(),
            last_io_id: 0,
            poll_tracker: PollTracker::default(),
            polled_core: None,
            allocation_count: || 0,
            woken: WakeQueue::default(),
        }
    }

    /// Mixes a number into the trace hash.
    pub(crate) fn trace(&mut self, number: u64) {
        // The multiplier is 2^64 divided by the golden ratio, as in Fibonacci hashing.
        let mixed = (self.hash ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.hash = mixed ^ (mixed >> 29);
    }

    /// Adds a host with an empty disk, and returns its index.
    pub(crate) fn add_host(&mut self) -> usize {
        self.hosts.push(HostState {
            generation: 0,
            power_losses: 0,
            disk: Disk::default(),
            in_flight: BTreeMap::new(),
            wall_skew_ms: 0,
            reports_busy_cores: false,
            clock: None,
            descriptors_exhausted: false,
            lost_power: false,
            listeners: BTreeMap::new(),
            last_ephemeral_port: EPHEMERAL_PORT_BASE,
            removal_watcher: None,
            panic_watcher: None,
            work: HostWork::default(),
        });
        self.hosts.len() - 1
    }

    pub(crate) fn host(&mut self, host: usize) -> &mut HostState {
        &mut self.hosts[host]
    }

    /// Returns what the monotonic clock of a host shows.
    pub(crate) fn host_time(&self, host: usize) -> Monotonic {
        self.hosts[host].clock.map_or(self.now, |clock| clock.read(self.now))
    }

    /// Reads the monotonic clock on a core, and keeps the reading as that core's turn time.
    pub(crate) fn read_clock(&mut self, core_index: usize) -> Monotonic {
        let now = self.host_time(self.cores[core_index].host);
        self.cores[core_index].turn_time = now;
        now
    }

    /// Schedules `event` to fire after `delay`. Returns the key with which it can be cancelled.
    pub(crate) fn schedule_after(&mut self, delay: Duration, event: ScheduledEvent) -> EventKey {
        self.last_event_id += 1;
        let key = (self.now + delay, self.last_event_id);
        self.events.insert(key, event);
        key
    }

    /// Schedules `event` to fire at `when`. Returns the key with which it can be cancelled.
    pub(crate) fn schedule_at(&mut self, when: Monotonic, event: ScheduledEvent) -> EventKey {
        self.schedule_after(when.since(self.now), event)
    }

    /// Removes and returns an event, unless it has fired. The caller drops it after releasing the
    /// world.
    pub(crate) fn cancel(&mut self, key: EventKey) -> Option<ScheduledEvent> {
        self.events.remove(&key)
    }

    /// Draws a random latency between the bounds, biased toward the minimum. One draw in a hundred
    /// adds up to 20 times the maximum.
    pub(crate) fn latency(&mut self, us_min: u64, us_max: u64) -> Duration {
        let spread = us_max - us_min + 1;
        let mut micros = us_min + self.random.below(spread).min(self.random.below(spread));
        if self.random.chance(OUTLIER_PER_MILLE) {
            micros += self.random.below(OUTLIER_FACTOR * us_max);
        }
        Duration::from_nanos(micros * 1000 + self.random.below(1000))
    }

    /// Returns the index of a core of the host's current process. The core is created on first use.
    pub(crate) fn core_index(&mut self, host: usize, id: CoreId) -> usize {
        let generation = self.hosts[host].generation;
        let existing = self.running_cores.iter().copied().find(|core| {
            let core = &self.cores[*core];
            core.host == host && core.id == id && core.generation == generation
        });

        existing.unwrap_or_else(|| {
            self.cores.push(SimCore { host, id, generation, ..SimCore::default() });
            self.running_cores.push(self.cores.len() - 1);
            self.cores.len() - 1
        })
    }

    /// Adds a task to the core with this index, and queues its first poll.
    pub(crate) fn spawn(&mut self, core: usize, future: TaskFuture) {
        let task = self.next_task_id;
        self.next_task_id += 1;
        self.hosts[self.cores[core].host].work.spawned_tasks += 1;

        let waker = Arc::new(TaskWaker {
            task_id: task,
            queued: AtomicBool::new(false),
            woken: Arc::clone(&self.woken),
        });
        waker.wake_by_ref();

        let cell = TaskCell { core, future: Some(future), waker };
        self.tasks.insert(task, cell);
    }

    /// Removes and returns the tasks of a core. The caller drops them after releasing the world.
    pub(crate) fn take_tasks(&mut self, core: usize) -> Vec<TaskCell> {
        let on_core = self.tasks.iter().filter(|(_, cell)| cell.core == core);
        let task_ids: Vec<u64> = on_core.map(|(task, _)| *task).collect();

        task_ids.iter().filter_map(|task| self.tasks.remove(task)).collect()
    }

    /// Stops scheduling the cores of a host, and removes and returns their tasks.
    pub(crate) fn take_host_tasks(&mut self, host: usize) -> Vec<TaskCell> {
        let is_on_host = |core: &usize| self.cores[*core].host == host;
        let host_cores: Vec<usize> =
            self.running_cores.iter().copied().filter(is_on_host).collect();

        self.running_cores.retain(|core| !host_cores.contains(core));
        host_cores.iter().flat_map(|core| self.take_tasks(*core)).collect()
    }

    /// Removes and returns all events, disks, disk operations and watchers. The caller drops them
    /// after releasing the world.
    pub(crate) fn take_events_and_disks(&mut self) -> impl Sized + use<> {
        let events = std::mem::take(&mut self.events);
        let disks = self.hosts.iter_mut().map(|host| {
            let in_flight = std::mem::take(&mut host.in_flight);
            (
                std::mem::take(&mut host.disk),
                in_flight,
                host.removal_watcher.take(),
                host.panic_watcher.take(),
            )
        });

        (events, disks.collect::<Vec<_>>())
    }

    /// Stalls all cores of a host for `duration`.
    pub(crate) fn pause(&mut self, host: usize, duration: Duration) {
        let until = self.now + duration;
        for core in self.cores.iter_mut().filter(|core| core.host == host) {
            core.stalled_until = core.stalled_until.max(until);
        }
        self.schedule_at(until, ScheduledEvent::Resume);
    }

    /// Stalls one core of a host for `duration`.
    pub(crate) fn pause_core(&mut self, host: usize, core: CoreId, duration: Duration) {
        let (index, until) = (self.core_index(host, core), self.now + duration);
        self.cores[index].stalled_until = self.cores[index].stalled_until.max(until);
        self.schedule_at(until, ScheduledEvent::Resume);
    }

    /// Returns whether a core of the host remains stalled for more than 1 ms, which excludes the
    /// random stalls of every core.
    pub(crate) fn is_paused(&self, host: usize) -> bool {
        let soon = self.now + Duration::from_millis(1);
        self.cores.iter().any(|core| core.host == host && core.stalled_until > soon)
    }

    /// Moves each woken task from the wake queue into the next round of its core.
    fn enqueue_woken(&mut self) {
        let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
        for task in woken.drain(..) {
            if let Some(cell) = self.tasks.get(&task) {
                self.cores[cell.core].next_round.push(task);
            }
        }
    }

    /// Chooses the next step: a due event, or else a task of a random ready core. If there is
    /// neither, advances the clock to the next event.
    pub(crate) fn next_step(&mut self) -> NextStep {
        loop {
            self.enqueue_woken();
            self.steps += 1;

            if self.events.first_key_value().is_some_and(|(key, _)| key.0 <= self.now)
                && let Some((key, event)) = self.events.pop_first()
            {
                self.trace(key.1 ^ self.now.0);
                return NextStep::Fire(event);
            }

            let ready = |core: &&usize| self.cores[**core].is_ready(self.now);
            let ready_count = self.running_cores.iter().filter(ready).count();
            if ready_count == 0 {
                let Some((key, _)) = self.events.first_key_value() else {
                    return NextStep::Idle;
                };
                self.now = key.0;
                continue;
            }

            let pick = self.random.below(ready_count as u64) as usize;
            let chosen = self.running_cores.iter().filter(ready).nth(pick).copied();
            if let Some(next) = chosen.and_then(|core| self.take_next_task(core)) {
                return next;
            }
        }
    }

    /// Takes the next task to poll on a core, and starts a new round if necessary. Returns `None`
    /// if the core stalls instead, or no live task is next in this round.
    fn take_next_task(&mut self, core_index: usize) -> Option<NextStep> {
        // Each poll takes between 100 ns and 1 µs of simulated time.
        self.now = Monotonic(self.now.0 + 100 + self.random.below(900));

        if self.random.below(1_000_000) < u64::from(self.options.stalls_ppm) {
            let until = self.now + Duration::from_micros(self.random.below(1000));
            self.cores[core_index].stalled_until = until;
            self.schedule_at(until, ScheduledEvent::Resume);
            return None;
        }

        if self.cores[core_index].current_round.is_empty() {
            self.read_clock(core_index);

            let core = &mut self.cores[core_index];
            for waker in core.yields_due.drain(..) {
                waker.wake();
            }
            core.yields_due = std::mem::take(&mut core.yields);
            core.current_round = std::mem::take(&mut core.next_round);

            // Fisher-Yates shuffle.
            for index in (1..core.current_round.len()).rev() {
                let other = self.random.below(index as u64 + 1) as usize;
                core.current_round.swap(index, other);
            }
        }

        let task = self.cores[core_index].current_round.pop()?;
        let cell = self.tasks.get_mut(&task)?;
        let future = cell.future.take()?;
        let waker = Arc::clone(&cell.waker);

        self.polled_core = Some(core_index);
        self.poll_tracker.set(self.now, self.cores[core_index].host);
        self.trace(task ^ self.now.0.rotate_left(20));
        Some(NextStep::Poll { task, future, waker })
    }

    /// Panics if the simulation has exceeded its limit of time or steps.
    pub(crate) fn assert_within_limits(&self) {
        let elapsed = Duration::from_nanos(self.now.0);
        assert!(elapsed < self.options.time_max, "still running after {elapsed:?}");

        let steps = self.steps;
        assert!(steps < self.options.steps_max, "still running after {steps} steps");
    }
}

/// A callback that receives the message of a task's panic. It returns true if it has handled the
/// panic by killing the process.
pub(crate) type PanicWatcher = std::rc::Rc<dyn Fn(&str) -> bool>;

/// The FIFO queue of pipes and backlogs.
pub(crate) type Queue<T> = VecDeque<T>;
