//! The executor of one core.
//!
//! Tasks are not `Send`: they are created, polled and dropped on the core's thread. Only their
//! wakers cross threads. A waker on another thread schedules its task through [`RemoteQueue`].

#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use async_task::{Builder, Runnable};
use corelog_base::{CoreId, Monotonic, Random, entropy};
use slab::Slab;

use super::reactor::Reactor;
use super::remote::RemoteQueue;
use super::timers::Timers;
use crate::blocking::BlockingThread;
use crate::cores::HeartbeatWriter;
use crate::{RuntimeOptions, sys};

/// The most tasks that run between two polls of the reactor and the timers, so that busy tasks
/// starve neither.
const TASKS_PER_TURN_MAX: usize = 64;
/// The age of a turn after which it starts no further round. Tasks that wake each other thus delay
/// I/O and timers by no more than the time slice of a request.
const TURN_TIME_MAX: Duration = Duration::from_micros(200);
/// The longest time that a core parks, so a live core has a heartbeat at least this often. In tests
/// only a wake-up ends a park, so that a lost wake-up is noticed.
const PARK_TIMEOUT_MAX: Duration =
    if cfg!(test) { Duration::from_secs(3600) } else { Duration::from_millis(250) };

/// The single-threaded executor of one core, with its tasks, reactor and timers.
pub(crate) struct ExecutorCore<R: Reactor> {
    id: CoreId,
    options: RuntimeOptions,
    /// The queue through which other threads schedule this core's tasks.
    remote: Arc<RemoteQueue<R>>,
    reactor: Rc<R>,
    timers: Timers,
    /// The latest reading of the monotonic clock on this core.
    turn_time: Cell<Monotonic>,
    /// The thread for blocking file operations and CPU-heavy work.
    blocking_thread: BlockingThread,
    /// The thread that opens existing files. A producer may wait for an open, and a deletion may
    /// occupy the other thread for seconds.
    opener_thread: BlockingThread,
    random: RefCell<Random>,
    run_queue: RefCell<VecDeque<Runnable>>,
    /// A waker for every live task, with which the shutdown drops it. The spawners bound their
    /// number.
    live_tasks: RefCell<Slab<Waker>>,
    is_closing: Cell<bool>,
    /// The busy time of a spinning core: the start of the current busy period, if there is one, and
    /// the total of the earlier periods.
    busy_clock: Cell<(Option<Monotonic>, Duration)>,
}

/// The thread-local slot for the core that runs on a thread, if any.
pub(crate) type CurrentCore<R> = RefCell<Option<Rc<ExecutorCore<R>>>>;

/// Calls `visit` with the calling thread's core. Returns `None` if the thread has no core with this
/// kind of reactor.
pub(crate) fn with_current<R: Reactor, O>(visit: impl FnOnce(&ExecutorCore<R>) -> O) -> Option<O> {
    // A waker may be called while the thread exits, after its thread-locals are destroyed.
    let core = R::current().try_with(|current| current.borrow().clone()).ok().flatten()?;
    Some(visit(&core))
}

/// Queues a woken task: directly if this is its core's thread, and otherwise through `remote`.
fn schedule<R: Reactor>(remote: &Arc<RemoteQueue<R>>, task: Runnable) {
    let mut task = Some(task);
    with_current(|core: &ExecutorCore<R>| {
        if Arc::ptr_eq(&core.remote, remote)
            && let Some(task) = task.take()
        {
            core.run_queue.borrow_mut().push_back(task);
        }
    });

    if let Some(task) = task {
        remote.push(task);
    }
}

impl<R: Reactor> ExecutorCore<R> {
    /// Sets up the calling thread's core, which is one of `core_count`.
    pub(super) fn new(
        id: CoreId,
        core_count: usize,
        options: RuntimeOptions,
        blocking_thread: BlockingThread,
        opener_thread: BlockingThread,
    ) -> io::Result<Rc<Self>> {
        let (reactor, unparker) = R::open(core_count)?;
        let core = Rc::new(Self {
            id,
            options,
            remote: Arc::new(RemoteQueue::new(unparker)),
            reactor,
            timers: Timers::default(),
            turn_time: Cell::new(sys::monotonic()),
            blocking_thread,
            opener_thread,
            random: RefCell::new(Random::new(entropy())),
            run_queue: RefCell::new(VecDeque::new()),
            live_tasks: RefCell::new(Slab::new()),
            is_closing: Cell::new(false),
            busy_clock: Cell::default(),
        });

        R::current().with(|current| {
            let previous = current.replace(Some(Rc::clone(&core)));
            assert!(previous.is_none(), "a thread runs only one core");
        });
        Ok(core)
    }

    pub(super) fn id(&self) -> CoreId {
        self.id
    }

