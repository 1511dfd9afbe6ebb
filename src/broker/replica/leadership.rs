//! Leading: what a new role, a loss and a failure mean to the requests that wait here.

use corelog_base::Offset;
use corelog_consensus::Role;

use super::commit::{say_end_lost, tell_readers};
use super::cx::{Cx, News};
use super::replica::{Health, Replica};
use super::role::follow_target;
use super::transfer::{awaits_leader, end_transfer, is_quiet, let_go};
use super::upkeep::end_again;
use crate::Error;
use crate::api::{Isolation, Leadership};

impl Replica {
    /// Consensus says who leads. `log_end` is the offset after the last entry.
    pub(crate) fn take_role(
        &mut self,
        leadership: Leadership,
        role: Role,
        log_end: Offset,
        cx: &mut Cx<'_>,
    ) {
        self.leadership = leadership;
        if leadership.leader.is_some() {
            self.followed = leadership;
        }
        let led = self.partition.leading();
        if role == Role::Leader {
            cx.counters.elections += 1;
            if led != Some(leadership.epoch) {
                self.partition.lead(leadership.epoch, log_end);
            }
        } else {
            self.partition.follow();
            // Another leader knows it by itself, or has lost nothing.
            self.upkeep.end_lost &= leadership.leader.is_none();
        }
        // A leader that lost its quorum steps down within its term; another leader may then fill
        // the offsets that it gave out, so nobody may wait on for a commit up to them.
        if led.is_some() && self.partition.leading() != led {
            if awaits_leader(self) && is_quiet(self) {
                let_go(self, cx)
            } else {
                self.turn_away(&leadership.not_leader(cx.node), cx)
            }
        }
        if role != Role::Leader && leadership.leader.is_some() {
            end_transfer(self, cx);
            cx.tell(News::Started);
        }
    }

    /// This leader's opening entry has committed: it knows what is committed.
    pub(crate) fn opened(&mut self, cx: &mut Cx<'_>) {
        self.partition.opened();
        self.feed = None;
        if std::mem::take(&mut self.upkeep.end_lost) {
            say_end_lost(self, cx);
        }
        // A marker that a crash took comes first: else the producer's next transaction, whose batches
        // may be among those that were held, would join the one that was aborted.
        let held = self.batches.take_held();
        end_again(self, cx);
        follow_target(self, cx);
        for append in held {
            self.append(append, cx);
        }
        tell_all_readers(self, cx);
        cx.tell(News::Opened);
        cx.tell(News::Started);
    }

    /// This replica leads no more. Whatever was proposed is in doubt, so every waiting request is told
    /// to ask the leader.
    pub(crate) fn step_down(&mut self, cx: &mut Cx<'_>) {
        self.partition.follow();
        self.turn_away(&self.leadership.not_leader(cx.node), cx);
    }

    /// Its log or its engine failed: it takes no appends, and every waiting request is told.
    pub(crate) fn fail(&mut self, why: String, cx: &mut Cx<'_>) {
        let partition = super::uncommitted::label(self, cx);
        tracing::error!(partition, "partition failed: {why}");
        suspend(self, why, cx);
    }

    /// Nobody waits here any longer: producers get this error, and readers read again.
    pub(crate) fn turn_away(&mut self, error: &Error, cx: &mut Cx<'_>) {
        let appenders = self.batches.drain();
        if self.coordinator.take().is_some() {
            // Before its appends fail one by one: it is gone whole.
            cx.tell(News::Unhosted);
        }
        for appender in appenders {
            cx.refuse(appender, error.clone());
        }
        for wait in self.trims.drain(..) {
            cx.tell(News::Trimmed(wait.trim, Err(error.clone())));
        }
        tell_all_readers(self, cx);
    }
}

/// A replica takes no appends from now on, and every waiting request is told why.
pub(crate) fn suspend(replica: &mut Replica, why: String, cx: &mut Cx<'_>) {
    let error = Error::Storage(why.clone());
    replica.health = Health::Failed(why);
    replica.turn_away(&error, cx);
    // A start does not wait for what cannot come up any more.
    cx.tell(News::Started);
}

/// Leadership, deletion or an error: every fetch that waits for this partition reads again.
pub(super) fn tell_all_readers(replica: &Replica, cx: &mut Cx<'_>) {
    tell_readers(replica, Isolation::Uncommitted, u64::MAX, cx);
    tell_readers(replica, Isolation::Committed, u64::MAX, cx);
}
