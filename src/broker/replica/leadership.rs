//! Handles elections, the loss of leadership and failures, and completes the requests that they
//! affect.

use corelog_base::{LogStartEntry, Offset};
use corelog_consensus::RaftRole;

use super::cx::{ReplicaContext, ReplicaEvent};
use super::replica::{Replica, ReplicaHealth};
use crate::Error;
use crate::api::Leadership;

impl Replica {
    /// Applies the Raft role and the leader that consensus has reported. `log_end` is the offset
    /// after the last entry.
    pub(crate) fn handle_role_change(
        &mut self,
        leadership: Leadership,
        role: RaftRole,
        log_end: Offset,
        cx: &mut ReplicaContext<'_>,
    ) {
        self.leadership = leadership;
        if leadership.leader.is_some() {
            self.last_known_leadership = leadership;
        }

        let previous_epoch = self.partition.leading_epoch();
        if role == RaftRole::Leader {
            cx.counters.elections += 1;
            if previous_epoch != Some(leadership.epoch) {
                self.partition.become_leader(leadership.epoch, log_end);
            }
        } else {
            self.partition.become_follower();
            self.tiering.end_previous_leadership();
            // Another leader either detects the lost tail itself, or has lost nothing.
            if leadership.leader.is_some() {
                self.maintenance.has_unrecorded_tail_loss = false;
            }
        }

        // A leader that lost its quorum steps down within its term. Another leader may then reuse
        // the offsets that it assigned, so no request may keep waiting for their commit.
        if previous_epoch.is_some() && self.partition.leading_epoch() != previous_epoch {
            if self.awaits_new_leader() && self.is_drained() {
                // In a leader transfer, held requests wait until they can be redirected to the new
                // leader.
                self.detach_coordinator(cx)
            } else {
                self.fail_pending_requests(&leadership.not_leader_error(cx.node), cx)
            }
        }

        if role != RaftRole::Leader && leadership.leader.is_some() {
            self.end_transfer(cx);
            cx.emit(ReplicaEvent::Started);
        }
    }

    /// Starts serving as leader once the first entry of its term has committed, which makes the
    /// high watermark current.
    pub(crate) fn handle_leader_ready(&mut self, cx: &mut ReplicaContext<'_>) {
        self.partition.mark_ready();
        self.mirroring.end_previous_leadership();
        self.tiering.end_previous_leadership();

        if std::mem::take(&mut self.maintenance.has_unrecorded_tail_loss) {
            self.propose_log_start(LogStartEntry::TailLost, cx);
        }
        self.try_offset_jump(cx);

        // Abort markers that a crash lost come first. The held batches may include the producer's
        // next transaction, which would otherwise join the aborted one.
        let held = self.batches.take_held();
        self.rewrite_lost_aborts(cx);
        self.start_resolving_doubts(cx);
        self.advance_mirror_role(cx);
        for append in held {
            self.append(append, cx);
        }

        cx.emit(ReplicaEvent::LeaderReady);
        cx.emit(ReplicaEvent::Started);
    }

    /// Ends the leadership, and fails all waiting requests with `NotLeader`. The outcome of
    /// proposed batches is unknown.
    pub(crate) fn step_down(&mut self, cx: &mut ReplicaContext<'_>) {
        self.partition.become_follower();
        self.fail_pending_requests(&self.leadership.not_leader_error(cx.node), cx);
    }

    /// Logs that the replica's log or Raft engine has failed, and fails all waiting and future
    /// appends.
    pub(crate) fn fail(&mut self, reason: String, cx: &mut ReplicaContext<'_>) {
        let partition = self.partition_label(cx);
        tracing::error!(partition, "partition failed: {reason}");
        self.suspend_appends(reason, cx);
    }

    /// Fails all pending appends and DeleteRecords requests with `error`, and detaches the
    /// coordinator.
    pub(crate) fn fail_pending_requests(&mut self, error: &Error, cx: &mut ReplicaContext<'_>) {
        let appenders = self.batches.drain();
        if self.coordinator_instance.take().is_some() {
            // Unload the coordinator first, so that it doesn't handle the failure of each append.
            cx.emit(ReplicaEvent::CoordinatorDetached);
        }

        for appender in appenders {
            cx.fail_append(appender, error.clone());
        }
        for pending in self.pending_trims.drain(..) {
            cx.emit(ReplicaEvent::Trimmed(pending.item, Err(error.clone())));
        }
    }

    /// Marks the replica as failed, and fails all waiting and future appends with `reason`.
    pub(crate) fn suspend_appends(&mut self, reason: String, cx: &mut ReplicaContext<'_>) {
        let error = Error::Storage(reason.clone());
        self.health = ReplicaHealth::Failed(reason);
        self.fail_pending_requests(&error, cx);

        // Startup must not wait for a replica that can no longer come up.
        cx.emit(ReplicaEvent::Started);
    }
}
