//! The handle through which a test builds a simulation and runs its event loop.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, Random};
use corelog_rt::{Shared, oneshot};

use crate::host::Host;
use crate::links::Links;
use crate::runtime::SimRuntime;
use crate::watch::PollTracker;
use crate::watchdog::{self, WatchedStep};
use crate::world::{NextStep, ScheduledEvent, SimOptions, World};

/// A handle to one deterministic simulation of hosts, disks and a network. Clones share the
/// simulation.
#[derive(Clone)]
pub struct Sim(pub(crate) Shared<World>);

impl Sim {
    /// Creates a simulation without hosts. Later panics on this thread print `seed`.
    pub fn new(seed: u64, options: SimOptions) -> Self {
        crate::seed_report::print_on_panic(seed);
        watchdog::begin_simulation(seed);
        Self(Shared::new(World::new(seed, options)))
    }

    /// Adds a machine with an empty disk. The first one has the address 10.0.0.1, and so on.
    pub fn add_host(&self) -> Host {
        let index = self.0.with(World::add_host);
        Host::new(self.clone(), index)
    }

    /// Calls `change` with the network links between the hosts, to inspect them or inject faults.
    pub fn links<O>(&self, change: impl FnOnce(&mut Links) -> O) -> O {
        self.0.with(|world| change(&mut world.links))
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Monotonic {
        self.0.with(|world| world.now)
    }

    /// Lets `duration` pass within the current poll, as if the task had computed for so long. The
    /// [turn time](corelog_rt::Runtime::turn_time) of its core stays behind.
    pub fn spend(&self, duration: Duration) {
        self.0.with(|world| world.now = world.now + duration);
    }

    /// Returns a handle that reports when and on which host the current task runs.
    pub fn poll_tracker(&self) -> PollTracker {
        self.0.with(|world| world.poll_tracker.clone())
    }

    /// Makes [`Host::work`] include allocations. `count` returns how many this thread has made.
    pub fn count_allocations(&self, count: fn() -> u64) {
        self.0.with(|world| world.allocation_count = count);
    }

    /// Returns an independent random generator, seeded from that of the simulation.
    pub fn fork_random(&self) -> Random {
        self.0.with(|world| Random::new(world.random.next_u64()))
    }

    /// Returns a hash of everything that has happened so far. Two runs with the same hash took the
    /// same steps in the same order at the same times, and wrote the same bytes.
    pub fn trace_hash(&self) -> u64 {
        self.0.with(|world| world.hash)
    }

    /// Mixes something that a test has observed into the trace hash.
    pub fn trace(&self, number: u64) {
        self.0.with(|world| world.trace(number));
    }

    /// Spawns `main` on core 0 of `host`, and runs the whole simulation until `main` completes.
    ///
    /// # Panics
    /// If a task panics, if `main` is killed or deadlocks, or if a limit of [`SimOptions`] is
    /// reached.
    pub fn block_on<T: 'static>(&self, host: &Host, main: impl Future<Output = T> + 'static) -> T {
        let (tx, mut rx) = oneshot();
        host.runtime(CoreId(0)).spawn(async move {
            let output = main.await;
            // The loop below holds the receiver.
            let _ = tx.send(output);
        });

        let mut context = Context::from_waker(Waker::noop());
        loop {
            match std::pin::Pin::new(&mut rx).poll(&mut context) {
                Poll::Ready(Some(output)) => return output,
                Poll::Ready(None) => panic!("the main task was killed"),
                Poll::Pending => assert!(self.step(), "deadlock: nothing will ever happen"),
            }
        }
    }

    /// Runs the simulation for at least `duration` of simulated time.
    pub fn run_for(&self, duration: Duration) {
        let end = self.now() + duration;
        while self.now() < end {
            if !self.step() {
                self.0.with(|world| world.now = end);
            }
        }
    }

    /// Polls one task or fires one event. Returns false if nothing is left to run.
    pub fn step(&self) -> bool {
        let _watched = WatchedStep::begin();

        match self.0.with(World::next_step) {
            NextStep::Idle => return false,
            NextStep::Fire(event) => self.fire(event),
            NextStep::Poll { task, mut future, waker } => {
                waker.clear_queued();
                let waker = Waker::from(waker);
                let mut context = Context::from_waker(&waker);
                let poll = AssertUnwindSafe(|| future.as_mut().poll(&mut context).is_ready());

                let done = self.count_poll(|| catch_unwind(poll)).unwrap_or_else(|panic| {
                    self.handle_task_panic(panic);
                    true
                });

                // The task may have killed its own process during the poll. A future is dropped
                // only after the borrow has ended, because its destructors may access the world.
                let to_drop = self.0.with(|world| match world.tasks.get_mut(&task) {
                    Some(_) if done => (world.tasks.remove(&task), Some(future)),
                    Some(cell) => {
                        cell.future = Some(future);
                        (None, None)
                    }
                    None => (None, Some(future)),
                });
                drop(to_drop);
            }
        }

        self.0.with(|world| world.assert_within_limits());
        true
    }

    /// Runs the poll of a task, and adds it with its allocations to the work of the task's host.
    fn count_poll<T>(&self, poll: impl FnOnce() -> T) -> T {
        let (host, allocation_count) =
            self.0.with(|world| (world.poll_tracker.get().1 as usize, world.allocation_count));
        let allocations_before = allocation_count();
        let outcome = poll();

        self.0.with(|world| {
            world.polled_core = None;
            let work = &mut world.host(host).work;
            work.polls += 1;
            work.allocations += allocation_count() - allocations_before;
        });
        outcome
    }

    /// Passes a task's panic to the panic watcher of its host. Unless the watcher handles it by
    /// ending the process, the panic ends the simulation.
    fn handle_task_panic(&self, panic: Box<dyn Any + Send>) {
        let host = self.poll_tracker().get().1 as usize;
        let watcher = self.0.with(|world| world.host(host).panic_watcher.clone());
        let watched = watcher.zip(panic.downcast_ref::<String>());
        if !watched.is_some_and(|(watcher, message)| watcher(message)) {
            resume_unwind(panic);
        }
    }

    /// Executes an event that is due.
    fn fire(&self, event: ScheduledEvent) {
        match event {
            ScheduledEvent::Wake(waker) => waker.wake(),
            ScheduledEvent::Call(call) => call(self),
            ScheduledEvent::Disk { host, operation } => self.complete_disk_request(host, operation),
            ScheduledEvent::Resume => {}
        }
    }

    /// Returns the runtime of a core in the host's current process.
    pub(crate) fn runtime(&self, host: usize, core: CoreId) -> SimRuntime {
        let (generation, index) = self.0.with(|world| {
            let index = world.core_index(host, core);
            (world.host(host).generation, index)
        });

        SimRuntime { sim: self.clone(), host, core, generation, core_index: index }
    }

    /// Ends the simulation. Drops all tasks of all hosts, and then the scheduled events and the
    /// content of the disks. A runtime handle that remains keeps only an empty world alive.
    pub fn shut_down(&self) {
        loop {
            let removed = self.0.with(|world| {
                for host in &mut world.hosts {
                    host.generation += 1;
                }
                let hosts = 0..world.hosts.len();
                let removed = hosts.map(|host| {
                    let listeners = std::mem::take(&mut world.hosts[host].listeners);
                    (world.take_host_tasks(host), listeners)
                });
                removed.collect::<Vec<_>>()
            });

            if removed.iter().all(|(tasks, listeners)| tasks.is_empty() && listeners.is_empty()) {
                break;
            }
        }

        let events_and_disks = self.0.with(World::take_events_and_disks);
        drop(events_and_disks);
    }
}
