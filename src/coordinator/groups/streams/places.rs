//! The life cycle of a Kafka Streams group's members: joining, reconciliation, leaving and expiry.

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

/// The exclusive bound of the random epoch with which a loaded group's endpoint information starts.
const INITIAL_ENDPOINTS_EPOCH_END: u64 = 1 << 30;

/// The way in which the sender of a heartbeat has become a member of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Entry/*>JoinKind*/ {
    /// The sender was a member already.
    Known/*>Existing*/,
    /// The sender is an additional member, so the group needs a new target.
    New,
    /// The sender replaces a static member and inherits its tasks. Nothing changes for the others.
    Successor/*>StaticReplacement*/,
}

impl Streams {
    /// Increments and stores the group epoch. The next heartbeat computes a new target.
    pub(super) fn bump/*>bump_epoch*/(&mut self, cx: &mut Cx<'_>) {
        self.epoch += 1;
        self.since = cx.wall();
        self.validated = self.is_under_way();
        cx.store(records::epoch(self));
    }

    /// Starts the wait for more members, if the group is still empty.
    pub(super) fn await_others/*>start_initial_delay*/(&mut self, cx: &mut Cx<'_>) {
        let delay = cx.streams().initial_delay;
        if self.members.is_empty() && !delay.is_zero() {
            self.delayed = Some(cx.wake_in(delay));
        }
    }

