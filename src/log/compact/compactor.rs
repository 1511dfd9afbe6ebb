//! Decides whether a group is due for compaction, and runs the queued passes.

use corelog_base::{GroupId, LogStart, Offset, TimestampMs};

use super::pass::CompactionPass;
use super::plan::{CompactionPlanner, Due};
use crate::read::group_reader::GroupReader;
use crate::scheduler::{Urgency, WorkKind};
use crate::settle::rollover::roll_if_due;
use crate::state::compaction_queue::Request;
use crate::{Kind, Log};

/// Queues a core's compaction passes, and runs them one after the other.
pub(crate) struct Compactor<'a> {
    log: &'a Log,
}

impl<'a> Compactor<'a> {
    pub(crate) fn new(log: &'a Log) -> Self {
        Self { log }
    }

    /// Queues a pass over a group if one is due. See [`Log::compact`].
    pub(crate) fn request_pass(
        &self,
        group: GroupId,
        now: TimestampMs,
        stable_end: Offset,
    ) -> Option<LogStart> {
        roll_if_due(self.log, group, now);
        match self.compaction_due(group, now, stable_end)? {
            Due::Nothing => None,
            Due::Start(start) => Some(start),
            Due::Ends => {
                GroupReader::new(self.log, group).learn_ends();
                None
            }
            Due::Pass(plan) => {
                let job = self
                    .log
                    .scheduler
                    .job(WorkKind::Compaction, None, Urgency::Background);
                job.raise_backlog_to(plan.disk_bytes_max());
                self.enqueue_compaction(Request {
                    group,
                    now,
                    upto: stable_end,
                    job,
                });
                None
            }
        }
    }

    /// Returns the next step of a group's compaction. Returns `None` if the group is unknown, or if
    /// compaction must wait for another replica that copies the group's segments.
    fn compaction_due/*>next_step*/(&self, group: GroupId, now: TimestampMs, stable_end: Offset) -> Option<Due> {
        let monotonic_now = self.log.rt.now();
        self.log.with(|core| {
            let state = core.groups.get_mut(&group)?;
            let step = CompactionPlanner::new(state).compaction_due(group, now, stable_end);
            // When disk space is short, compaction doesn't wait for a replica that copies segments.
            if matches!(step, Due::Nothing | Due::Ends) || core.disk.is_short() {
                return Some(step);
            }
            let log_bytes = state.segments.bytes();
            let must_wait = state.loan.holds_back_pass(monotonic_now, log_bytes);
            (!must_wait).then_some(step)
        })
    }

    /// Queues a pass, and starts the task that runs the queue unless it is running.
    fn enqueue_compaction/*>enqueue_pass*/(&self, request: Request) {
        if self.log.with(|core| core.compaction.push(request)) {
            let log = self.log.clone();
            self.log.start_work(WorkKind::Compaction, async move {
                Compactor::new(&log).compact_waiting().await
            });
        }
    }

    /// Runs the queued passes until the queue is empty or the log stops.
    async fn compact_waiting/*>run_queued_passes*/(&self) {
        loop {
            let next = self
                .log
                .with(|core| core.compaction.next().filter(|_| !core.disk.is_stopping()));
            let Some(request) = next else {
                return;
            };
            self.compact_now(request).await;
        }
    }

    /// Runs one requested pass if it is still due, and counts its outcome.
    async fn compact_now/*>run_pass*/(&self, request: Request) {
        let Request {
            group,
            now,
            upto: stable_end,
            job,
        } = request;
        // Plan again, because the segments may have changed while the request was queued.
        let Some(Due::Pass(mut plan)) = self.compaction_due(group, now, stable_end) else {
            return;
        };
        plan.stamp = self.log.stamp_at(now);
        match CompactionPass::new(self.log, &plan, job).run().await {
            Ok(()) => self.log.with(|core| {
                core.stats.compaction.passes += 1;
                if let Some(state) = core.groups.get_mut(&group) {
                    state.loan.note_pass();
                }
            }),
            Err(error) => {
                self.log.with(|core| core.stats.compaction.given_up += 1);
                match error.kind {
                    // The group was trimmed or removed, or the log is stopping.
                    Kind::OutOfRange | Kind::NoSuchGroup | Kind::Closed | Kind::Fenced => {}
                    _ => tracing::warn!(
                        partition = self.log.name(group),
                        "compaction has failed: {error}"
                    ),
                }
            }
        }
    }
}
