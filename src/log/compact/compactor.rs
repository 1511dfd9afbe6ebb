//! Decides whether a group is due for compaction, and runs the passes that wait.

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
        upto: Offset,
    ) -> Option<LogStart> {
        roll_if_due(self.log, group, now);
        match self.compaction_due(group, now, upto)? {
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
                    upto,
                    job,
                });
                None
            }
        }
    }

    fn compaction_due(&self, group: GroupId, now: TimestampMs, upto: Offset) -> Option<Due> {
        let clock = self.log.rt.now();
        self.log.with(|c| {
            let state = c.groups.get_mut(&group)?;
            let due = CompactionPlanner::new(state).compaction_due(group, now, upto);
            if matches!(due, Due::Nothing | Due::Ends) || c.disk.is_short() {
                return Some(due);
            }
            let bytes = state.segments.bytes();
            let waits = state.loan.holds_back_pass(clock, bytes);
            (!waits).then_some(due)
        })
    }

    fn enqueue_compaction(&self, request: Request) {
        if self.log.with(|c| c.compaction.push(request)) {
            let log = self.log.clone();
            self.log.start_work(WorkKind::Compaction, async move {
                Compactor::new(&log).compact_waiting().await
            });
        }
    }

    async fn compact_waiting(&self) {
        loop {
            let next = self
                .log
                .with(|c| c.compaction.next().filter(|_| !c.disk.is_stopping()));
            let Some(request) = next else {
                return;
            };
            self.compact_now(request).await;
        }
    }

    async fn compact_now(&self, request: Request) {
        let Request {
            group,
            now,
            upto,
            job,
        } = request;
        let Some(Due::Pass(mut plan)) = self.compaction_due(group, now, upto) else {
            return;
        };
        plan.stamp = self.log.stamp_at(now);
        match CompactionPass::new(self.log, &plan, job).run().await {
            Ok(()) => self.log.with(|c| {
                c.stats.compaction.passes += 1;
                if let Some(state) = c.groups.get_mut(&group) {
                    state.loan.note_pass();
                }
            }),
            Err(error) => {
                self.log.with(|c| c.stats.compaction.given_up += 1);
                match error.kind {
                    // The group was trimmed or removed, or the log ends.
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