    /// Computes the plan again if the topics may have changed. Returns whether the topology's
    /// topics or their sizes differ.
    pub(super) fn look/*>refresh_topics*/(&mut self, cx: &mut Cx<'_>) -> bool {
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

    /// Computes and stores the target assignment for the current epoch, unless that is done
    /// already.
    pub(super) fn aim/*>update_target*/(&mut self, cx: &mut Cx<'_>) {
        if self.target_epoch >= self.epoch {
            return;
        }
        let members = self.members.iter();
        let empty = Plan::default();
        let plan = self.plan.as_ref().filter(|_| self.is_under_way());
        let target = assignor::assign(&Input {
            members: members
                .map(|(id, member)| (id.as_str(), member.wishes.process.as_str()))
                .collect_tree(),
            parts: &plan.unwrap_or(&empty).parts,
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

    /// Moves a member one step towards its target assignment. `owned` has the tasks that it
    /// reports. Returns whether its assigned tasks have changed.
    pub(super) fn reconcile(&mut self, id: &str, owned: Option<&Tasks>, cx: &mut Cx<'_>) -> bool {
        let Some(member) = self.members.get(id) else {
            return false;
        };
        if member.standing.is_settled(self.target_epoch) {
            return false;
        }
        let others = || self.members.iter().filter(|(other, _)| *other != id);
        // The threads of a process share a state directory, so only one may have a task in any
        // role.
        let state_is_free = |task: &Task| {
            let process = &member.wishes.process;
            !others().any(|(_, other)| other.wishes.process == *process && other.holds(task))
        };
        let active_is_free =
            |task: &Task| state_is_free(task) && !others().any(|(_, other)| other.processes(task));
        let free_replicas = |tasks: &BTreeSet<Task>| {
            let free = tasks.iter().filter(|task| state_is_free(task));
            free.cloned().collect_tree()
        };
        let free = |wanted: &Tasks| Tasks {
            active: {
                let free = wanted.active.iter().filter(|task| active_is_free(task));
                free.cloned().collect_tree()
            },
            standby: free_replicas(&wanted.standby),
            warmup: free_replicas(&wanted.warmup),
        };
        let empty = Tasks::default();
        let next = member.standing.next(&Target {
            epoch: self.target_epoch,
            assigned: self.target.get(id).unwrap_or(&empty),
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

    /// Stores and applies a member's new assignment, and starts or stops its revocation timeout.
    pub(super) fn stand/*>update_assignment*/(&mut self, id: &str, next: Standing, cx: &mut Cx<'_>) {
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

    /// Adds a member, unless it exists. A static member takes over the tasks and the target of the
    /// previous member with its instance id.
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
        self.remove(&previous, cx);
        cx.store(records::target(&self.id, id, &target));
        self.target.insert(id.to_owned(), target);
        let inherited = member.standing.left_at(0);
        self.members.insert(id.to_owned(), member);
        self.stand(id, inherited, cx);
        if is_member { Entry::New } else { Entry::Successor }
    }

    /// Applies and stores a member's metadata, if that is new. Returns whether its process id has
    /// changed.
    pub(super) fn want/*>update_metadata*/(&mut self, id: &str, metadata: Wishes, join_kind: Entry, cx: &mut Cx<'_>) -> bool {
        let previous = self.members.get(id).map(|member| member.wishes.clone());
        let previous = previous.unwrap_or_default();
        if join_kind == Entry::Known && metadata == previous {
            return false;
        }
        cx.store(records::wishes(&self.id, id, &metadata));
        if metadata.endpoint != previous.endpoint {
            self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1).max(1);
        }
        let process_changed = metadata.process != previous.process;
        self.note(id, metadata);
        process_changed
    }

    /// Sets a member's metadata and registers its instance id, without storing a record. Creates
    /// the member if needed.
    pub(super) fn note/*>set_metadata*/(&mut self, id: &str, metadata: Wishes) {
        self.forget_instance(id);
        if let Some(instance) = &metadata.instance {
            self.statics.insert(instance.clone(), id.to_owned());
        }
        self.members.entry(id.to_owned()).or_default().wishes = metadata;
    }

    /// Frees the instance id of the member `id`, if it has one.
    fn forget_instance/*>unregister_instance*/(&mut self, id: &str) {
        self.statics.retain(|_, holder| holder != id);
    }

    /// Removes a member from memory, which releases its tasks, without storing a record.
    pub(super) fn forget/*>drop_member*/(&mut self, id: &str) -> Option<Member> {
        self.forget_instance(id);
        self.members.remove(id)
    }

    /// Removes a member, and emits its tombstones. After the last removal, the caller must call
    /// [`Streams::shrunk`].
    pub(super) fn remove/*>remove_member*/(&mut self, id: &str, cx: &mut Cx<'_>) {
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

    /// Clears the shutdown request once every member has left, so that the application may start
    /// again.
    pub(super) fn end_shutdown/*>clear_shutdown_if_stopped*/(&mut self) {
        let mut members = self.members.values();
        if members.all(|member| member.standing.epoch == AWAY) {
            self.shutdown = None;
        }
    }

    /// Bumps the epoch after members were removed, so that their tasks are reassigned.
    pub(super) fn shrunk/*>on_members_removed*/(&mut self, cx: &mut Cx<'_>) {
        if self.members.is_empty() {
            self.delayed = None;
        }
        self.end_shutdown();
        self.look(cx);
        self.bump(cx);
    }

    /// Removes the members whose session or rebalance timeout has expired, and ends the initial
    /// delay when it is over.
    pub(in super::super) fn tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now();
        let expired = self.members.iter().filter(|(_, m)| m.due() <= now);
        let expired: Vec<String> = expired.map(|(id, _)| id.clone()).collect();
        for id in &expired {
            self.remove(id, cx);
        }
        // After the delay, the next heartbeat bumps the epoch.
        self.delayed.take_if(|until| *until <= now);
        if !expired.is_empty() {
            self.shrunk(cx);
        }
        self.wake(cx);
    }

    /// Requests a tick at the earliest deadline of a member, or at the end of the initial delay.
    pub(super) fn wake/*>schedule_tick*/(&self, cx: &mut Cx<'_>) {
        let members = self.members.values().map(Member::due);
        if let Some(next) = members.chain(self.delayed).min() {
            cx.wake_at(next);
        }
    }

    /// Restarts the session and rebalance timeouts of all members, after loading or after a stall.
    ///
    /// Also drops assignments that have no member metadata. Their records stay in the log, and are
    /// superseded if that member ever joins.
    pub(in super::super) fn resume/*>restart_timers*/(&mut self, cx: &mut Cx<'_>) {
        self.nameless.clear();
        let members = &self.members;
        self.target.retain(|id, _| members.contains_key(id));
        if self.endpoints_epoch == 0 {
            // Members may have an epoch from the previous coordinator. A random one is unlikely to
            // equal it.
            let epoch = cx.random.below(INITIAL_ENDPOINTS_EPOCH_END);
            self.endpoints_epoch = i32::try_from(epoch).unwrap_or(0);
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

    /// Restarts a member's session timeout.
    pub(super) fn touch/*>renew_session*/(&mut self, id: &str, cx: &mut Cx<'_>) {
        let session = cx.streams().session;
        if let Some(member) = self.members.get_mut(id) {
            member.deadline = cx.wake_in(session);
            debug_assert!(member.deadline > Monotonic(0));
        }
    }
}
