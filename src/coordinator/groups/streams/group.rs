//! The state of a Kafka Streams group: its topology, its members and its target assignment.

use std::collections::BTreeMap;

use corelog_base::{Monotonic, TimestampMs};

use super::member::{Member, Standing};
use super::plan::Plan;
use super::{DescribedStreams, DescribedStreamsMember, Tasks, Topology, records};
use crate::groups::cx::Cx;
use crate::groups::{Commit, Membership};
use crate::{Error, Result, Topics};

/// A Kafka Streams group (KIP-1071), whose tasks the coordinator assigns.
#[derive(Default)]
pub(in super::super) struct Streams/*>StreamsGroup*/ {
    pub(super) id: String,
    /// The group epoch, which every change that affects the target assignment bumps.
    pub(super) epoch: i32,
    /// The time of the last epoch bump. In an empty group, that is when the last member left.
    pub(super) since/*>epoch_bumped_at*/: TimestampMs,
    /// The hash of the names, ids and sizes of the topology's topics at the current epoch.
    pub(super) hash/*>topics_hash*/: i64,
    /// Whether tasks could be assigned when the current epoch began.
    pub(super) validated: bool,
    /// The number of standbys per stateful task for which the target was computed.
    pub(super) standbys/*>standby_replicas*/: u32,
    /// The group epoch for which the target assignment was computed.
    pub(super) target_epoch: i32,
    /// The target assignment, by member id.
    pub(super) target: BTreeMap<String, Tasks>,
    pub(super) members: BTreeMap<String, Member>,
    /// The member id of each static member, by instance id.
    pub(super) statics/*>static_members*/: BTreeMap<String, String>,
    pub(super) topology: Option<Topology>,
    /// The tasks and the missing topics that follow from the topology. `None` until the topics are
    /// first refreshed.
    pub(super) plan: Option<Plan>,
    /// Whether the topics or the topology have changed since the plan was computed.
    pub(super) topics_changed: bool,
    /// The time until which a new group waits for more members before it assigns tasks.
    pub(super) delayed/*>initial_delay_end*/: Option<Monotonic>,
    /// The id of the member that has requested the application's shutdown.
    pub(super) shutdown/*>shutdown_requester*/: Option<String>,
    /// The epoch of the endpoint information, bumped when an endpoint or its tasks change. It is
    /// not stored.
    pub(super) endpoints_epoch: i32,
    /// The current assignments that were replayed before their member's metadata. Used only while
    /// loading.
    pub(super) nameless/*>assignments_without_member*/: BTreeMap<String, Standing>,
}

