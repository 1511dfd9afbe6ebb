//! The handle of a core's log: how its tasks reach the state, hold groups, and are woken and
//! stopped. Most public methods are in `api/`.

use std::future::Future;
use std::sync::Arc;

use corelog_base::{GroupId, Monotonic, TimestampMs};
use corelog_rt::{BoxFuture, Gate, Notify, Runtime, Shared};

use super::core::Core;
use super::holds::Hold;
use crate::scheduler::{DiskScheduler, WorkKind};
use crate::{Checkpoints, Error, Event, Kind};

/// What the log's tasks sleep on.
#[derive(Clone, Default)]
pub(crate) struct Wake {
    pub write: Notify,
    pub bulk: Notify,
    pub grow: Notify,
    pub settle: Notify,
    pub release: Notify,
    pub monitor: Notify,
    pub scrub: Notify,
    pub events: Notify,
}

/// One core's log. Cheap to clone; never leaves its thread.
pub struct Log {
    pub(crate) rt: Runtime,
    core: Shared<Core>,
    pub(crate) scheduler: DiskScheduler,
    /// See [`Log::stamp_from`].
    stamp_min: Shared<TimestampMs>,
    pub(crate) wake: Wake,
    pub(crate) checkpoints: Shared<Box<dyn Checkpoints>>,
    /// Holds the tasks that settle; `close` waits for it first.
    gate: Gate,
    /// Holds the tasks of the journal, with those that release files and watch the disk: they serve
    /// the others to their end, until everything that was appended is written.
    journal_gate: Gate,
}

impl Clone for Log {
    fn clone(&self) -> Self {
        Self {
            rt: self.rt.clone(),
            core: self.core.clone(),
            scheduler: self.scheduler.clone(),
            stamp_min: self.stamp_min.clone(),
            wake: self.wake.clone(),
            checkpoints: self.checkpoints.clone(),
            gate: self.gate.clone(),
            journal_gate: self.journal_gate.clone(),
        }
    }
}

impl Log {
    /// No task works on it yet.
    pub(crate) fn new(rt: Runtime, core: Core, checkpoints: Box<dyn Checkpoints>) -> Self {
        Self {
            scheduler: DiskScheduler::new(rt.clone(), Arc::clone(core.disk_budget())),
            rt,
            core: Shared::new(core),
            stamp_min: Shared::new(TimestampMs::NONE),
            wake: Wake::default(),
            checkpoints: Shared::new(checkpoints),
            gate: Gate::new(),
            journal_gate: Gate::new(),
        }
    }

    pub(crate) fn with<O>(&self, visit: impl FnOnce(&mut Core) -> O) -> O {
        self.core.with(visit)
    }

    /// Segments and tombstones get no earlier time from now on. The wall clock may be behind, and they would look old
    /// once it is set right.
    pub fn stamp_from(&self, time: TimestampMs) {
        self.stamp_min.with(|min| *min = time);
    }

    /// The later of that time and the wall clock.
    pub fn stamp(&self) -> TimestampMs {
        self.stamp_at(self.rt.wall())
    }

    pub(crate) fn stamp_at(&self, now: TimestampMs) -> TimestampMs {
        self.stamp_min.with(|min| now.max(*min))
    }

    /// Runs one of the log's tasks; `close` waits for its end.
    pub(crate) fn start(&self, task: impl Future<Output = ()> + 'static) {
        self.start_in(&self.gate, task);
    }

    /// Runs a task of background work, and records for how long its steps hold the core.
    pub(crate) fn start_work(&self, kind: WorkKind, task: impl Future<Output = ()> + 'static) {
        self.start(self.scheduler.timed(kind, task));
    }

    /// Runs a task of the journal.
    pub(crate) fn start_journal(&self, task: impl Future<Output = ()> + 'static) {
        self.start_in(&self.journal_gate, task);
    }

    fn start_in(&self, gate: &Gate, task: impl Future<Output = ()> + 'static) {
        let pass = gate.enter();
        self.rt.spawn(async move {
            task.await;
            drop(pass);
        });
    }

