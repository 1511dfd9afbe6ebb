//! A machine: it starts, it is killed, its power fails.

use std::future::Future;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::CoreId;
use corelog_rt::Runtime;

use crate::disk::Disk;
use crate::executor::Sim;
use crate::request::End;
use crate::stream::host_address;
use crate::watch::Removal;

/// A machine with cores, one disk, and an address. Clones are the same machine.
#[derive(Clone)]
pub struct Host {
    sim: Sim,
    index: usize,
}

impl Host {
    pub(crate) fn new(sim: Sim, index: usize) -> Self {
        Self { sim, index }
    }

    /// The host's number, by the order in which hosts were added; as [`crate::Links`] names it.
    pub fn index(&self) -> usize {
        self.index
    }

    pub fn address(&self) -> IpAddr {
        host_address(self.index).into()
    }

    /// Another one after each loss of power.
    pub fn boot_id(&self) -> String {
        let boot = self.sim.0.with(|world| world.host(self.index).boot);
        format!("{}-{boot}", self.index)
    }

    pub fn sim(&self) -> &Sim {
        &self.sim
    }

    /// A core of the process that runs now. After a crash a new one is needed: what is spawned on
    /// the old one is dropped, and its operations never end.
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

    /// Looks at the disk, to change its faults or its bits.
    pub fn disk<O>(&self, change: impl FnOnce(&mut Disk) -> O) -> O {
        self.sim
            .0
            .with(|world| change(&mut world.host(self.index).disk))
    }

    /// Calls `watcher` after each operation of a process that may have unlinked, replaced or shortened a file.
    /// No task runs meanwhile, and the watcher may look at all disks.
    pub fn watch_removals(&self, watcher: impl Fn(&Removal) + 'static) {
        self.sim
            .0
            .with(|world| world.host(self.index).watcher = Some(Rc::new(watcher)));
    }

    /// `watcher` gets the words of each panic on this host. It kills the process and says true, or the simulation ends.
    pub fn watch_panics(&self, watcher: impl Fn(&str) -> bool + 'static) {
        self.sim
            .0
            .with(|world| world.host(self.index).on_panic = Some(Rc::new(watcher)));
    }

    /// The process dies at once (SIGKILL); the operating system lives on.
    pub fn kill(&self) {
        self.end(End::Kill);
    }

    /// The machine loses its power.
    pub fn power_loss(&self) {
        self.end(End::PowerLoss);
    }

    fn end(&self, end: End) {
        let mut removals = Vec::new();
        let gone = self.sim.0.with(|world| {
            let host = &mut world.hosts[self.index];
            host.life += 1;
            host.descriptors_gone = false;
            host.dark = end == End::PowerLoss;
            let listeners = std::mem::take(&mut host.listeners);
            let underway = std::mem::take(&mut host.underway);
            for operation in underway.values() {
                removals.extend(operation.removals(host));
                operation.interrupt(&mut host.disk, &mut world.random);
            }
            if end == End::PowerLoss {
                host.boot += 1;
                host.disk.power_loss(&mut world.random);
            }
            world.trace(self.index as u64);
            (world.take_host_tasks(self.index), underway, listeners)
        });
        // Outside: what is dropped may look at the world.
        drop(gone);
        self.sim.tell_removals(self.index, &removals);
    }

    /// Ends one core in order: its tasks are dropped, and what they spawn meanwhile.
    pub fn stop_core(&self, core: CoreId) {
        let index = self.sim.0.with(|world| {
            let index = world.core(self.index, core);
            world.cores[index].stopped = true;
            index
        });
        drop(self.sim.0.with(|world| world.take_tasks(index)));
    }

    /// All cores stand still for a while (SIGSTOP, a hypervisor that is busy).
    pub fn pause(&self, duration: Duration) {
        self.sim.0.with(|world| world.pause(self.index, duration));
    }

    pub fn is_paused(&self) -> bool {
        self.sim.0.with(|world| world.is_paused(self.index))
    }

    /// Sets this host's wall clock apart from simulated time, in milliseconds.
    pub fn set_wall_skew(&self, skew_ms: i64) {
        self.sim
            .0
            .with(|world| world.host(self.index).wall_skew_ms = skew_ms);
    }

    /// With true, connect, listen and accept fail with EMFILE.
    pub fn exhaust_descriptors(&self, gone: bool) {
        self.sim
            .0
            .with(|world| world.host(self.index).descriptors_gone = gone);
    }
}