impl Streams {
    pub(in super::super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            ..Self::default()
        }
    }

    pub(in super::super) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(in super::super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns whether the group has records in the log, which is so from its first epoch on.
    pub(in super::super) fn was_stored(&self) -> bool {
        self.epoch > 0
    }

    pub(in super::super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns when the last member left, or `None` if the group has members. Offset retention
    /// counts from then.
    pub(in super::super) fn empty_since(&self) -> Option<TimestampMs> {
        self.members.is_empty().then_some(self.since)
    }

    /// Marks the plan as needing a refresh.
    pub(in super::super) fn note_topics/*>mark_topics_changed*/(&mut self) {
        self.topics_changed = true;
    }

    /// Returns whether all topics of the topology exist with suitable partition counts.
    fn is_ready(&self) -> bool {
        self.plan.as_ref().is_some_and(Plan::is_ready)
    }

    /// Returns whether the topics are ready and the initial delay is over.
    pub(super) fn is_under_way/*>can_assign_tasks*/(&self) -> bool {
        self.is_ready() && self.delayed.is_none()
    }

    /// Returns Kafka's name of the group's state.
    pub(in super::super) fn state(&self) -> &'static str {
        let is_reconciled = |member: &Member| member.standing.is_settled(self.target_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if !self.validated {
            "NotReady"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if !self.members.values().all(is_reconciled) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    /// Returns whether the group has members and its topology reads this topic.
    pub(in super::super) fn subscribes(&self, topic: &str) -> bool {
        self.read_topics().any(|name| name == topic)
    }

    /// Returns the topics that the topology reads, or none if the group is empty.
    pub(in super::super) fn read_topics/*>input_topics*/(&self) -> impl Iterator<Item = &String> {
        let topology = self.topology.iter().filter(|_| !self.members.is_empty());
        let subtopologies = topology.flat_map(|topology| &topology.parts);
        subtopologies.flat_map(|subtopology| subtopology.inputs())
    }

    /// Checks that an offset commit or fetch comes from a member in its current epoch.
    pub(in super::super) fn check/*>validate_member*/(&self, membership: &Membership) -> Result<()> {
        let member = self.members.get(&membership.member);
        match member.ok_or(Error::UnknownMember)?.standing.epoch {
            epoch if epoch == membership.generation => Ok(()),
            _ => Err(Error::StaleMemberEpoch),
        }
    }

    /// Checks whether offsets may be committed.
    ///
    /// A member may also commit in an older epoch, for the input of tasks that it has owned since
    /// then (KIP-1251). The heartbeat with its new epoch may still be in flight.
    pub(in super::super) fn check_commit(
        &self,
        commit: &Commit,
        transactional: bool,
    ) -> Result<()> {
        let membership = &commit.membership;
        if membership.may_be_outside(self.is_empty(), transactional) {
            return Ok(());
        }
        let checked = self.check(membership);
        let Some(member) = self.members.get(&membership.member) else {
            return checked;
        };
        let current = &member.standing;
        let was_owned = |topic: &str, partition: i32| {
            let mut subtopologies = self.topology.iter().flat_map(|topology| &topology.parts);
            subtopologies.any(|subtopology| {
                let since = current.since.get(&(subtopology.id.clone(), partition));
                since.is_some_and(|since| *since <= membership.generation)
                    && subtopology.inputs().any(|name| name == topic)
            })
        };
        let is_older_epoch = (0..current.epoch).contains(&membership.generation);
        let mut topics = commit.topics.iter();
        let were_all_owned = |topic: &crate::groups::CommitTopic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| was_owned(&topic.name, partition.partition))
        };
        if is_older_epoch && topics.all(were_all_owned) {
            Ok(())
        } else {
            checked
        }
    }

    /// Removes all members, and emits the tombstones that delete the group.
    pub(in super::super) fn bury/*>store_tombstones*/(&mut self, cx: &mut Cx<'_>) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            self.remove(&id, cx);
        }
        if self.was_stored() {
            cx.store(records::no_topology(&self.id));
            cx.store(records::no_target_epoch(&self.id));
            cx.store(records::no_epoch(&self.id));
        }
    }

    /// Emits all records of the group's state.
    pub(in super::super) fn retell/*>snapshot*/(&self, cx: &mut Cx<'_>) {
        if !self.was_stored() {
            return;
        }
        if let Some(topology) = &self.topology {
            cx.store(records::topology(&self.id, topology));
        }
        cx.store(records::epoch(self));
        for (id, member) in &self.members {
            cx.store(records::wishes(&self.id, id, &member.wishes));
            cx.store(records::standing(&self.id, id, &member.standing));
        }
        for (id, target) in &self.target {
            cx.store(records::target(&self.id, id, target));
        }
        cx.store(records::target_epoch(&self.id, self.target_epoch));
    }

    /// Describes the group, its topology and its members for StreamsGroupDescribe.
    pub(in super::super) fn describe(&self, topics: &dyn Topics) -> DescribedStreams {
        let members = self.members.iter().map(|(id, member)| {
            let metadata = member.wishes.clone();
            let current = &member.standing;
            DescribedStreamsMember {
                id: id.clone(),
                instance: metadata.instance,
                rack: metadata.rack,
                epoch: current.epoch,
                client: metadata.client,
                topology_epoch: metadata.topology_epoch,
                process: metadata.process,
                endpoint: metadata.endpoint,
                tags: metadata.tags,
                offsets: member.offsets.clone(),
                end_offsets: member.end_offsets.clone(),
                assigned: current.assigned.clone(),
                target: self.target.get(id).cloned().unwrap_or_default(),
            }
        });
        let mut topology = self.topology.clone();
        let subtopologies = topology.iter_mut().flat_map(|topology| &mut topology.parts);
        for topic in subtopologies.flat_map(|subtopology| subtopology.repartitions.iter_mut().chain(&mut subtopology.changelogs))
        {
            if let Some((_, count)) = topics.named(&topic.name) {
                topic.partitions = i32::try_from(count).unwrap_or(i32::MAX);
            }
        }
        DescribedStreams {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            ready: self
                .topology
                .as_ref()
                .is_some_and(|topology| Plan::of(topology, topics).is_ready()),
            topology,
            members: members.collect(),
        }
    }
}
