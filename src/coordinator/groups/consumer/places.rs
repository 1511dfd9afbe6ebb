//! Members and what they have: how they come, get partitions, let go of them, and go.

use corelog_base::Monotonic;

use super::group::Consumer;
use super::member::{Member, Phase, Standing, Wishes};
use super::{Assignment, reconcile, records};
use crate::Error;
use crate::groups::cx::Cx;
use crate::groups::standing::Target;

/// How a member comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Entry {
    /// It was there.
    Known,
    New,
    /// In place of a static member, with all that it had: nothing changes for others.
    Successor,
}

impl Consumer {
    /// Brings a member one step nearer to its target. True if what it has has changed.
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
        let nothing = Assignment::default();
        let before = &member.standing;
        let next = before.next(&Target {
            epoch: self.target_epoch,
            assigned: self.target.get(id).unwrap_or(&nothing),
            owned,
            free: &|wanted| reconcile::free(wanted, before, &self.owners),
        });
        if next == *before {
            return false;
        }
        let changed = next.assigned != before.assigned;
        self.stand(id, next, cx);
        changed
    }

    /// Puts a member where it stands now.
    pub(super) fn stand(&mut self, id: &str, next: Standing, cx: &mut Cx<'_>) {
        cx.store(records::standing(&self.id, id, &next));
        let keeps = |(topic, partition)| {
            next.assigned.contains(topic, partition) || next.revoking.contains(topic, partition)
        };
        let before = self.members.get(id);
        if before.is_some_and(|member| !member.holds().all(keeps)) {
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

    /// As [`Consumer::stand`], without a record.
    pub(super) fn place(&mut self, id: &str, next: Standing) {
        self.release(id);
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.standing = next;
        for partition in member.holds() {
            self.owners.insert(partition, id.to_owned());
        }
    }

    /// What a member has is free.
    pub(super) fn release(&mut self, id: &str) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        for partition in member.holds() {
            if self.owners.get(&partition).is_some_and(|owner| owner == id) {
                self.owners.remove(&partition);
            }
        }
    }

    /// A member is in the group from now on. A static one takes over what the one before it had.
    pub(super) fn enter(&mut self, id: &str, instance: Option<&str>, cx: &mut Cx<'_>) -> Entry {
        let holder = instance.and_then(|instance| self.statics.get(instance));
        let before = holder.filter(|holder| *holder != id).cloned();
        let known = self.members.contains_key(id);
        let Some(before) = before else {
            self.members.entry(id.to_owned()).or_default();
            return if known { Entry::Known } else { Entry::New };
        };
        if known {
            // It was somebody else until now, and lets go of that.
            self.remove(id, cx);
        }
        let member = self.members.get(&before).cloned().unwrap_or_default();
        let target = self.target.get(&before).cloned().unwrap_or_default();
        self.holds.refuse(&before, Error::FencedInstance, cx);
        self.remove(&before, cx);
        cx.store(records::target(&self.id, id, &target));
        self.target.insert(id.to_owned(), target);
        let standing = member.standing.left_at(0);
        self.members.insert(id.to_owned(), member);
        self.stand(id, standing, cx);
        if known { Entry::New } else { Entry::Successor }
    }

    /// Takes what a member wants, and stores it. True if it wants to read something else than before.
    pub(super) fn want(&mut self, id: &str, wishes: Wishes, entry: Entry, cx: &mut Cx<'_>) -> bool {
        let before = self.members.get(id).map(|member| member.wishes.clone());
        let before = before.unwrap_or_default();
        if entry == Entry::Known && wishes == before {
            return false;
        }
        cx.store(records::wishes(&self.id, id, &wishes));
        let changed = wishes.topics != before.topics
            || wishes.pattern != before.pattern
            || wishes.assignor != before.assignor;
        self.topics_changed |= changed;
        self.note(id, wishes);
        changed
    }

    /// As [`Consumer::want`], without a record.
    pub(super) fn note(&mut self, id: &str, wishes: Wishes) {
        self.forget_instance(id);
        if let Some(instance) = &wishes.instance {
            self.statics.insert(instance.clone(), id.to_owned());
        }
        let member = self.members.entry(id.to_owned()).or_default();
        member.wishes = wishes;
        // One of the classic protocol gets its time when it is asked to do something.
        member.rejoin_by = None;
    }

    fn forget_instance(&mut self, id: &str) {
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

    /// A member is gone, and what it had is free.
    pub(super) fn forget(&mut self, id: &str) -> bool {
        self.release(id);
        self.forget_instance(id);
        self.members.remove(id).is_some()
    }

    /// Takes a member out. Once all who leave are out, the caller says [`Consumer::shrunk`].
    pub(super) fn remove(&mut self, id: &str, cx: &mut Cx<'_>) {
        if !self.forget(id) {
            return;
        }
        self.holds.refuse(id, Error::UnknownMember, cx);
        self.target.remove(id);
        // Its pattern may be of no use any more.
        self.topics_changed = true;
        cx.store(records::no_standing(&self.id, id));
        cx.store(records::no_target(&self.id, id));
        cx.store(records::no_wishes(&self.id, id));
    }

    /// Members are out: what they had is for the others. If only classic ones are left, the group
    /// becomes a classic one, and they share it out among themselves.
    pub(super) fn shrunk(&mut self, cx: &mut Cx<'_>) {
        if !self.is_classic() {
            self.look(cx);
            self.bump(cx);
        }
    }

    /// Time has passed.
    pub(in super::super) fn tick(&mut self, cx: &mut Cx<'_>) {
        if self.due.take_if(|due| *due <= cx.now()).is_some() {
            self.remove_lost(cx);
        }
        self.end_due_holds(cx);
    }

    /// Members that are silent, or did not do in time what they had to, are lost.
    fn remove_lost(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now();
        let lost: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.due() <= now)
            .map(|(id, _)| id.clone())
            .collect();
        for id in &lost {
            self.remove(id, cx);
        }
        if !lost.is_empty() {
            self.shrunk(cx);
        }
        if let Some(next) = self.members.values().map(Member::due).min() {
            cx.wake_at(next);
        }
    }

    /// The state is loaded, or nobody could be heard for a while: every member has its session, and its
    /// time to do what it has to. One that never said what it wants is none; its records stay where
    /// they are, and if it ever joins, newer ones take their place.
    pub(in super::super) fn resume(&mut self, cx: &mut Cx<'_>) {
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
            let rebalance = member.rebalance();
            if member.standing.phase == Phase::Unrevoked {
                member.revoke_by = Some(cx.wake_in(rebalance));
            }
            member.rejoin_by = member.rejoin_by.map(|_| cx.wake_in(rebalance));
        }
    }

    /// It has been heard of: its session begins anew.
    pub(super) fn touch(&mut self, id: &str, cx: &mut Cx<'_>) {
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
