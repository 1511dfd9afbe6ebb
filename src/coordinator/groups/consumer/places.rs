//! The life cycle of a consumer group's members: joining, reconciliation, leaving and expiry.

use corelog_base::Monotonic;

use super::group::Consumer;
use super::member::{Member, Phase, Standing, Wishes};
use super::{Assignment, reconcile, records};
use crate::Error;
use crate::groups::cx::Cx;
use crate::groups::standing::Target;

/// The way in which the sender of a request has become a member of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Entry/*>JoinKind*/ {
    /// The sender was a member already.
    Known/*>Existing*/,
    /// The sender is an additional member, so the group needs a new target.
    New,
    /// The sender replaces a static member and inherits its assignment. Nothing changes for the
    /// others.
    Successor/*>StaticReplacement*/,
}

impl Consumer {
    /// Moves a member one step towards its target assignment. `owned` has the partitions that it
    /// reports. Returns whether its assigned partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        id: &str,
        owned: Option<&Assignment>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let Some(member) = self.members.get(id) else {
            return false;
        };
        if member.standing.is_settled(self.target_epoch) {
            return false;
        }
        let empty = Assignment::default();
        let previous = &member.standing;
        let next = previous.next(&Target {
            epoch: self.target_epoch,
            assigned: self.target.get(id).unwrap_or(&empty),
            owned,
            free: &|wanted| reconcile::free(wanted, previous, &self.owners),
        });
        if next == *previous {
            return false;
        }
        let changed = next.assigned != previous.assigned;
        self.stand(id, next, cx);
        changed
    }

    /// Stores and applies a member's new assignment, and starts or stops its revocation timeout.
    pub(super) fn stand/*>update_assignment*/(&mut self, id: &str, next: Standing, cx: &mut Cx<'_>) {
        cx.store(records::standing(&self.id, id, &next));
        let keeps = |(topic, partition)| {
            next.assigned.contains(topic, partition) || next.revoking.contains(topic, partition)
        };
        let previous = self.members.get(id);
        // A waiting member may get a partition that this one releases.
        if previous.is_some_and(|member| !member.holds().all(keeps)) {
            self.holds.note_news();
        }
        self.place(id, next);
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.revoke_by = match member.standing.phase {
            Phase::Unrevoked => Some(cx.wake_in(member.rebalance())),
            _ => None,
        };
    }

    /// Sets a member's assignment and the owners of its partitions, without storing a record.
    pub(super) fn place/*>set_assignment*/(&mut self, id: &str, next: Standing) {
        self.release(id);
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.standing = next;
        for partition in member.holds() {
            self.owners.insert(partition, id.to_owned());
        }
    }

    /// Removes a member as the owner of its partitions.
    pub(super) fn release/*>release_partitions*/(&mut self, id: &str) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        for partition in member.holds() {
            if self.owners.get(&partition).is_some_and(|owner| owner == id) {
                self.owners.remove(&partition);
            }
        }
    }

    /// Adds a member, unless it exists. A static member takes over the assignment and the target of
    /// the previous member with its instance id.
    pub(super) fn enter/*>add_member*/(&mut self, id: &str, instance: Option<&str>, cx: &mut Cx<'_>) -> Entry {
        let holder = instance.and_then(|instance| self.statics.get(instance));
        let previous = holder.filter(|holder| *holder != id).cloned();
        let is_member = self.members.contains_key(id);
        let Some(previous) = previous else {
            self.members.entry(id.to_owned()).or_default();
            return if is_member { Entry::Known } else { Entry::New };
        };
        if is_member {
            // The member id was in use without this instance id. That membership ends first.
            self.remove(id, cx);
        }
        let member = self.members.get(&previous).cloned().unwrap_or_default();
        let target = self.target.get(&previous).cloned().unwrap_or_default();
        self.holds.refuse(&previous, Error::FencedInstance, cx);
        self.remove(&previous, cx);
        cx.store(records::target(&self.id, id, &target));
        self.target.insert(id.to_owned(), target);
        let inherited = member.standing.left_at(0);
        self.members.insert(id.to_owned(), member);
        self.stand(id, inherited, cx);
        if is_member { Entry::New } else { Entry::Successor }
    }

    /// Applies and stores a member's metadata, if that is new. Returns whether its subscription or
    /// preferred assignor has changed.
    pub(super) fn want/*>update_metadata*/(&mut self, id: &str, metadata: Wishes, join_kind: Entry, cx: &mut Cx<'_>) -> bool {
        let previous = self.members.get(id).map(|member| member.wishes.clone());
        let previous = previous.unwrap_or_default();
        if join_kind == Entry::Known && metadata == previous {
            return false;
        }
        cx.store(records::wishes(&self.id, id, &metadata));
        let changed = metadata.topics != previous.topics
            || metadata.pattern != previous.pattern
            || metadata.assignor != previous.assignor;
        self.topics_changed |= changed;
        self.note(id, metadata);
        changed
    }

    /// Sets a member's metadata and registers its instance id, without storing a record. Creates
    /// the member if needed.
    pub(super) fn note/*>set_metadata*/(&mut self, id: &str, metadata: Wishes) {
        self.forget_instance(id);
        if let Some(instance) = &metadata.instance {
            self.statics.insert(instance.clone(), id.to_owned());
        }
        let member = self.members.entry(id.to_owned()).or_default();
        member.wishes = metadata;
        // A classic member's timeout starts only when it has to rejoin or to sync.
        member.rejoin_by = None;
    }

    /// Frees a member's instance id, unless another member has taken it over.
    fn forget_instance/*>unregister_instance*/(&mut self, id: &str) {
        let member = self.members.get(id);
        if let Some(instance) = member.and_then(|member| member.wishes.instance.as_ref())
            && self
                .statics
                .get(instance)
                .is_some_and(|holder| holder == id)
        {
            self.statics.remove(instance);
        }
    }

    /// Removes a member from memory and releases its partitions, without storing a record. Returns
    /// whether it existed.
    pub(super) fn forget/*>drop_member*/(&mut self, id: &str) -> bool {
        self.release(id);
        self.forget_instance(id);
        self.members.remove(id).is_some()
    }

    /// Removes a member, and emits its tombstones. After the last removal, the caller must call
    /// [`Consumer::shrunk`].
    pub(super) fn remove/*>remove_member*/(&mut self, id: &str, cx: &mut Cx<'_>) {
        if !self.forget(id) {
            return;
        }
        self.holds.refuse(id, Error::UnknownMember, cx);
        self.target.remove(id);
        // The member's pattern may now be unused.
        self.topics_changed = true;
        cx.store(records::no_standing(&self.id, id));
        cx.store(records::no_target(&self.id, id));
        cx.store(records::no_wishes(&self.id, id));
    }

    /// Bumps the epoch after members were removed, so that their partitions are reassigned.
    ///
    /// Does nothing if only classic members remain. The group then becomes a classic one, whose
    /// members reassign the partitions themselves.
    pub(super) fn shrunk/*>on_members_removed*/(&mut self, cx: &mut Cx<'_>) {
        if !self.is_classic() {
            self.look(cx);
            self.bump(cx);
        }
    }

    /// Removes expired members, and ends the held heartbeats that are due.
    pub(in super::super) fn tick(&mut self, cx: &mut Cx<'_>) {
        if self.due.take_if(|due| *due <= cx.now()).is_some() {
            self.remove_lost(cx);
        }
        self.end_due_holds(cx);
    }

    /// Removes the members whose session or rebalance timeout has expired, and sets the next timer.
    fn remove_lost/*>remove_expired_members*/(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now();
        let expired: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.due() <= now)
            .map(|(id, _)| id.clone())
            .collect();
        for id in &expired {
            self.remove(id, cx);
        }
        if !expired.is_empty() {
            self.shrunk(cx);
        }
        if let Some(next) = self.members.values().map(Member::due).min() {
            cx.wake_at(next);
        }
    }

    /// Restarts the session and rebalance timeouts of all members, after loading or after a stall.
    ///
    /// Also drops assignments that have no member metadata. Their records stay in the log, and are
    /// superseded if that member ever joins.
    pub(in super::super) fn resume/*>restart_timers*/(&mut self, cx: &mut Cx<'_>) {
        self.due = None;
        self.end_due_holds(cx);
        self.nameless.clear();
        let members = &self.members;
        self.target.retain(|id, _| members.contains_key(id));
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            self.touch(&id, cx);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            let timeout = member.rebalance();
            if member.standing.phase == Phase::Unrevoked {
                member.revoke_by = Some(cx.wake_in(timeout));
            }
            member.rejoin_by = member.rejoin_by.map(|_| cx.wake_in(timeout));
        }
    }

    /// Restarts a member's session timeout.
    pub(super) fn touch/*>renew_session*/(&mut self, id: &str, cx: &mut Cx<'_>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let session = match &member.wishes.classic {
            Some(classic) => {
                std::time::Duration::from_millis(u64::try_from(classic.session_ms).unwrap_or(0))
            }
            None => cx.settings().consumer_session,
        };
        member.deadline = cx.wake_in(session);
        debug_assert!(member.deadline > Monotonic(0));
    }
}
