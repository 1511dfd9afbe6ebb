//! The handle of a core's log: how its tasks reach the state, hold groups, and are woken and
//! stopped. Most public methods are in `api/`.

use std::future::Future;
use std::sync::Arc;

use corelog_base::{GroupId, Monotonic, TimestampMs};
use corelog_rt::{BoxFuture, Gate, Notify, Runtime, Shared};

use super::holds::GroupHold;
use super::log_state::LogState;
use crate::scheduler::{DiskScheduler, WorkKind};
use crate::{Error, ErrorKind, LogEvent, ProducerStateSource};

/// The number of events for which a recycled list keeps its memory.
const SPARE_EVENTS_MAX: usize = 1024;

/// The signals that wake each of the log's tasks.
#[derive(Clone, Default)]
pub(crate) struct TaskSignals {
    /// Wakes the task that writes journal frames.
    pub write: Notify,
    /// Wakes the task that starts bulk writers.
    pub bulk: Notify,
    /// Wakes the task that creates and resizes journal files.
    pub grow: Notify,
    /// Wakes the task that writes committed entries to segments.
    pub settle: Notify,
    /// Wakes the task that releases old journal files.
    pub release: Notify,
    /// Wakes the task that checks the free disk space.
    pub monitor: Notify,
    /// Wakes the task that keeps the block cache within its limit.
    pub cache: Notify,
    /// Wakes the scrubber.
    pub scrub: Notify,
    /// Wakes the caller of [`Log::events`].
    pub events: Notify,
}

/// The handle to one core's log, which stores the entries of all its Raft groups. It is cheap to
/// clone, and never leaves its thread.
pub struct Log {
    pub(crate) rt: Runtime,
    state: Shared<LogState>,
    pub(crate) scheduler: DiskScheduler,
    /// The lower bound for the times of new segments and tombstones. See
    /// [`Log::set_timestamp_min`].
    timestamp_min: Shared<TimestampMs>,
    pub(crate) wake: TaskSignals,
    /// The owner's callbacks, which provide the state of producers and transactions.
    pub(crate) checkpoints: Shared<Box<dyn ProducerStateSource>>,
    /// Tracks the settler and all other tasks outside the journal. [`Log::close`] waits for these
    /// first.
    gate: Gate,
    /// Tracks the tasks that write, grow and release the journal and monitor the disk. The other
    /// tasks depend on them, so they run until all appends are written.
    journal_gate: Gate,
}

impl Clone for Log {
    fn clone(&self) -> Self {
        Self {
            rt: self.rt.clone(),
            state: self.state.clone(),
            scheduler: self.scheduler.clone(),
            timestamp_min: self.timestamp_min.clone(),
            wake: self.wake.clone(),
            checkpoints: self.checkpoints.clone(),
            gate: self.gate.clone(),
            journal_gate: self.journal_gate.clone(),
        }
    }
}

impl Log {
    /// Creates the handle, without starting any task.
    pub(crate) fn new(
        rt: Runtime,
        state: LogState,
        checkpoints: Box<dyn ProducerStateSource>,
    ) -> Self {
        Self {
            scheduler: DiskScheduler::new(rt.clone(), Arc::clone(state.disk_budget())),
            rt,
            state: Shared::new(state),
            timestamp_min: Shared::new(TimestampMs::NONE),
            wake: TaskSignals::default(),
            checkpoints: Shared::new(checkpoints),
            gate: Gate::new(),
            journal_gate: Gate::new(),
        }
    }

    /// Runs `access` with exclusive access to the log's state.
    pub(crate) fn with<O>(&self, access: impl FnOnce(&mut LogState) -> O) -> O {
        self.state.with(access)
    }

    /// Sets the earliest time that new segments and tombstones are stamped with. If the wall clock
    /// is behind, they would otherwise look old once it is corrected.
    pub fn set_timestamp_min(&self, time: TimestampMs) {
        self.timestamp_min.with(|min| *min = time);
    }

    /// Returns the wall clock, or the bound of [`Log::set_timestamp_min`] if that is later.
    pub fn timestamp_now(&self) -> TimestampMs {
        self.clamp_timestamp(self.rt.wall())
    }

    /// Returns `now`, or the bound of [`Log::set_timestamp_min`] if that is later.
    pub(crate) fn clamp_timestamp(&self, now: TimestampMs) -> TimestampMs {
        self.timestamp_min.with(|min| now.max(*min))
    }