    pub(super) fn options(&self) -> RuntimeOptions {
        self.options
    }

    pub(crate) fn reactor(&self) -> &Rc<R> {
        &self.reactor
    }

    pub(super) fn blocking_thread(&self) -> &BlockingThread {
        &self.blocking_thread
    }

    /// Returns the thread that opens existing files.
    pub(super) fn opener_thread(&self) -> &BlockingThread {
        &self.opener_thread
    }

    /// Reads the monotonic clock, and keeps the reading for [`Self::turn_time`].
    pub(super) fn read_clock(&self) -> Monotonic {
        let now = sys::monotonic();
        self.turn_time.set(now);
        now
    }

    /// Returns the latest reading of the monotonic clock. Each round of tasks begins with one.
    pub(super) fn turn_time(&self) -> Monotonic {
        self.turn_time.get()
    }

    /// Returns how long this core has worked. For a core that parks, this is its CPU time. A
    /// spinning core always uses the CPU, so only its turns with tasks count.
    pub(super) fn busy_time(&self) -> Duration {
        if !self.options.spin {
            return sys::thread_cpu_time();
        }
        let (since, earlier_total) = self.busy_clock.get();
        earlier_total + since.map_or(Duration::ZERO, |since| sys::monotonic().since(since))
    }

    /// Starts or ends a busy period of a spinning core. It reads the clock only at these
    /// transitions.
    fn track_busy_time(&self, task_count: usize) {
        match (self.busy_clock.get(), task_count) {
            ((None, earlier_total), 1..) => {
                self.busy_clock.set((Some(sys::monotonic()), earlier_total))
            }
            ((Some(_), _), 0) => self.busy_clock.set((None, self.busy_time())),
            _ => {}
        }
    }

