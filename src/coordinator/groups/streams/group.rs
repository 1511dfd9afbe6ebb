//! The group: its topology, its members, and what they are to work on.

use std::collections::BTreeMap;

use corelog_base::{Monotonic, TimestampMs};

use super::member::{Member, Standing};
use super::plan::Plan;
use super::{DescribedStreams, DescribedStreamsMember, Tasks, Topology, records};
use crate::groups::cx::Cx;
use crate::groups::{Commit, Membership};
use crate::{Error, Result, Topics};

#[derive(Default)]
pub(in super::super) struct Streams {
    pub(super) id: String,
    /// Raised by every change that the target depends on.
    pub(super) epoch: i32,
    /// When the epoch was raised last; if nobody is left, that is when the last one went.
    pub(super) since: TimestampMs,
    /// Of the topics that the topology names, as of the epoch.
    pub(super) hash: i64,
    /// As of the epoch, there are tasks to hand out.
    pub(super) validated: bool,
    /// Copies of each state that the target was made for.
    pub(super) standbys: u32,
    /// The epoch that the target was made for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, Tasks>,
    pub(super) members: BTreeMap<String, Member>,
    /// Members by the instance of a static member.
    pub(super) statics: BTreeMap<String, String>,
    pub(super) topology: Option<Topology>,
    /// What follows from the topology; None until the group has looked at the topics.
    pub(super) plan: Option<Plan>,
    /// Topics were made, grown or deleted since then.
    pub(super) topics_changed: bool,
    /// A new group waits until then for more members.
    pub(super) delayed: Option<Monotonic>,
    /// The member that has asked for every member to stop.
    pub(super) shutdown: Option<String>,
    /// Raised when an endpoint has other tasks. It begins anew with each coordinator.
    pub(super) endpoints_epoch: i32,
    /// While the group is loaded: where members stand whose wishes have yet to come.
    pub(super) nameless: BTreeMap<String, Standing>,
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

    pub(in super::super) fn was_stored(&self) -> bool {
        self.epoch > 0
    }

    pub(in super::super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Since when its offsets count as unused, if nobody is left.
    pub(in super::super) fn empty_since(&self) -> Option<TimestampMs> {
        self.members.is_empty().then_some(self.since)
    }

    pub(in super::super) fn note_topics(&mut self) {
        self.topics_changed = true;
    }

    fn is_ready(&self) -> bool {
        self.plan.as_ref().is_some_and(Plan::is_ready)
    }

    /// Whether tasks may be handed out.
    pub(super) fn is_under_way(&self) -> bool {
        self.is_ready() && self.delayed.is_none()
    }

    pub(in super::super) fn state(&self) -> &'static str {
        let settled = |member: &Member| member.standing.is_settled(self.target_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if !self.validated {
            "NotReady"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if !self.members.values().all(settled) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    /// Whether the application reads a topic.
    pub(in super::super) fn subscribes(&self, topic: &str) -> bool {
        self.read_topics().any(|name| name == topic)
    }

    pub(in super::super) fn read_topics(&self) -> impl Iterator<Item = &String> {
        let topology = self.topology.iter().filter(|_| !self.members.is_empty());
        let parts = topology.flat_map(|topology| &topology.parts);
        parts.flat_map(|part| part.inputs())
    }

    /// A member of this epoch, for a commit or a look at offsets.
    pub(in super::super) fn check(&self, membership: &Membership) -> Result<()> {
        let member = self.members.get(&membership.member);
        match member.ok_or(Error::UnknownMember)?.standing.epoch {
            epoch if epoch == membership.generation => Ok(()),
            _ => Err(Error::StaleMemberEpoch),
        }
    }

    /// Whether offsets may be committed: by a member in its epoch, or in an older one for input of tasks
    /// that it had by then and still has (KIP-1251). Its heartbeat may be under way.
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
        let standing = &member.standing;
        let had = |topic: &str, partition: i32| {
            let mut parts = self.topology.iter().flat_map(|topology| &topology.parts);
            parts.any(|part| {
                let since = standing.since.get(&(part.id.clone(), partition));
                since.is_some_and(|since| *since <= membership.generation)
                    && part.inputs().any(|name| name == topic)
            })
        };
        let older = (0..standing.epoch).contains(&membership.generation);
        let mut topics = commit.topics.iter();
        let all = |topic: &crate::groups::CommitTopic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| had(&topic.name, partition.partition))
        };
        if older && topics.all(all) {
            Ok(())
        } else {
            checked
        }
    }

    /// The records that say that the group is gone.
    pub(in super::super) fn bury(&mut self, cx: &mut Cx<'_>) {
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

    /// Leaves the records of all that is stored of it.
    pub(in super::super) fn retell(&self, cx: &mut Cx<'_>) {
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

    pub(in super::super) fn describe(&self, topics: &dyn Topics) -> DescribedStreams {
        let members = self.members.iter().map(|(id, member)| {
            let wishes = member.wishes.clone();
            let standing = &member.standing;
            DescribedStreamsMember {
                id: id.clone(),
                instance: wishes.instance,
                rack: wishes.rack,
                epoch: standing.epoch,
                client: wishes.client,
                topology_epoch: wishes.topology_epoch,
                process: wishes.process,
                endpoint: wishes.endpoint,
                tags: wishes.tags,
                offsets: member.offsets.clone(),
                end_offsets: member.end_offsets.clone(),
                assigned: standing.assigned.clone(),
                target: self.target.get(id).cloned().unwrap_or_default(),
            }
        });
        let mut topology = self.topology.clone();
        let parts = topology.iter_mut().flat_map(|topology| &mut topology.parts);
        for topic in parts.flat_map(|part| part.repartitions.iter_mut().chain(&mut part.changelogs))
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
