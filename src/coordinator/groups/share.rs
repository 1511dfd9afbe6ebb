//! The members of share groups (KIP-932), and their assignments. Several members may read one
//! partition, so no partition has to be revoked before it is assigned.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, Monotonic, TopicId};

use super::consumer::Assignment;
use super::cx::Cx;
use super::share_records as records;
use super::{Beat, Client, DescribedShare, DescribedShareMember, ShareHeartbeat};
use crate::{At, Error, Result, Topics};

/// A member of a share group, with its subscription and assignment.
#[derive(Default, Clone, PartialEq, Eq)]
pub(super) struct Member/*>ShareGroupMember*/ {
    pub(super) client: Client,
    pub(super) rack: Option<String>,
    pub(super) topics/*>subscribed_topics*/: BTreeSet<String>,
    pub(super) epoch: i32,
    /// The epoch before the current one, which is still accepted in case a response was lost.
    pub(super) previous/*>previous_epoch*/: i32,
    pub(super) assigned: Assignment,
    /// The time at which the member is removed, unless it sends a heartbeat.
    pub(super) deadline/*>session_deadline*/: Monotonic,
}

/// The membership of a share group. The share coordinator keeps the state of its records.
#[derive(Default)]
pub(super) struct Share/*>ShareGroup*/ {
    pub(super) id: String,
    /// The group epoch, which every change of members, subscriptions or topics raises.
    pub(super) epoch: i32,
    pub(super) members: BTreeMap<String, Member>,
    /// The target assignment of each member in the group's epoch.
    pub(super) target: BTreeMap<String, Assignment>,
    /// The partitions that were ever assigned or given a start offset, with each topic's name.
    pub(super) begun/*>initialized_partitions*/: BTreeMap<TopicId, (String, BTreeSet<i32>)>,
    /// Topics were created, grown or deleted since the target was last checked.
    pub(super) topics_changed: bool,
}