    pub(super) fn random(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    /// Schedules a new task, or drops it if the shutdown has begun. The task is boxed, because this
    /// code would otherwise be compiled again for each of very many future types.
    pub(super) fn spawn(self: &Rc<Self>, task: Pin<Box<dyn Future<Output = ()>>>) {
        if self.is_closing.get() {
            return;
        }

        let key = self.live_tasks.borrow().vacant_key();
        let registration = TaskRegistration { core: Rc::clone(self), key };
        let task = async move {
            // Deregisters the task when it finishes or is dropped.
            let _registration = registration;
            task.await;
        };

        let remote = Arc::clone(&self.remote);
        let schedule = move |task| schedule(&remote, task);
        // SAFETY: the runnable is used and dropped only on this thread. It is in this core's run
        // queue or remote queue. Only this core empties them, and `shutdown` does so until no task
        // is left. `schedule` is Send, Sync and 'static.
        let (runnable, handle) = unsafe {
            Builder::new().propagate_panic(false).spawn_unchecked(move |()| task, schedule)
        };

        let inserted_key = self.live_tasks.borrow_mut().insert(runnable.waker());
        assert_eq!(inserted_key, key);
        handle.detach();
        runnable.schedule();
    }

    /// Runs until `main` has ended, and then shuts down: drops every task, cancels every operation,
    /// and waits until the kernel has released all buffers.
    pub(super) fn run(
        self: &Rc<Self>,
        main: impl Future<Output = ()> + 'static,
        heartbeat: &HeartbeatWriter,
    ) {
        let ended = Rc::new(Cell::new(false));
        let ended_flag = Rc::clone(&ended);
        self.spawn(Box::pin(async move {
            main.await;
            ended_flag.set(true);
        }));

        self.read_clock();
        loop {
            heartbeat.record_turn();
            self.run_turn(&ended);
            if ended.get() {
                break;
            }
            self.poll_or_park();
            self.timers.fire_due(self.read_clock());
        }

        self.shutdown();
    }

    /// Runs tasks in the order in which they were woken, in rounds: first those that were ready at
    /// the start of the turn, then those that the first round has woken, and so on. The I/O of all
    /// rounds then needs only one system call.
    ///
    /// The turn ends at its limits, and before a task that has yielded in it. No round starts once
    /// the main task has `ended`.
    fn run_turn(&self, ended: &Cell<bool>) {
        for _ in 0..TASKS_PER_TURN_MAX {
            let Some(task) = self.remote.pop() else { break };
            self.run_queue.borrow_mut().push_back(task);
        }
        if self.options.spin {
            self.track_busy_time(self.queued_task_count());
        }

        let turn_end = self.turn_time() + TURN_TIME_MAX;
        let mut polls_left = TASKS_PER_TURN_MAX;
        loop {
            polls_left = self.run_round(polls_left);

            let has_work = polls_left > 0 && self.queued_task_count() > 0 && !ended.get();
            if !has_work || self.read_clock() >= turn_end {
                return;
            }
        }
    }

    /// Runs the tasks that are queued now, but at most `polls_left`. Returns how many more the turn
    /// may run.
    fn run_round(&self, mut polls_left: usize) -> usize {
        for _ in 0..self.queued_task_count().min(polls_left) {
            let task = self.run_queue.borrow_mut().pop_front();
            let was_woken_while_running = task.is_some_and(Runnable::run);
            polls_left -= 1;

            // Such a task has yielded, and is now the last in the queue. Only the tasks before it
            // may still run, so that no task overtakes another.
            if was_woken_while_running {
                polls_left = polls_left.min(self.queued_task_count() - 1);
            }
        }
        polls_left
    }

    fn queued_task_count(&self) -> usize {
        self.run_queue.borrow().len()
    }

    /// Submits I/O, and wakes the tasks whose I/O is ready. If no task can run, it parks until an
    /// event or the next timer, unless the core spins.
    fn poll_or_park(&self) {
        let has_ready_tasks = !self.run_queue.borrow().is_empty() || !self.remote.is_empty();
        let timeout = if has_ready_tasks { Duration::ZERO } else { self.park_timeout() };

        if timeout.is_zero() || self.options.spin {
            self.reactor.poll();
            let is_idle = self.reactor.reap() == 0 && !timeout.is_zero();
            if is_idle {
                // Without a yield, the threads that flush for this core would wait for its CPU.
                sys::yield_cpu();
            }
            return;
        }

        if self.remote.try_mark_parked() {
            self.reactor.park(timeout);
            self.remote.mark_running();
        } else {
            self.reactor.poll();
        }
        self.reactor.reap();
    }

    /// Returns how long an idle core may park: until the next timer, and at most
    /// [`PARK_TIMEOUT_MAX`].
    fn park_timeout(&self) -> Duration {
        let timer = self.timers.until_next(sys::monotonic);
        timer.unwrap_or(PARK_TIMEOUT_MAX).min(PARK_TIMEOUT_MAX)
    }

    /// Drops all tasks, shuts the reactor down, and detaches the core from its thread.
    fn shutdown(&self) {
        self.is_closing.set(true);

        // A task is deregistered when its future is dropped, which happens with its runnable.
        // Another thread may have marked a task as scheduled and not pushed it yet. That task
        // arrives a moment later, and the loop waits for it.
        while !self.live_tasks.borrow().is_empty() {
            let wakers: Vec<Waker> =
                self.live_tasks.borrow().iter().map(|(_, waker)| waker.clone()).collect();
            for waker in wakers {
                waker.wake();
            }
            self.drop_queued_tasks();
            if !self.live_tasks.borrow().is_empty() {
                sys::yield_cpu();
            }
        }

        self.reactor.shutdown();
        let current = R::current().with(|current| current.borrow_mut().take());
        drop(current);
    }

    /// Empties the run queue and the remote queue without polling their tasks.
    fn drop_queued_tasks(&self) {
        loop {
            let local_task = self.run_queue.borrow_mut().pop_front();
            let Some(task) = local_task.or_else(|| self.remote.pop()) else {
                return;
            };
            drop(task);
        }
    }
}

/// A guard that removes a task from its core's list of live tasks when it is dropped.
struct TaskRegistration<R: Reactor> {
    core: Rc<ExecutorCore<R>>,
    key: usize,
}

impl<R: Reactor> Drop for TaskRegistration<R> {
    fn drop(&mut self) {
        let waker = self.core.live_tasks.borrow_mut().remove(self.key);
        drop(waker);
    }
}

/// A future that completes at a deadline, using the core's timers. It never reads the clock: a
/// deadline that passes during a turn may be noticed only after that turn.
pub(super) struct Sleep<R: Reactor> {
    core: Rc<ExecutorCore<R>>,
    deadline: Monotonic,
    timer_id: u64,
    /// A clone of the waker that is registered with the timers. `None` if none is registered yet.
    waker: Option<Waker>,
}

impl<R: Reactor> Sleep<R> {
    pub(super) fn new(core: &Rc<ExecutorCore<R>>, deadline: Monotonic) -> Self {
        Self { core: Rc::clone(core), deadline, timer_id: core.timers.allocate_id(), waker: None }
    }
}

impl<R: Reactor> Future for Sleep<R> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.core.turn_time() >= self.deadline {
            return Poll::Ready(());
        }

        if !self.waker.as_ref().is_some_and(|registered| registered.will_wake(cx.waker())) {
            self.core.timers.register(self.deadline, self.timer_id, cx);
            self.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl<R: Reactor> Drop for Sleep<R> {
    fn drop(&mut self) {
        if self.waker.is_some() {
            self.core.timers.cancel(self.deadline, self.timer_id);
        }
    }
}

#[cfg(test)]
#[path = "core_loop_test.rs"]
mod tests;
