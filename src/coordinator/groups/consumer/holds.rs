//! Holds the replies to heartbeats until an assignment changes, so that assignments are pushed.
//!
//! A heartbeat is held only if its member has exactly its assignment and its epoch. The first
//! change of either ends the hold. Holds are not stored: when the host drops a coordinator, it
//! replies to them itself.
//!
//! A hold also ends with the member's next heartbeat. A member that is removed or replaced gets an
//! error.
//!
//! A commit that crosses a push has an older epoch. Like any such commit, it counts if the member
//! has had all its partitions since that epoch (KIP-1251). Otherwise it gets STALE_MEMBER_EPOCH.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::Monotonic;

use super::group::ConsumerGroup;
use crate::groups::cx::GroupContext;
use crate::groups::reconciled_group::ReconciledGroup;
use crate::groups::{GroupReply, MemberHeartbeatResult};
use crate::{CoordinatorToken, Error};

/// The most held heartbeats that one step ends with a new assignment or epoch.
const PUSHES_PER_STEP_MAX: usize = 100;
/// The time after which a group continues work that a step has left.
const CONTINUATION_DELAY: Duration = Duration::from_micros(100);

/// The heartbeats of a group whose replies are held, at most one per member.
#[derive(Default)]
pub(super) struct HeldHeartbeats {
    /// The token and the deadline of each held heartbeat, by member id.
    by_member: BTreeMap<String, (CoordinatorToken, Monotonic)>,
    /// The ids of the waiting members, ordered by deadline.
    by_deadline: BTreeSet<(Monotonic, String)>,
    /// Whether the target has changed or a partition was released, since all waiting members were
    /// last reconciled.
    needs_reconcile: bool,
}

impl HeldHeartbeats {
    /// Holds a member's heartbeat for at most `limit`. The member must have no other held
    /// heartbeat.
    ///
    /// The hold also lasts at most one heartbeat interval, and half of the difference between the
    /// session timeout and that interval. The listener's `limit` is at most half of
    /// `connections.max.idle.ms`, and at most 30 s.
    pub(super) fn add(
        &mut self,
        id: String,
        token: CoordinatorToken,
        limit: Duration,
        cx: &GroupContext<'_>,
    ) {
        let settings = cx.settings();
        // A member counts its session from the last heartbeat that got a reply. So the next reply
        // must arrive within that session.
        let interval = settings.consumer_heartbeat_interval;
        let spare = settings.consumer_session_timeout.saturating_sub(interval);
        let deadline = cx.now() + limit.min(interval).min(spare / 2);

        self.by_deadline.insert((deadline, id.clone()));
        let previous = self.by_member.insert(id, (token, deadline));
        assert!(previous.is_none(), "a heartbeat ends the hold before it");
    }

    /// Requests that the waiting members be reconciled at the end of this step.
    pub(super) fn request_reconcile(&mut self) {
        self.needs_reconcile = true;
    }

    /// Replies with an error to the member's held heartbeat, if it has one.
    pub(super) fn fail(&mut self, id: &str, error: Error, cx: &mut GroupContext<'_>) {
        if let Some(token) = self.take(id) {
            cx.reply(token, Err(error));
        }
    }

    /// Removes the member's held heartbeat, and returns its token.
    fn take(&mut self, id: &str) -> Option<CoordinatorToken> {
        let (id, (token, deadline)) = self.by_member.remove_entry(id)?;
        self.by_deadline.remove(&(deadline, id));
        Some(token)
    }
}

impl ConsumerGroup {
    pub(in super::super) fn has_held_heartbeats(&self) -> bool {
        !self.held_heartbeats.by_member.is_empty()
    }

    /// Ends a step: replies to the held heartbeats that it affects, and sets the timer. If the step
    /// changed nothing, this stores nothing and visits no member.
    pub(in super::super) fn finish_step(&mut self, cx: &mut GroupContext<'_>) {
        // Waiting members send no heartbeat that would trigger a new target, so compute it now.
        if self.has_held_heartbeats() {
            if self.refresh_topics(cx) {
                self.bump_epoch(cx);
            }
            self.update_target(cx);
        }

        if std::mem::take(&mut self.held_heartbeats.needs_reconcile) {
            self.push_assignments(cx);
        }

        // Up to this point, only the deadlines of members have set the timer.
        if let Some(earliest_expiry) = self.earliest_expiry {
            cx.wake_at(earliest_expiry);
        }
        self.earliest_expiry = cx.next_tick;

        if let Some((hold_deadline, _)) = self.held_heartbeats.by_deadline.first() {
            cx.wake_at(*hold_deadline);
        }
        if self.held_heartbeats.needs_reconcile || !self.pending_patterns.is_empty() {
            cx.wake_in(CONTINUATION_DELAY);
        }
    }

    /// Reconciles the waiting members. After [`PUSHES_PER_STEP_MAX`] replies, leaves the others to
    /// the next step.
    fn push_assignments(&mut self, cx: &mut GroupContext<'_>) {
        let waiting: Vec<String> = self.held_heartbeats.by_member.keys().cloned().collect();
        for id in &waiting {
            if waiting.len() - self.held_heartbeats.by_member.len() == PUSHES_PER_STEP_MAX {
                return self.held_heartbeats.request_reconcile();
            }
            self.push_assignment(id, cx);
        }
    }

    /// Reconciles a waiting member, and replies if its assignment or epoch changes. The member has
    /// sent nothing new, so it releases no partition and its session is not extended.
    fn push_assignment(&mut self, id: &str, cx: &mut GroupContext<'_>) {
        let previous_epoch = self.member_epoch(id);
        let assignment_changed = self.reconcile(id, None, cx);
        let epoch = self.member_epoch(id);

        if assignment_changed || epoch != previous_epoch {
            self.end_hold(id, cx);
        }
    }

    fn member_epoch(&self, id: &str) -> Option<i32> {
        Some(self.common.members.get(id)?.current.epoch)
    }

    /// Replies to the member's held heartbeat, if it has one, with its current assignment.
    pub(super) fn end_hold(&mut self, id: &str, cx: &mut GroupContext<'_>) {
        let Some(token) = self.held_heartbeats.take(id) else {
            return;
        };
        let Some(member) = self.common.members.get(id) else {
            return cx.reply(token, Err(Error::UnknownMember));
        };

        let reply = MemberHeartbeatResult {
            member: id.to_owned(),
            epoch: member.current.epoch,
            assignment: Some(member.current.assigned.to_topic_list()),
        };
        cx.reply(token, Ok(GroupReply::Heartbeat(reply)));
    }

    /// Replies to the held heartbeats whose deadline has passed.
    pub(super) fn end_due_holds(&mut self, cx: &mut GroupContext<'_>) {
        while let Some((deadline, id)) = self.held_heartbeats.by_deadline.first().cloned()
            && deadline <= cx.now()
        {
            self.end_hold(&id, cx);
        }
    }
}
