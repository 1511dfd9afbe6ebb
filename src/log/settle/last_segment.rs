//! Deletes a partition's last segment on a disk without a free byte.
//!
//! That segment goes only when it is sealed and has a successor, and both take a little space. So the journal lends some
//! of its headroom to the file system. Meanwhile no core takes up other work that waits for space.

use std::time::Duration;

use corelog_base::GroupId;

use super::job::SettleJob;
use super::reflush::reflush;
use crate::Log;
use crate::state::core::Core;
use crate::state::holds::Hold;

/// Writes that are under way have failed by then. Otherwise they take the loan, and the trim asks for another one.
const WRITES_END_WITHIN: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(1);

impl Core {
    /// Whether all of a group's newest segment lies below its start, and frees more than a loan costs.
    fn is_worth_a_loan(&self, group: GroupId) -> bool {
        let (Ok(state), Some(bytes)) = (self.group(group), self.journal.loan_bytes()) else {
            return false;
        };
        let mut placed = state.tail.iter().filter(|t| t.place.is_some());
        let end = placed.next_back().map(|t| t.entry.next_offset);
        let newest = state.segments.newest();
        end <= Some(state.flushed_start.offset)
            && newest.is_some_and(|map| map.whole > bytes && state.is_below_start(map.settled))
    }
}

impl Log {
    /// As [`Log::replace_newest`], after that has found no space.
    pub(super) async fn replace_newest_on_loan(&self, hold: &Hold) -> bool {
        let may_borrow = self.with(|c| {
            c.disk.is_exhausted() && c.is_worth_a_loan(hold.group()) && c.claim_all_space()
        });
        if !may_borrow {
            return false;
        }
        let is_replaced = self.borrow().await
            && self.settle_placed(hold).await
            && self.replace_newest(hold).await;
        self.with(|c| c.release_all_space());
        is_replaced
    }

    /// False if the log stops meanwhile.
    async fn borrow(&self) -> bool {
        self.rt.sleep(WRITES_END_WITHIN).await;
        self.with(|c| c.journal.ask_to_lend());
        self.wake.grow.notify();
        while self.with(|c| c.journal.is_lending() && !c.disk.is_stopping()) {
            self.rt.sleep(LOOK_EVERY).await;
        }
        self.with(|c| !c.disk.is_stopping())
    }

    /// A segment can't be sealed before its map has the large batches that lie in it.
    async fn settle_placed(&self, hold: &Hold) -> bool {
        if let Err(error) = reflush(self, hold).await {
            self.failed("trim", &error);
            return false;
        }
        let plan = |c: &mut Core| c.plan(hold.group(), self.rt.wall());
        while let Some(cycle) = self.with(plan).filter(|cycle| cycle.placed.is_some()) {
            if !SettleJob::awaited(self).run_cycle(hold, cycle).await {
                return false;
            }
        }
        true
    }
}
