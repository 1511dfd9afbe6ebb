//! Handles elections, the loss of leadership and failures, and completes the requests that they
//! affect.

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
    /// Applies the Raft role and the leader that consensus has reported. `log_end` is the offset
    /// after the last entry.
    pub(crate) fn take_role/*>handle_role_change*/(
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
        let previous_epoch = self.partition.leading();
        if role == Role::Leader {
            cx.counters.elections += 1;
            if previous_epoch != Some(leadership.epoch) {
                self.partition.lead(leadership.epoch, log_end);
            }
        } else {
            self.partition.follow();
            // Another leader either detects the lost tail itself, or has lost nothing.
            self.upkeep.end_lost &= leadership.leader.is_none();
        }
        // A leader that lost its quorum steps down within its term. Another leader may then reuse
        // the offsets that it assigned, so no request may keep waiting for their commit.
        if previous_epoch.is_some() && self.partition.leading() != previous_epoch {
            if awaits_leader(self) && is_quiet(self) {
                // In a leader transfer, held requests wait until they can be redirected to the new
                // leader.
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

    /// Starts serving as leader once the first entry of its term has committed, which makes the
    /// high watermark current.
    pub(crate) fn opened/*>handle_leader_ready*/(&mut self, cx: &mut Cx<'_>) {
        self.partition.opened();
        self.feed = None;
        if std::mem::take(&mut self.upkeep.end_lost) {
            say_end_lost(self, cx);
        }
        // Abort markers that a crash lost come first. The held batches may include the producer's
        // next transaction, which would otherwise join the aborted one.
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

    /// Ends the leadership, and fails all waiting requests with `NotLeader`. The outcome of
    /// proposed batches is unknown.
    pub(crate) fn step_down(&mut self, cx: &mut Cx<'_>) {
        self.partition.follow();
        self.turn_away(&self.leadership.not_leader(cx.node), cx);
    }

    /// Logs that the replica's log or Raft engine has failed, and fails all waiting and future
    /// appends.
    pub(crate) fn fail(&mut self, reason: String, cx: &mut Cx<'_>) {
        let partition = super::uncommitted::label(self, cx);
        tracing::error!(partition, "partition failed: {reason}");
        suspend(self, reason, cx);
    }

    /// Fails all pending appends and DeleteRecords requests with `error`, detaches the coordinator,
    /// and wakes all waiting fetches.
    pub(crate) fn turn_away/*>fail_pending_requests*/(&mut self, error: &Error, cx: &mut Cx<'_>) {
        let appenders = self.batches.drain();
        if self.coordinator.take().is_some() {
            // Unload the coordinator first, so that it doesn't handle the failure of each append.
            cx.tell(News::Unhosted);
        }
        for appender in appenders {
            cx.refuse(appender, error.clone());
        }
        for pending in self.trims.drain(..) {
            cx.tell(News::Trimmed(pending.trim, Err(error.clone())));
        }
        tell_all_readers(self, cx);
    }
}

/// Marks the replica as failed, and fails all waiting and future appends with `reason`.
pub(crate) fn suspend/*>suspend_appends*/(replica: &mut Replica, reason: String, cx: &mut Cx<'_>) {
    let error = Error::Storage(reason.clone());
    replica.health = Health::Failed(reason);
    replica.turn_away(&error, cx);
    // Startup must not wait for a replica that can no longer come up.
    cx.tell(News::Started);
}

/// Makes every fetch that waits for this partition read again, such as after a leader change, a
/// deletion or a failure.
pub(super) fn tell_all_readers/*>wake_all_fetches*/(replica: &Replica, cx: &mut Cx<'_>) {
    tell_readers(replica, Isolation::Uncommitted, u64::MAX, cx);
    tell_readers(replica, Isolation::Committed, u64::MAX, cx);
}