    /// Waits for at least one event and returns all that there are. One caller at a time.
    /// Cancel-safe.
    pub async fn events(&self) -> Vec<Event> {
        loop {
            let events = self.with(|c| std::mem::take(&mut c.events));
            if !events.is_empty() {
                return events;
            }
            self.wake.events.notified().await;
        }
    }

    /// Waits until all that was appended before is flushed, whatever its group's durability. False if
    /// nothing is flushed any more.
    pub fn flush(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            for (group, last) in self.with(|c| c.held_back()) {
                while let Some(progress) = self.with(|c| c.run_before_flush(group, last)) {
                    progress.await;
                }
            }
            let flushed = self.with(|c| c.barrier());
            self.wake.write.notify();
            match flushed {
                Some(flushed) => flushed.await.is_some(),
                None => false,
            }
        })
    }

    /// Ends the settles at work, writes and flushes what is pending, releasing journal files for it
    /// if need be, writes the closing seal, and stops the tasks. Appends are refused from the call on.
    ///
    /// # Errors
    /// `DiskFull` if entries found no room: they are lost, and all that was reported as persisted is flushed. `Fenced` if a
    /// disk failed, or if such entries were acknowledged with `Durability::Memory`.
    pub fn close(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.with(Core::journal_commits);
            self.with(|c| c.disk.begin_close());
            self.update_scheduler(self.rt.now());
            self.wake.bulk.notify();
            self.wake.settle.notify();
            self.wake.release.notify();
            self.wake.monitor.notify();
            self.wake.scrub.notify();
            self.wake.write.notify();
            self.gate.close().await;
            self.with(|c| c.journal.begin_close());
            self.wake.write.notify();
            self.wake.grow.notify();
            self.wake.release.notify();
            self.wake.monitor.notify();
            self.journal_gate.close().await;
            self.with(|c| c.close_files());
            match self.with(|c| (c.disk.fenced.clone(), c.disk.abandoned)) {
                (Some(_), true) => Err(Error::new(Kind::DiskFull, "close log")),
                (Some(why), false) => Err(Error::fenced("close log", &why)),
                (None, _) => Ok(()),
            }
        })
    }

    /// Passes the log's state to the scheduler. Call it when somebody may have begun to wait.
    pub(crate) fn update_scheduler(&self, now: Monotonic) {
        self.scheduler.set_demand(self.with(|c| c.demand()), now);
    }

    /// Waits until nobody works on the group, and takes it. The present holder is no longer paced.
    pub(crate) async fn hold(&self, group: GroupId) -> Hold {
        let is_held = self.with(|c| c.is_held(group));
        let _hurry = is_held.then(|| self.scheduler.hurry(group));
        self.hold_in_background(group).await
    }

    /// Takes a group for work that nobody waits for, so the present holder ends its cycle at its pace.
    pub(crate) async fn hold_in_background(&self, group: GroupId) -> Hold {
        loop {
            match self.with(|c| c.take_or_wait(group)) {
                Ok(hold) => return hold,
                // The holder sends, or is dropped with the runtime, and this task with it.
                Err(receiver) => drop(receiver.await),
            }
        }
    }

    /// Sends a group's entries back to the journal, without waiting for runs that are under way.
    pub(crate) fn leave_bulk(&self, group: GroupId) {
        self.with(|c| {
            c.leave_bulk(group);
            c.fill();
        });
        self.wake.write.notify();
    }

    /// The same for a caller that holds the group. Afterwards the newest segment's file is the caller's alone, until its
    /// next settle cycle.
    pub(crate) async fn end_bulk(&self, group: GroupId) {
        self.leave_bulk(group);
        while let Some(progress) = self.with(|c| c.bulk_writer(group)) {
            progress.await;
        }
    }

    pub(crate) fn release_hold(&self, hold: Hold) {
        for sender in self.with(|c| c.release(hold)) {
            // A waiter may have been dropped.
            let _ = sender.send(());
        }
        self.wake.settle.notify();
    }
}