    /// Spawns a task that [`Log::close`] waits for.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn_in(&self.gate, task);
    }

    /// Spawns a task of background work, and records for how long its steps occupy the core.
    pub(crate) fn spawn_timed(&self, kind: WorkKind, task: impl Future<Output = ()> + 'static) {
        self.spawn(self.scheduler.timed(kind, task));
    }

    /// Spawns a task of the journal, which [`Log::close`] waits for after all others.
    pub(crate) fn spawn_journal_task(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn_in(&self.journal_gate, task);
    }

    /// Spawns a task that keeps `gate` from closing until it ends.
    fn spawn_in(&self, gate: &Gate, task: impl Future<Output = ()> + 'static) {
        let guard = gate.enter();
        self.rt.spawn(async move {
            task.await;
            drop(guard);
        });
    }

    /// Waits for at least one event, and returns all pending ones. Only one caller may wait at a
    /// time. Cancel-safe.
    pub async fn events(&self) -> Vec<LogEvent> {
        loop {
            if self.with(|state| !state.events.is_empty()) {
                return self.with(|state| std::mem::take(&mut state.events));
            }
            self.wake.events.notified().await;
        }
    }

    /// Takes back an emptied list from [`Log::events`], to reuse its memory.
    pub fn recycle_events(&self, mut events: Vec<LogEvent>) {
        events.clear();
        events.shrink_to(SPARE_EVENTS_MAX);

        self.with(|state| {
            if state.events.is_empty() {
                state.events = events;
            }
        });
    }

    /// Waits until all earlier appends are flushed, whatever their group's durability. Returns
    /// false if the log is fenced or closed first.
    pub fn flush(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // The barrier covers only the journal's queues, so first wait for entries that are
            // withheld for runs.
            for (group, last) in self.with(|state| state.groups_in_bulk()) {
                while let Some(progress) =
                    self.with(|state| state.watch_run_before_flush(group, last))
                {
                    progress.await;
                }
            }

            let flushed = self.with(|state| state.flush_barrier());
            self.wake.write.notify();
            match flushed {
                Some(flushed) => flushed.await.is_some(),
                None => false,
            }
        })
    }

    /// Flushes all pending appends, writes the closing seal, and stops the log's tasks.
    ///
    /// Appends are refused from the call on. Settle cycles in progress finish first, and journal
    /// files are released if pending entries need the space.
    ///
    /// # Errors
    /// `DiskFull` if entries found no space. They are lost, but everything reported as persisted is
    /// flushed. `Fenced` if the disk has failed, or if such entries were acknowledged with
    /// `Durability::Memory`.
    pub fn close(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.with(LogState::persist_commit_indexes);
            self.with(|state| state.disk.begin_close());
            self.update_scheduler(self.rt.now());
            self.wake.bulk.notify();
            self.wake.settle.notify();
            self.wake.release.notify();
            self.wake.monitor.notify();
            self.wake.cache.notify();
            self.wake.scrub.notify();
            self.wake.write.notify();

            // These tasks still write to the journal, so it closes after them.
            self.gate.close().await;
            self.with(|state| state.journal.begin_close());
            self.wake.write.notify();
            self.wake.grow.notify();
            self.wake.release.notify();
            self.wake.monitor.notify();
            self.journal_gate.close().await;

            self.with(|state| state.close_files());
            match self.with(|state| (state.disk.fence_reason.clone(), state.disk.abandoned)) {
                (Some(_), true) => Err(Error::new(ErrorKind::DiskFull, "close log")),
                (Some(reason), false) => Err(Error::fenced("close log", &reason)),
                (None, _) => Ok(()),
            }
        })
    }

    /// Passes the log's state to the disk scheduler. Call it whenever a task may have begun to wait
    /// for background work.
    pub(crate) fn update_scheduler(&self, now: Monotonic) {
        self.scheduler.set_demand(self.with(|state| state.scheduler_demand()), now);
    }

    /// Waits for exclusive access to a group's files. The current holder is no longer paced
    /// meanwhile.
    pub(crate) async fn hold(&self, group: GroupId) -> GroupHold {
        let _hurry = if self.with(|state| state.is_held(group)) {
            Some(self.scheduler.hurry(group))
        } else {
            None
        };
        self.hold_in_background(group).await
    }

    /// Waits for exclusive access to a group's files, and lets the current holder finish at its own
    /// pace. This is for work that nobody waits for.
    pub(crate) async fn hold_in_background(&self, group: GroupId) -> GroupHold {
        loop {
            match self.with(|state| state.hold_or_wait(group)) {
                Ok(hold) => return hold,
                // The holder always sends, unless the runtime drops it together with this task.
                Err(receiver) => drop(receiver.await),
            }
        }
    }

    /// Sends a group's withheld entries to the journal, without waiting for bulk runs in flight.
    pub(crate) fn leave_bulk(&self, group: GroupId) {
        self.with(|state| {
            state.leave_bulk(group);
            state.fill_frame();
        });
        self.wake.write.notify();
    }

    /// Sends a group's withheld entries to the journal, and waits for its bulk writer to end.
    ///
    /// The caller holds the group. It then has exclusive use of the newest segment's file until its
    /// next settle cycle.
    pub(crate) async fn leave_bulk_and_wait(&self, group: GroupId) {
        self.leave_bulk(group);
        while let Some(progress) = self.with(|state| state.watch_bulk_writer(group)) {
            progress.await;
        }
    }

    /// Ends the exclusive access to a group, and wakes the tasks that wait for it.
    pub(crate) fn release_hold(&self, hold: GroupHold) {
        for sender in self.with(|state| state.end_hold(hold)) {
            // A waiter may have been dropped.
            let _ = sender.send(());
        }
        self.wake.settle.notify();
    }
}
