//! Members and what they have: how they come, get tasks, let go of them, and go.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, Monotonic};

use super::assignor::{self, Input};
use super::group::Streams;
use super::member::{Member, Standing, Wishes};
use super::plan::Plan;
use super::{Task, Tasks, records};
use crate::groups::consumer::hash_of_topics;
use crate::groups::cx::Cx;
use crate::groups::standing::{AWAY, Phase, Target};

/// How a member comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Entry {
    /// It was there.
    Known,
    New,
    /// In place of a static member, with all that it had: nothing changes for others.
    Successor,
}

impl Streams {
    /// Raises the epoch: the target is made anew by the next heartbeat.
    pub(super) fn bump(&mut self, cx: &mut Cx<'_>) {
        self.epoch += 1;
        self.since = cx.wall();
        self.validated = self.is_under_way();
        cx.store(records::epoch(self));
    }

    /// Somebody joins a group without members: it waits for more of them.
    pub(super) fn await_others(&mut self, cx: &mut Cx<'_>) {
        let delay = cx.streams().initial_delay;
        if self.members.is_empty() && !delay.is_zero() {
            self.delayed = Some(cx.wake_in(delay));
        }
    }

    /// Looks at the topics again if they may have changed. True if the tasks may be others.
    pub(super) fn look(&mut self, cx: &mut Cx<'_>) -> bool {
        let changed = std::mem::take(&mut self.topics_changed);
        if !changed && self.plan.is_some() {
            return false;
        }
        let Some(topology) = &self.topology else {
            return false;
        };
        self.plan = Some(Plan::of(topology, cx.at.topics));
        let hash = hash_of_topics(&topology.topics().collect_tree(), cx.at.topics);
        std::mem::replace(&mut self.hash, hash) != hash
    }

    /// Makes the target of the group's epoch, if it is not made yet.
    pub(super) fn aim(&mut self, cx: &mut Cx<'_>) {
        if self.target_epoch >= self.epoch {
            return;
        }
        let members = self.members.iter();
        let nothing = Plan::default();
        let plan = self.plan.as_ref().filter(|_| self.is_under_way());
        let target = assignor::assign(&Input {
            members: members
                .map(|(id, member)| (id.as_str(), member.wishes.process.as_str()))
                .collect_tree(),
            parts: &plan.unwrap_or(&nothing).parts,
            before: &self.target,
            standbys: self.standbys,
        });
        for (id, tasks) in &target {
            if self.target.get(id) != Some(tasks) {
                cx.store(records::target(&self.id, id, tasks));
            }
        }
        self.target = target;
        self.target_epoch = self.epoch;
        cx.store(records::target_epoch(&self.id, self.target_epoch));
    }

    /// Brings a member one step nearer to its target. True if what it has has changed.
    pub(super) fn reconcile(&mut self, id: &str, owned: Option<&Tasks>, cx: &mut Cx<'_>) -> bool {
        let Some(member) = self.members.get(id) else {
            return false;
        };
        if member.standing.is_settled(self.target_epoch) {
            return false;
        }
        let others = || self.members.iter().filter(|(other, _)| *other != id);
        let state_is_free = |task: &Task| {
            let process = &member.wishes.process;
            !others().any(|(_, other)| other.wishes.process == *process && other.holds(task))
        };
        let active_is_free =
            |task: &Task| state_is_free(task) && !others().any(|(_, other)| other.processes(task));
        let idle = |tasks: &BTreeSet<Task>| {
            let free = tasks.iter().filter(|task| state_is_free(task));
            free.cloned().collect_tree()
        };
        let free = |wanted: &Tasks| Tasks {
            active: {
                let free = wanted.active.iter().filter(|task| active_is_free(task));
                free.cloned().collect_tree()
            },
            standby: idle(&wanted.standby),
            warmup: idle(&wanted.warmup),
        };
        let nothing = Tasks::default();
        let next = member.standing.next(&Target {
            epoch: self.target_epoch,
            assigned: self.target.get(id).unwrap_or(&nothing),
            owned,
            free: &free,
        });
        if next == member.standing {
            return false;
        }
        let changed = next.assigned != member.standing.assigned;
        self.stand(id, next, cx);
        changed
    }

