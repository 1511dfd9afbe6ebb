//! Decides whether a group is due for compaction, and runs the passes that wait.

use corelog_base::{GroupId, LogStart, Offset, TimestampMs};

use super::pass;
use super::plan::Due;
use crate::scheduler::{Urgency, WorkKind};
use crate::state::compaction_queue::Request;
use crate::{Kind, Log};

impl Log {
    /// Compacts a group if it is due for it, in the background. `now` is as for retention; records
    /// at or above `upto` may belong to open transactions. If there is a start, the leader moves
    /// the log's index there first, for consensus could still ask for what lies before it: with
    /// [`Log::set_start`], and asks again later.
    /// None while the pass waits for another replica that copies the log's segments.
    pub fn compact(&self, group: GroupId, now: TimestampMs, upto: Offset) -> Option<LogStart> {
        self.roll_if_due(group, now);
        match self.compaction_due(group, now, upto)? {
            Due::Nothing => None,
            Due::Start(start) => Some(start),
            Due::Ends => {
                self.learn_ends(group);
                None
            }
            Due::Pass(plan) => {
                let job = self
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
        let clock = self.rt.now();
        self.with(|c| {
            let state = c.groups.get_mut(&group)?;
            let due = state.compaction_due(group, now, upto);
            if matches!(due, Due::Nothing | Due::Ends) || c.disk.is_short() {
                return Some(due);
            }
            let bytes = state.segments.bytes();
            let waits = state.repair.loan.holds_back_pass(clock, bytes);
            (!waits).then_some(due)
        })
    }

    /// The end of the segments that are compacted, from the first on: of transactions that were
    /// aborted and ended below, no record is left.
    pub fn compacted_upto(&self, group: GroupId) -> Offset {
        self.with(|c| {
            c.groups
                .get(&group)
                .map_or(Offset(0), |g| g.segments.compacted_upto())
        })
    }

    fn enqueue_compaction(&self, request: Request) {
        if self.with(|c| c.compaction.push(request)) {
            let log = self.clone();
            self.start_work(
                WorkKind::Compaction,
                async move { log.compact_waiting().await },
            );
        }
    }

    async fn compact_waiting(&self) {
        loop {
            let next = self.with(|c| c.compaction.next().filter(|_| !c.disk.is_stopping()));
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
        plan.stamp = self.stamp_at(now);
        match pass::run(self, &plan, job).await {
            Ok(()) => self.with(|c| {
                c.stats.compaction.passes += 1;
                if let Some(state) = c.groups.get_mut(&group) {
                    state.repair.loan.note_pass();
                }
            }),
            Err(error) => {
                self.with(|c| c.stats.compaction.given_up += 1);
                match error.kind {
                    // The group was trimmed or removed, or the log ends.
                    Kind::OutOfRange | Kind::NoSuchGroup | Kind::Closed | Kind::Fenced => {}
                    _ => tracing::warn!(
                        partition = self.name(group),
                        "compaction has failed: {error}"
                    ),
                }
            }
        }
    }
}
