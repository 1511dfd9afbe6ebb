//! A simulated machine, on which tests start a process, kill it, or cut the power.

use std::future::Future;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::CoreId;
use corelog_rt::Runtime;

use crate::disk::Disk;
use crate::disk_request::CrashKind;
use crate::executor::Sim;
use crate::stream::host_address;
use crate::time::HostClock;
use crate::watch::FileRemoval;
use crate::work::HostWork;

/// A handle to a simulated machine with cores, one disk and an IP address. Clones refer to the same
/// machine.
#[derive(Clone)]
pub struct Host {
    sim: Sim,
    index: usize,
}

impl Host {
    pub(crate) fn new(sim: Sim, index: usize) -> Self {
        Self { sim, index }
    }

    /// Returns the index by which [`crate::Links`] identifies this host. Hosts are numbered in the
    /// order in which they were added.
    pub fn index(&self) -> usize {
        self.index
    }

    pub fn address(&self) -> IpAddr {
        host_address(self.index).into()
    }

    /// Returns an id of the current boot, which changes with each power loss.
    pub fn boot_id(&self) -> String {
        let power_losses = self.sim.0.with(|world| world.host(self.index).power_losses);
        format!("{}-{power_losses}", self.index)
    }

    /// Returns what the tasks of this host have done so far.
    pub fn work(&self) -> HostWork {
        self.sim.0.with(|world| world.host(self.index).work)
    }

    pub fn sim(&self) -> &Sim {
        &self.sim
    }

    /// Returns the runtime of a core in the current process. Call this again after a crash: the old
    /// runtime drops what is spawned on it, and its operations never complete.
    pub fn runtime(&self, core: CoreId) -> Runtime {
        Runtime::new(self.sim.runtime(self.index, core))
    }

    /// Starts `main` on each of `cores` cores.
    pub fn start<Fut>(&self, cores: u16, main: impl Fn(Runtime) -> Fut)
    where
        Fut: Future<Output = ()> + 'static,
    {
        for core in (0..cores).map(CoreId) {
            let rt = self.runtime(core);
            rt.spawn(main(rt.clone()));
        }
    }

    /// Calls `change` with the host's disk, to inspect it, corrupt it or inject faults.
    pub fn disk<O>(&self, change: impl FnOnce(&mut Disk) -> O) -> O {
        self.sim.0.with(|world| change(&mut world.host(self.index).disk))
    }

    /// Registers `watcher` to be called after each operation that may have unlinked, replaced or
    /// truncated a file. No task runs during the call, and the watcher may inspect all disks.
    pub fn watch_removals(&self, watcher: impl Fn(&FileRemoval) + 'static) {
        self.sim.0.with(|world| world.host(self.index).removal_watcher = Some(Rc::new(watcher)));
    }

    /// Registers `watcher` to receive the message of each panic on this host. It either kills the
    /// process and returns true, or returns false to let the panic end the simulation.
    pub fn watch_panics(&self, watcher: impl Fn(&str) -> bool + 'static) {
        self.sim.0.with(|world| world.host(self.index).panic_watcher = Some(Rc::new(watcher)));
    }

    /// Sets the monotonic clock to `uptime`, and lets it run at this rate of the simulated time.
    /// The clock may go back, so no process may be running.
    pub fn set_monotonic_clock(&self, uptime: Duration, rate_per_mille: u64) {
        let clock = HostClock { set_at: self.sim.now(), uptime, rate_per_mille };
        self.sim.0.with(|world| world.host(self.index).clock = Some(clock));
    }

    /// Kills the process at once, like SIGKILL. The operating system keeps running, so completed
    /// writes survive.
    pub fn kill(&self) {
        self.crash(CrashKind::Kill);
    }

    /// Cuts the power. The process dies, and unflushed writes may be lost.
    pub fn power_loss(&self) {
        self.crash(CrashKind::PowerLoss);
    }

    /// Ends the current process: interrupts its disk operations, and drops its tasks and listeners.
    fn crash(&self, kind: CrashKind) {
        let mut removals = Vec::new();
        let to_drop = self.sim.0.with(|world| {
            let host = &mut world.hosts[self.index];
            host.generation += 1;
            host.descriptors_exhausted = false;
            host.lost_power = kind == CrashKind::PowerLoss;
            let listeners = std::mem::take(&mut host.listeners);
            let in_flight = std::mem::take(&mut host.in_flight);

            for operation in in_flight.values() {
                removals.extend(operation.removals(host));
                operation.interrupt(&mut host.disk, &mut world.random);
            }

            if kind == CrashKind::PowerLoss {
                host.power_losses += 1;
                host.disk.power_loss(&mut world.random);
            }

            world.trace(self.index as u64);
            (world.take_host_tasks(self.index), in_flight, listeners)
        });

        // Drop these after the borrow has ended, because their destructors may access the world.
        drop(to_drop);
        self.sim.report_removals(self.index, &removals);
    }

    /// Shuts one core down. Its tasks are dropped, along with any that they spawn while being
    /// dropped.
    pub fn stop_core(&self, core: CoreId) {
        let index = self.sim.0.with(|world| {
            let index = world.core_index(self.index, core);
            world.cores[index].stopped = true;
            index
        });
        drop(self.sim.0.with(|world| world.take_tasks(index)));
    }

    /// Suspends all cores for `duration`, like SIGSTOP or a busy hypervisor.
    pub fn pause(&self, duration: Duration) {
        self.sim.0.with(|world| world.pause(self.index, duration));
    }

    /// Suspends one core for `duration`, as if another thread had taken its CPU.
    pub fn pause_core(&self, core: CoreId, duration: Duration) {
        self.sim.0.with(|world| world.pause_core(self.index, core, duration));
    }

    pub fn is_paused(&self) -> bool {
        self.sim.0.with(|world| world.is_paused(self.index))
    }

    /// Sets the difference between this host's wall clock and the simulated time.
    pub fn set_wall_skew(&self, skew_ms: i64) {
        self.sim.0.with(|world| world.host(self.index).wall_skew_ms = skew_ms);
    }

    /// Sets whether the cores report all of their time as busy. Simulated work takes no time, so
    /// they otherwise report none.
    pub fn report_busy_cores(&self, is_busy: bool) {
        self.sim.0.with(|world| world.host(self.index).reports_busy_cores = is_busy);
    }

    /// Sets whether the process is out of file descriptors. While it is, connect, listen and accept
    /// fail with EMFILE.
    pub fn exhaust_descriptors(&self, exhausted: bool) {
        self.sim.0.with(|world| world.host(self.index).descriptors_exhausted = exhausted);
    }
}
