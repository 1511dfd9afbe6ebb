//! The task that decides when the settling of a group starts.

use std::collections::VecDeque;

use corelog_base::GroupId;
use corelog_rt::{Shared, timeout};

use super::deletion::SegmentDeletion;
use super::job::{SettleJob, WriterCount};
use super::trim::SegmentTrim;
use crate::Log;
use crate::scheduler::{LAG_STEP, WorkKind};
use crate::state::holds::GroupHold;

/// Starts a [`SettleJob`] for each group that is due.
///
/// While settling is paced, one job writes its data at a time. Jobs that shared the rate would all
/// hold their groups and their memory until the last one ends. More jobs start as settling lags, so
/// a write that hangs holds up no other group.
pub(crate) struct Settler {
    log: Log,
    writers: WriterCount,
    /// The last frame of the latest journal file whose groups were queued ahead of its release.
    prepared_release_sequence: u64,
    /// The groups that have segments to delete, and wait for other deletions to finish.
    postponed_trims: Shared<VecDeque<GroupId>>,
}

impl Settler {
    pub(crate) fn new(log: Log) -> Self {
        Self {
            log,
            writers: Shared::new(0),
            prepared_release_sequence: 0,
            postponed_trims: Shared::new(VecDeque::new()),
        }
    }

    /// Starts settle jobs as groups become due, until the log closes or fails.
    pub(crate) async fn run(mut self) {
        let log = &self.log.clone();
        loop {
            log.update_scheduler(log.rt.now());
            if log.with(|state| state.disk.is_stopping()) {
                return;
            }

            self.prepare_journal_release();
            if SegmentDeletion::may_begin(log)
                && let Some(group) = self.postponed_trims.with(VecDeque::pop_front)
            {
                log.with(|state| state.request_settle(group));
            }

            while let Some(hold) = self.hold_next_due_group() {
                self.start_job(hold);
            }

            if log.with(|state| state.journal.release_due().is_some()) {
                log.wake.release.notify();
            }

            let woken = log.wake.settle.notified();
            if !log.scheduler.is_paced(WorkKind::Settling)
                || log.with(|state| state.settle_queue_len() == 0)
            {
                woken.await;
            } else {
                // The lag grows without any event, and may allow another job. So poll it.
                let _ = timeout(&log.rt, LAG_STEP, woken).await;
            }
        }
    }

    /// Queues the groups that the journal's next release would have to settle at full speed.
    ///
    /// This happens half a file before the release, so that little is left to write then.
    fn prepare_journal_release(&mut self) {
        if !self.log.scheduler.is_paced(WorkKind::Settling) {
            return;
        }

        self.log.with(|state| {
            let Some(sequence) = state.journal.release_due_soon() else {
                return;
            };
            if sequence <= self.prepared_release_sequence {
                return;
            }

            self.prepared_release_sequence = sequence;
            for group in state.groups_to_settle_for_release(sequence) {
                state.request_settle(group);
            }
        });
    }

    /// Whether the scheduler allows one more job to write its data now.
    fn may_start_writer(&self) -> bool {
        let writers_max = self.log.scheduler.jobs_max(WorkKind::Settling);
        writers_max.is_none_or(|max| self.writers.with(|writers| *writers < max))
    }

    /// Takes the hold of the next queued group that may be settled now. A group that settles for
    /// its bulk writes is exempt from the limit on writers.
    fn hold_next_due_group(&self) -> Option<GroupHold> {
        let may_start = self.may_start_writer();
        self.log.with(|state| {
            state.request_settle_of_largest();
            state.hold_next_due(|group| may_start || group.settles_for_runs())
        })
    }

    /// Spawns a task that settles the held group, deletes its segments below the log start or
    /// postpones that, and releases the hold.
    fn start_job(&self, hold: GroupHold) {
        let log = self.log.clone();
        let job = SettleJob::in_background(&log, &hold, self.writers.clone());
        let postponed_trims = self.postponed_trims.clone();
        self.log.spawn_timed(WorkKind::Settling, async move {
            job.settle(&hold).await;

            let group = hold.group();
            if SegmentDeletion::may_begin(&log) {
                SegmentTrim::new(&log, &hold).run().await;
            } else if log.with(|state| state.is_trim_due(group)) {
                postponed_trims.with(|groups| {
                    if !groups.contains(&group) {
                        groups.push_back(group);
                    }
                });
            }

            log.release_hold(hold);
        });
    }
}