    /// Puts a member where it stands now.
    pub(super) fn stand(&mut self, id: &str, next: Standing, cx: &mut Cx<'_>) {
        cx.store(records::standing(&self.id, id, &next));
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        if member.wishes.endpoint.is_some() && member.standing.assigned != next.assigned {
            self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1).max(1);
        }
        member.standing = next;
        member.revoke_by = match member.standing.phase {
            Phase::Unrevoked => Some(cx.wake_in(member.rebalance())),
            _ => None,
        };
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
        self.remove(&before, cx);
        cx.store(records::target(&self.id, id, &target));
        self.target.insert(id.to_owned(), target);
        let standing = member.standing.left_at(0);
        self.members.insert(id.to_owned(), member);
        self.stand(id, standing, cx);
        if known { Entry::New } else { Entry::Successor }
    }

    /// Takes what a member says of itself, and stores it. True if its state is in another place.
    pub(super) fn want(&mut self, id: &str, wishes: Wishes, entry: Entry, cx: &mut Cx<'_>) -> bool {
        let before = self.members.get(id).map(|member| member.wishes.clone());
        let before = before.unwrap_or_default();
        if entry == Entry::Known && wishes == before {
            return false;
        }
        cx.store(records::wishes(&self.id, id, &wishes));
        if wishes.endpoint != before.endpoint {
            self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1).max(1);
        }
        let moved = wishes.process != before.process;
        self.note(id, wishes);
        moved
    }

    /// As [`Streams::want`], without a record.
    pub(super) fn note(&mut self, id: &str, wishes: Wishes) {
        self.forget_instance(id);
        if let Some(instance) = &wishes.instance {
            self.statics.insert(instance.clone(), id.to_owned());
        }
        self.members.entry(id.to_owned()).or_default().wishes = wishes;
    }

    fn forget_instance(&mut self, id: &str) {
        self.statics.retain(|_, holder| holder != id);
    }

    /// A member is gone, and what it had is free.
    pub(super) fn forget(&mut self, id: &str) -> Option<Member> {
        self.forget_instance(id);
        self.members.remove(id)
    }

    /// Takes a member out. Once all who leave are out, the caller says [`Streams::shrunk`].
    pub(super) fn remove(&mut self, id: &str, cx: &mut Cx<'_>) {
        let Some(member) = self.forget(id) else {
            return;
        };
        if member.wishes.endpoint.is_some() {
            self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1).max(1);
        }
        self.target.remove(id);
        cx.store(records::no_standing(&self.id, id));
        cx.store(records::no_target(&self.id, id));
        cx.store(records::no_wishes(&self.id, id));
    }

    /// Once every member has stopped, the application may start again.
    pub(super) fn end_shutdown(&mut self) {
        let mut members = self.members.values();
        if members.all(|member| member.standing.epoch == AWAY) {
            self.shutdown = None;
        }
    }

    /// Members are out: what they had is for the others.
    pub(super) fn shrunk(&mut self, cx: &mut Cx<'_>) {
        if self.members.is_empty() {
            self.delayed = None;
        }
        self.end_shutdown();
        self.look(cx);
        self.bump(cx);
    }

    /// Time has passed: members that are silent, or did not let go in time of what they had to, are lost.
    pub(in super::super) fn tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now();
        let lost = self.members.iter().filter(|(_, m)| m.due() <= now);
        let lost: Vec<String> = lost.map(|(id, _)| id.clone()).collect();
        for id in &lost {
            self.remove(id, cx);
        }
        // The next heartbeat notices.
        self.delayed.take_if(|until| *until <= now);
        if !lost.is_empty() {
            self.shrunk(cx);
        }
        self.wake(cx);
    }

    pub(super) fn wake(&self, cx: &mut Cx<'_>) {
        let members = self.members.values().map(Member::due);
        if let Some(next) = members.chain(self.delayed).min() {
            cx.wake_at(next);
        }
    }

    /// The state is loaded, or nobody could be heard for a while: every member has its session, and its
    /// time to let go of what it has to. One that never said what it is is none; its records stay where
    /// they are, and if it ever joins, newer ones take their place.
    pub(in super::super) fn resume(&mut self, cx: &mut Cx<'_>) {
        self.nameless.clear();
        let members = &self.members;
        self.target.retain(|id, _| members.contains_key(id));
        if self.endpoints_epoch == 0 {
            // Members may know of an epoch of the coordinator before this one.
            self.endpoints_epoch = i32::try_from(cx.random.below(1 << 30)).unwrap_or(0);
        }
        let delay = cx.streams().initial_delay;
        self.delayed = self.delayed.map(|_| cx.wake_in(delay));
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            self.touch(&id, cx);
            if let Some(member) = self.members.get_mut(&id)
                && member.standing.phase == Phase::Unrevoked
            {
                member.revoke_by = Some(cx.wake_in(member.rebalance()));
            }
        }
        self.wake(cx);
    }

    /// It has been heard of: its session begins anew.
    pub(super) fn touch(&mut self, id: &str, cx: &mut Cx<'_>) {
        let session = cx.streams().session;
        if let Some(member) = self.members.get_mut(id) {
            member.deadline = cx.wake_in(session);
            debug_assert!(member.deadline > Monotonic(0));
        }
    }
}