impl Share {
    pub(super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            topics_changed: true,
            ..Self::default()
        }
    }

    /// Returns Kafka's name of the group's state.
    pub(super) fn state/*>state_name*/(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else {
            "Stable"
        }
    }

    /// Handles ShareGroupHeartbeat: adds, updates or removes the member, and returns its epoch and
    /// assignment.
    pub(super) fn heartbeat(&mut self, request: &ShareHeartbeat, cx: &mut Cx<'_>) -> Result<Beat> {
        if request.epoch < 0 {
            if !self.members.contains_key(&request.member) {
                return Err(Error::UnknownMember);
            }
            self.remove(&request.member, cx);
            self.bump(cx);
            return Ok(Beat {
                member: request.member.clone(),
                epoch: request.epoch,
                assignment: None,
            });
        }
        self.admit(request, cx)?;
        let is_new = !self.members.contains_key(&request.member);
        let previous = self.members.get(&request.member).cloned().unwrap_or_default();
        let mut member = previous.clone();
        member.client = request.client.clone();
        if request.rack.is_some() {
            member.rack.clone_from(&request.rack);
        }
        if let Some(topics) = &request.topics {
            member.topics = topics.iter().cloned().collect_tree();
        }
        let has_new_subscription = member.topics != previous.topics;
        if is_new || member != previous {
            cx.store(records::member(&self.id, &request.member, &member));
        }
        self.members.insert(request.member.clone(), member);
        let have_topics_changed = std::mem::take(&mut self.topics_changed);
        if is_new || has_new_subscription || have_topics_changed && self.aim(cx.at) != self.target {
            self.bump(cx);
        }
        Ok(self.give(request, cx))
    }

    /// Checks an existing member's epoch, or that a new member is joining and the group has
    /// capacity.
    fn admit/*>validate_member*/(&self, request: &ShareHeartbeat, cx: &Cx<'_>) -> Result<()> {
        match self.members.get(&request.member) {
            None if request.epoch > 0 => Err(Error::UnknownMember),
            None => {
                let member_count = u32::try_from(self.members.len());
                if member_count.is_ok_and(|count| count < cx.settings().members_max) {
                    Ok(())
                } else {
                    Err(Error::GroupFull)
                }
            }
            Some(member) => match request.epoch {
                0 => Ok(()),
                epoch if epoch == member.epoch || epoch == member.previous => Ok(()),
                _ => Err(Error::FencedMemberEpoch),
            },
        }
    }

    /// Moves a member to the group's epoch and its target, renews its session, and returns its
    /// response. The assignment is omitted if the member already has it.
    fn give/*>reconcile_member*/(&mut self, request: &ShareHeartbeat, cx: &mut Cx<'_>) -> Beat {
        let target = self.target.get(&request.member).cloned().unwrap_or_default();
        let session = cx.share_session();
        let deadline = cx.wake_in(session);
        let epoch = self.epoch;
        let mut sends_assignment = request.epoch == 0;
        if let Some(member) = self.members.get_mut(&request.member) {
            member.deadline = deadline;
            sends_assignment |= member.assigned != target || request.epoch != member.epoch;
            if member.epoch != epoch || member.assigned != target {
                member.previous = member.epoch;
                member.epoch = epoch;
                member.assigned = target.clone();
                cx.store(records::current(&self.id, &request.member, member));
            }
        }
        Beat {
            member: request.member.clone(),
            epoch,
            assignment: sends_assignment.then(|| {
                let topics = target.topics();
                topics
                    .map(|(topic, partitions)| (topic, partitions.iter().copied().collect()))
                    .collect()
            }),
        }
    }

    /// Raises the group epoch, and computes and stores a new target assignment.
    fn bump/*>bump_epoch*/(&mut self, cx: &mut Cx<'_>) {
        self.topics_changed = false;
        self.epoch += 1;
        cx.store(records::epoch(&self.id, self.epoch));
        let target = self.aim(cx.at);
        for (id, assignment) in &target {
            if self.target.get(id) != Some(assignment) {
                cx.store(records::target(&self.id, id, assignment));
            }
        }
        self.target = target;
        cx.store(records::target_epoch(&self.id, self.epoch));
        self.note_begun(cx);
    }

    /// Assigns each topic's partitions to its subscribers round-robin, until every partition has a
    /// member and every member has a partition.
    fn aim/*>compute_target*/(&self, env: &At<'_>) -> BTreeMap<String, Assignment> {
        let ids = self.members.keys();
        let mut target: BTreeMap<String, Assignment> = ids
            .map(|id| (id.clone(), Assignment::default()))
            .collect_tree();
        let members = self.members.values();
        let topics: BTreeSet<&String> = members.flat_map(|member| &member.topics).collect_tree();
        for name in topics {
            let Some((topic, count)) = env.topics.named(name) else {
                continue;
            };
            let subscribers = self.members.iter().filter(|(_, m)| m.topics.contains(name));
            let subscribers: Vec<&String> = subscribers.map(|(id, _)| id).collect();
            let count = count as usize;
            for turn in 0..count.max(subscribers.len()) {
                let partition = turn % count.max(1);
                let subscriber = turn % subscribers.len().max(1);
                if let Some(subscriber) = subscribers.get(subscriber)
                    && let Some(assignment) = target.get_mut(*subscriber)
                    && let Ok(partition) = i32::try_from(partition)
                {
                    assignment.insert(topic, partition);
                }
            }
        }
        target
    }

    /// Adds the target's partitions to the initialized ones, and stores them if any is new.
    fn note_begun/*>initialize_assigned_partitions*/(&mut self, cx: &mut Cx<'_>) {
        let mut has_grown = false;
        for (topic, partition) in self.target.values().flat_map(Assignment::each) {
            let name = cx.at.topics.with_id(topic).map(|(name, _)| name.to_owned());
            let entry = self.begun.entry(topic);
            let (_, partitions) =
                entry.or_insert_with(|| (name.unwrap_or_default(), BTreeSet::new()));
            has_grown |= partitions.insert(partition);
        }
        if has_grown {
            cx.store(records::begun(&self.id, &self.begun));
        }
    }

    /// Records that the group has state in these partitions, because their start offsets were set.
    pub(super) fn begin/*>initialize_partitions*/(&mut self, partitions: &[(TopicId, i32)], cx: &mut Cx<'_>) {
        for (topic, partition) in partitions {
            if let Some((name, _)) = cx.at.topics.with_id(*topic) {
                let entry = self.begun.entry(*topic);
                let entry = entry.or_insert_with(|| (name.to_owned(), BTreeSet::new()));
                entry.1.insert(*partition);
            }
        }
        cx.store(records::begun(&self.id, &self.begun));
        // A new group has no metadata record before its first epoch.
        if self.epoch == 0 {
            self.bump(cx);
        }
    }

    /// Records that the group no longer has state in any partition of a topic.
    pub(super) fn forget_topic/*>remove_initialized_topic*/(&mut self, topic: TopicId, cx: &mut Cx<'_>) {
        if self.begun.remove(&topic).is_some() {
            cx.store(records::begun(&self.id, &self.begun));
        }
    }

    /// Removes a member, and writes the tombstones of its records. The caller raises the epoch.
    fn remove/*>remove_member*/(&mut self, id: &str, cx: &mut Cx<'_>) {
        self.members.remove(id);
        self.target.remove(id);
        cx.store(records::no_current(&self.id, id));
        cx.store(records::no_target(&self.id, id));
        cx.store(records::no_member(&self.id, id));
    }

    /// Removes the members whose session has expired, and schedules the next tick.
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now();
        let expired = self.members.iter().filter(|(_, m)| m.deadline <= now);
        let expired: Vec<String> = expired.map(|(id, _)| id.clone()).collect();
        for id in &expired {
            self.remove(id, cx);
        }
        if !expired.is_empty() {
            self.bump(cx);
        }
        if let Some(next) = self.members.values().map(|m| m.deadline).min() {
            cx.wake_at(next);
        }
    }

    /// Restarts every member's session, after a load or a stall.
    pub(super) fn resume(&mut self, cx: &mut Cx<'_>) {
        let session = cx.share_session();
        for member in self.members.values_mut() {
            member.deadline = cx.wake_in(session);
        }
    }

    /// Removes all members, and writes the tombstones that delete the group.
    pub(super) fn bury/*>write_tombstones*/(&mut self, cx: &mut Cx<'_>) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            self.remove(&id, cx);
        }
        cx.store(records::no_begun(&self.id));
        cx.store(records::no_target_epoch(&self.id));
        cx.store(records::no_epoch(&self.id));
    }

    /// Writes the records from which a replay restores the group.
    pub(super) fn retell/*>write_snapshot*/(&self, cx: &mut Cx<'_>) {
        if self.epoch == 0 {
            return;
        }
        cx.store(records::epoch(&self.id, self.epoch));
        for (id, member) in &self.members {
            cx.store(records::member(&self.id, id, member));
            cx.store(records::current(&self.id, id, member));
        }
        for (id, target) in &self.target {
            cx.store(records::target(&self.id, id, target));
        }
        cx.store(records::target_epoch(&self.id, self.epoch));
        cx.store(records::begun(&self.id, &self.begun));
    }

    /// Returns the group for ShareGroupDescribe, with the partitions in which it has state.
    pub(super) fn describe(&self, topics: &dyn Topics) -> DescribedShare {
        let members = self
            .members
            .iter()
            .map(|(id, member)| DescribedShareMember {
                id: id.clone(),
                rack: member.rack.clone(),
                epoch: member.epoch,
                client: member.client.clone(),
                topics: member.topics.iter().cloned().collect(),
                assigned: member
                    .assigned
                    .topics()
                    .map(|(topic, partitions)| {
                        let name = topics.with_id(topic).map(|(name, _)| name);
                        let name = name.unwrap_or_default().to_owned();
                        (topic, name, partitions.iter().copied().collect())
                    })
                    .collect(),
            });
        // The state of a deleted topic is gone with the topic.
        let initialized = self.begun.iter();
        let initialized = initialized.filter(|(topic, _)| topics.with_id(**topic).is_some());
        let initialized = initialized.map(|(topic, (name, partitions))| {
            (*topic, name.clone(), partitions.iter().copied().collect())
        });
        DescribedShare {
            state: self.state(),
            epoch: self.epoch,
            members: members.collect(),
            begun: initialized.collect(),
        }
    }
}
