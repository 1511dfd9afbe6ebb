//! The life cycle of a consumer group's members: joining, reconciliation, leaving and expiry.

use corelog_base::Monotonic;

use super::group::ConsumerGroup;
use super::member::{
    ConsumerMember, ConsumerMemberMetadata, CurrentPartitions, ReconciliationPhase,
};
use super::{Assignment, reconcile, records};
use crate::Error;
use crate::groups::cx::GroupContext;
use crate::groups::reconciliation::ReconciliationInput;

/// The way in which the sender of a request has become a member of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum JoinKind {
    /// The sender was a member already.
    Existing,
    /// The sender is an additional member, so the group needs a new target.
    New,
    /// The sender replaces a static member and inherits its assignment. Nothing changes for the
    /// others.
    StaticReplacement,
}

impl ConsumerGroup {
    /// Moves a member one step towards its target assignment. `owned` has the partitions that it
    /// reports. Returns whether its assigned partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        id: &str,
        owned: Option<&Assignment>,
        cx: &mut GroupContext<'_>,
    ) -> bool {
        let Some(member) = self.members.get(id) else {
            return false;
        };
        if member.current.is_reconciled(self.target_epoch) {
            return false;
        }

        let empty = Assignment::default();
        let previous = &member.current;
        let next = previous.reconcile(&ReconciliationInput {
            epoch: self.target_epoch,
            assigned: self.target.get(id).unwrap_or(&empty),
            owned,
            filter_available: &|wanted| {
                reconcile::available_partitions(wanted, previous, &self.owners)
            },
        });
        if next == *previous {
            return false;
        }

        debug_assert!(
            next.assigned
                .iter()
                .all(|partition| previous.owns(partition) || !self.owners.contains_key(&partition)),
            "a member gets no partition that another member still owns"
        );

        let changed = next.assigned != previous.assigned;
        self.update_assignment(id, next, cx);
        changed
    }

    /// Stores and applies a member's new assignment, and starts or stops its revocation timeout.
    pub(super) fn update_assignment(
        &mut self,
        id: &str,
        next: CurrentPartitions,
        cx: &mut GroupContext<'_>,
    ) {
        cx.store(records::current_assignment(&self.id, id, &next));

        // A waiting member may get a partition that this one releases.
        if let Some(member) = self.members.get(id)
            && member
                .owned_partitions()
                .any(|partition| !next.owns(partition))
        {
            self.held_heartbeats.request_reconcile();
        }
        self.set_assignment(id, next);

        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.revoke_by = match member.current.phase {
            ReconciliationPhase::Unrevoked => Some(cx.wake_in(member.rebalance_timeout())),
            ReconciliationPhase::Stable | ReconciliationPhase::Unreleased => None,
        };
    }

    /// Sets a member's assignment and the owners of its partitions, without storing a record.
    pub(super) fn set_assignment(&mut self, id: &str, next: CurrentPartitions) {
        self.release_partitions(id);
        let Some(member) = self.members.get_mut(id) else {
            return;
        };

        member.current = next;
        for partition in member.owned_partitions() {
            self.owners.insert(partition, id.to_owned());
        }
    }

    /// Removes a member as the owner of its partitions.
    pub(super) fn release_partitions(&mut self, id: &str) {
        let Some(member) = self.members.get(id) else {
            return;
        };

        for partition in member.owned_partitions() {
            if self.owners.get(&partition).is_some_and(|owner| owner == id) {
                self.owners.remove(&partition);
            }
        }
    }

    /// Adds a member, unless it exists. A static member takes over the assignment and the target of
    /// the previous member with its instance id.
    pub(super) fn add_member(
        &mut self,
        id: &str,
        instance: Option<&str>,
        cx: &mut GroupContext<'_>,
    ) -> JoinKind {
        let holder = instance.and_then(|instance| self.static_members.get(instance));
        let previous = holder.filter(|holder| *holder != id).cloned();
        let is_member = self.members.contains_key(id);
        let Some(previous) = previous else {
            self.members.entry(id.to_owned()).or_default();
            return if is_member {
                JoinKind::Existing
            } else {
                JoinKind::New
            };
        };

        if is_member {
            // The member id was in use without this instance id. That membership ends first.
            self.remove_member(id, cx);
        }

        let member = self.members.get(&previous).cloned().unwrap_or_default();
        let target = self.target.get(&previous).cloned().unwrap_or_default();
        self.held_heartbeats
            .fail(&previous, Error::FencedInstance, cx);
        self.remove_member(&previous, cx);

        cx.store(records::target_assignment(&self.id, id, &target));
        self.target.insert(id.to_owned(), target);
        let inherited = member.current.after_static_leave(0);
        self.members.insert(id.to_owned(), member);
        self.update_assignment(id, inherited, cx);

        if is_member {
            JoinKind::New
        } else {
            JoinKind::StaticReplacement
        }
    }

    /// Applies and stores a member's metadata, if that is new. Returns whether its subscription or
    /// preferred assignor has changed.
    pub(super) fn update_metadata(
        &mut self,
        id: &str,
        metadata: ConsumerMemberMetadata,
        join_kind: JoinKind,
        cx: &mut GroupContext<'_>,
    ) -> bool {
        let previous = self
            .members
            .get(id)
            .map(|member| member.metadata.clone())
            .unwrap_or_default();
        if join_kind == JoinKind::Existing && metadata == previous {
            return false;
        }

        cx.store(records::member_metadata(&self.id, id, &metadata));
        let changed = metadata.topics != previous.topics
            || metadata.pattern != previous.pattern
            || metadata.assignor != previous.assignor;
        self.topics_changed |= changed;
        self.set_metadata(id, metadata);
        changed
    }

    /// Sets a member's metadata and registers its instance id, without storing a record. Creates
    /// the member if needed.
    pub(super) fn set_metadata(&mut self, id: &str, metadata: ConsumerMemberMetadata) {
        self.unregister_instance(id);
        if let Some(instance) = &metadata.instance {
            self.static_members.insert(instance.clone(), id.to_owned());
        }

        let member = self.members.entry(id.to_owned()).or_default();
        member.metadata = metadata;
        // A classic member's timeout starts only when it has to rejoin or to sync.
        member.rejoin_by = None;
    }

    /// Frees a member's instance id, unless another member has taken it over.
    fn unregister_instance(&mut self, id: &str) {
        let member = self.members.get(id);
        if let Some(instance) = member.and_then(|member| member.metadata.instance.as_ref())
            && self
                .static_members
                .get(instance)
                .is_some_and(|holder| holder == id)
        {
            self.static_members.remove(instance);
        }
    }

    /// Removes a member from memory and releases its partitions, without storing a record. Returns
    /// whether it existed.
    pub(super) fn drop_member(&mut self, id: &str) -> bool {
        self.release_partitions(id);
        self.unregister_instance(id);
        self.members.remove(id).is_some()
    }

    /// Removes a member, and emits its tombstones. After the last removal, the caller must call
    /// [`ConsumerGroup::on_members_removed`].
    pub(super) fn remove_member(&mut self, id: &str, cx: &mut GroupContext<'_>) {
        if !self.drop_member(id) {
            return;
        }

        self.held_heartbeats.fail(id, Error::UnknownMember, cx);
        self.target.remove(id);
        // The member's pattern may now be unused.
        self.topics_changed = true;

        cx.store(records::current_assignment_tombstone(&self.id, id));
        cx.store(records::target_assignment_tombstone(&self.id, id));
        cx.store(records::member_metadata_tombstone(&self.id, id));
    }

    /// Bumps the epoch after members were removed, so that their partitions are reassigned.
    ///
    /// Does nothing if only classic members remain. The group then becomes a classic one, whose
    /// members reassign the partitions themselves.
    pub(super) fn on_members_removed(&mut self, cx: &mut GroupContext<'_>) {
        if !self.has_only_classic_members() {
            self.refresh_topics(cx);
            self.bump_epoch(cx);
        }
    }

    /// Removes expired members, and ends the held heartbeats that are due.
    pub(in super::super) fn tick(&mut self, cx: &mut GroupContext<'_>) {
        if self.earliest_expiry.is_some_and(|due| due <= cx.now()) {
            self.earliest_expiry = None;
            self.remove_expired_members(cx);
        }

        self.end_due_holds(cx);
    }

    /// Removes the members whose session or rebalance timeout has expired, and sets the next timer.
    fn remove_expired_members(&mut self, cx: &mut GroupContext<'_>) {
        let now = cx.now();
        let expired: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.expires_at() <= now)
            .map(|(id, _)| id.clone())
            .collect();

        for id in &expired {
            self.remove_member(id, cx);
        }
        if !expired.is_empty() {
            self.on_members_removed(cx);
        }

        if let Some(next) = self.members.values().map(ConsumerMember::expires_at).min() {
            cx.wake_at(next);
        }
    }

    /// Restarts the session and rebalance timeouts of all members, after loading or after a stall.
    ///
    /// Also drops assignments that have no member metadata. Their records stay in the log, and are
    /// superseded if that member ever joins.
    pub(in super::super) fn restart_timers(&mut self, cx: &mut GroupContext<'_>) {
        self.earliest_expiry = None;
        self.end_due_holds(cx);

        self.assignments_without_member.clear();
        self.target.retain(|id, _| self.members.contains_key(id));

        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            self.renew_session(&id, cx);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };

            let timeout = member.rebalance_timeout();
            if member.current.phase == ReconciliationPhase::Unrevoked {
                member.revoke_by = Some(cx.wake_in(timeout));
            }
            if member.rejoin_by.is_some() {
                member.rejoin_by = Some(cx.wake_in(timeout));
            }
        }
    }

    /// Restarts a member's session timeout.
    pub(super) fn renew_session(&mut self, id: &str, cx: &mut GroupContext<'_>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };

        let session = match &member.metadata.classic {
            Some(classic) => std::time::Duration::from_millis(
                u64::try_from(classic.session_timeout_ms).unwrap_or(0),
            ),
            None => cx.settings().consumer_session_timeout,
        };
        member.session_deadline = cx.wake_in(session);
        debug_assert!(member.session_deadline > Monotonic(0));
    }
}
