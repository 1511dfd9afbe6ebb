//! Deletes the segments below a group's flushed log start, also on a full disk.

use std::time::Duration;

use super::cycle::Cycle;
use super::deletion::SegmentDeletion;
use super::job::SettleJob;
use super::reflush::reflush;
use crate::Log;
use crate::disk::files::remove_unused_file;
use crate::read::group_reader::GroupReader;
use crate::state::core::Core;
use crate::state::holds::Hold;

/// Writes that are under way have failed by then. Otherwise they take the loan, and the trim asks for another one.
const WRITES_END_WITHIN: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// The deletion of the segments below one group's log start, by the task that holds the group.
pub(super) struct SegmentTrim<'a> {
    log: &'a Log,
    hold: &'a Hold,
}

impl<'a> SegmentTrim<'a> {
    pub(super) fn new(log: &'a Log, hold: &'a Hold) -> Self {
        Self { log, hold }
    }

    /// Unlinks segments below the flushed start. What fails is tried again when the broker asks for
    /// retention.
    pub(super) async fn run(&self) {
        let group = self.hold.group();
        let due = self.log.with(|c| {
            let state = c.groups.get_mut(&group);
            state.is_some_and(|g| g.segments.begin_trim())
        });
        if !due {
            return;
        }
        // First what takes no room: on a full disk the next step needs some.
        self.unlink_below().await;
        if self.replace_newest().await || self.replace_newest_on_loan().await {
            self.unlink_below().await;
            return;
        }
        self.log.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.segments.ask_to_trim();
            }
        });
    }

    async fn unlink_below(&self) {
        let group = self.hold.group();
        if let Err(error) = GroupReader::new(self.log, group).load_ends().await {
            tracing::warn!(
                partition = self.log.name(group),
                "look at old segments: {error}"
            );
        }
        let Some((folder, below)) = self.log.with(|c| {
            let state = c.groups.get(&group)?;
            let folder = state.segments.folder();
            Some((folder, state.below_start()))
        }) else {
            return;
        };
        let deletion = SegmentDeletion::begin(self.log, group, &below);
        for segment in below {
            self.log.with(|c| {
                c.cache.forget(segment.id(group));
                if let Some(state) = c.groups.get_mut(&group) {
                    state.segments.trimmed(segment.base_offset);
                }
            });
            let base_offset = segment.base_offset;
            remove_unused_file(&self.log.rt, &folder.map(base_offset)).await;
            let path = folder.segment(base_offset, segment.generation);
            deletion.delete(&path, segment.bytes).await;
        }
    }

    /// If everything in the newest segment lies below the start, seals it and begins an empty one.
    async fn replace_newest(&self) -> bool {
        let group = self.hold.group();
        let seals = self.log.with(|c| {
            let Some(state) = c.groups.get_mut(&group) else {
                return false;
            };
            let is_below = state
                .segments
                .active()
                .is_some_and(|map| state.is_below_start(map.settled));
            state.segments.roll_if(|_| is_below)
        });
        if let Err(error) = reflush(self.log, self.hold).await {
            self.log.failed("trim", &error);
            return false;
        }
        let now = self.log.stamp();
        if seals
            && let Some(cycle) = self.log.with(|c| Cycle::plan(c, group, now))
            && !SettleJob::awaited(self.log)
                .run_cycle(self.hold, cycle)
                .await
        {
            return false;
        }
        match self.log.with(|c| Cycle::plan_successor(c, group, now)) {
            Some(cycle) => {
                SettleJob::awaited(self.log)
                    .run_cycle(self.hold, cycle)
                    .await
            }
            None => true,
        }
    }

    /// Retries [`Self::replace_newest`] on a disk without a free byte.
    ///
    /// The last segment goes only when it is sealed and has a successor, and both take a little
    /// space. So the journal lends some of its headroom to the file system. Meanwhile no core takes
    /// up other work that waits for space.
    async fn replace_newest_on_loan(&self) -> bool {
        let may_borrow = self.log.with(|c| {
            c.disk.is_exhausted() && c.is_worth_a_loan(self.hold.group()) && c.claim_all_space()
        });
        if !may_borrow {
            return false;
        }
        let is_replaced =
            self.borrow().await && self.settle_placed().await && self.replace_newest().await;
        self.log.with(|c| c.release_all_space());
        is_replaced
    }

    /// False if the log stops meanwhile.
    async fn borrow(&self) -> bool {
        self.log.rt.sleep(WRITES_END_WITHIN).await;
        self.log.with(|c| c.journal.ask_to_lend());
        self.log.wake.grow.notify();
        while self
            .log
            .with(|c| c.journal.is_lending() && !c.disk.is_stopping())
        {
            self.log.rt.sleep(LOOK_EVERY).await;
        }
        self.log.with(|c| !c.disk.is_stopping())
    }

    /// A segment can't be sealed before its map has the large batches that lie in it.
    async fn settle_placed(&self) -> bool {
        if let Err(error) = reflush(self.log, self.hold).await {
            self.log.failed("trim", &error);
            return false;
        }
        let plan = |c: &mut Core| Cycle::plan(c, self.hold.group(), self.log.rt.wall());
        while let Some(cycle) = self.log.with(plan).filter(|cycle| cycle.placed.is_some()) {
            if !SettleJob::awaited(self.log)
                .run_cycle(self.hold, cycle)
                .await
            {
                return false;
            }
        }
        true
    }
}
