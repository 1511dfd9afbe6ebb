//! The group: its members, its target, and who has what.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Monotonic, TimestampMs, TopicId};

use super::holds::Holds;
use super::member::{Member, Standing};
use super::{Assignment, records};
use crate::groups::cx::Cx;
use crate::groups::{Commit, DescribedConsumer, DescribedConsumerMember, Membership, Viewer};
use crate::{Error, Result, Topics};

#[derive(Default)]
pub(in super::super) struct Consumer {
    pub(in super::super) id: String,
    /// Raised by every change that the target depends on.
    pub(super) epoch: i32,
    /// When the epoch was raised last; if nobody is left, that is when the last one went.
    pub(super) since: TimestampMs,
    /// Of the topics that are read, as of the epoch.
    pub(super) hash: i64,
    /// The epoch that the target was made for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, Assignment>,
    pub(super) members: BTreeMap<String, Member>,
    /// Members by the instance of a static member.
    pub(super) statics: BTreeMap<String, String>,
    /// The topics that each pattern matched when it was looked at last.
    pub(super) patterns: BTreeMap<String, BTreeSet<String>>,
    pub(super) owners: BTreeMap<(TopicId, i32), String>,
    /// Topics were made, grown or deleted since the group looked at them.
    pub(super) topics_changed: bool,
    /// Of the last heartbeat. As in Kafka, patterns are matched with the ACLs of the member whose heartbeat finds them due.
    pub(super) viewer: Option<Viewer>,
    /// While the group is loaded: where members stand whose wishes have yet to come.
    pub(super) nameless: BTreeMap<String, Standing>,
    pub(super) holds: Holds,
    /// No member is lost before this. So the end of a hold needs no look at all members.
    pub(super) due: Option<Monotonic>,
}

impl Consumer {
    pub(in super::super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            topics_changed: true,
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

    /// Every member speaks the classic protocol, and there are some.
    pub(in super::super) fn is_classic(&self) -> bool {
        let mut members = self.members.values();
        !self.members.is_empty() && members.all(|member| member.wishes.classic.is_some())
    }

    pub(in super::super) fn state(&self) -> &'static str {
        let settled = |member: &Member| member.standing.is_settled(self.target_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if !self.members.values().all(settled) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    pub(in super::super) fn note_topics(&mut self) {
        self.topics_changed = true;
    }

    pub(in super::super) fn subscribes(&self, topic: &str) -> bool {
        self.members
            .keys()
            .any(|id| self.wanted(id).any(|name| name == topic))
    }

    pub(in super::super) fn assigned_topics(&self) -> impl Iterator<Item = TopicId> {
        self.owners.keys().map(|(topic, _)| *topic)
    }

    /// The names of the topics that a member reads.
    pub(super) fn wanted(&self, id: &str) -> impl Iterator<Item = &String> {
        let wishes = self.members.get(id).map(|member| &member.wishes);
        let named = wishes.into_iter().flat_map(|wishes| &wishes.topics);
        let pattern = wishes.and_then(|wishes| wishes.pattern.as_ref());
        let matched = pattern.and_then(|pattern| self.patterns.get(pattern));
        named.chain(matched.into_iter().flatten())
    }

    /// A member of this epoch, for a commit or a look at offsets.
    pub(in super::super) fn check(&self, membership: &Membership) -> Result<()> {
        let member = self.members.get(&membership.member);
        let member = member.ok_or(Error::UnknownMember)?;
        match (
            &member.wishes.classic,
            membership.generation == member.standing.epoch,
        ) {
            (_, true) => Ok(()),
            (Some(_), false) => Err(Error::IllegalGeneration),
            (None, false) => Err(Error::StaleMemberEpoch),
        }
    }

    /// Whether offsets may be committed: by a member in its epoch, or in an older one for partitions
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
        let epoch = membership.generation;
        let mut partitions = commit.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| (topic.id, partition.partition))
        });
        let since = &member.standing.since;
        let had = |partition| since.get(&partition).is_some_and(|since| *since <= epoch);
        if epoch < member.standing.epoch && partitions.all(had) {
            Ok(())
        } else {
            checked
        }
    }

    /// Since when its offsets count as unused, if nobody is left.
    pub(in super::super) fn empty_since(&self) -> Option<TimestampMs> {
        self.members.is_empty().then_some(self.since)
    }

    pub(in super::super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The records that say that the group is gone.
    pub(in super::super) fn bury(&mut self, cx: &mut Cx<'_>) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            self.remove(&id, cx);
        }
        for pattern in std::mem::take(&mut self.patterns).into_keys() {
            cx.store(records::no_pattern(&self.id, &pattern));
        }
        cx.store(records::no_target_epoch(&self.id));
        cx.store(records::no_epoch(&self.id));
    }

    pub(in super::super) fn describe(&self, topics: &dyn Topics) -> DescribedConsumer {
        let tell = |assignment: &Assignment| {
            let named = assignment.topics();
            named
                .map(|(id, partitions)| {
                    let name = topics.with_id(id).map(|(name, _)| name);
                    let name = name.unwrap_or_default().to_owned();
                    (id, name, partitions.iter().copied().collect())
                })
                .collect()
        };
        let nothing = Assignment::default();
        let members = self.members.iter().map(|(id, member)| {
            let wishes = &member.wishes;
            DescribedConsumerMember {
                id: id.clone(),
                instance: wishes.instance.clone(),
                rack: wishes.rack.clone(),
                epoch: member.standing.epoch,
                client: wishes.client.clone(),
                topics: wishes.topics.iter().cloned().collect(),
                pattern: wishes.pattern.clone(),
                assigned: tell(&member.standing.assigned),
                target: tell(self.target.get(id).unwrap_or(&nothing)),
                classic: wishes.classic.is_some(),
            }
        });
        DescribedConsumer {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor: self.assignor(),
            members: members.collect(),
        }
    }
}
