//! Serves classic members in a consumer group (KIP-848), and converts a live group between the two
//! protocols. It is upgraded when the first member of the new protocol joins, and downgraded when
//! the last one leaves.

use bytes::Bytes;
use corelog_base::CollectTree;
use corelog_wire::kafka::internal::{
    ConsumerProtocolAssignment, ConsumerProtocolPartitions, ConsumerProtocolSubscription,
};

use super::Assignment;
use super::group::Consumer;
use super::member::{ClassicWishes, Member, Phase, Standing, Wishes};
use super::places::Entry;
use super::records;
use crate::groups::classic::{Classic, Part, State};
use crate::groups::cx::Cx;
use crate::groups::records::{made, no_classic_group};
use crate::groups::standing::Held;
use crate::groups::{Join, Joined, Leaver, Membership, Reply, Synced};
use crate::{Error, Result, Topics};

/// The highest supported version of the embedded consumer protocol.
const PROTOCOL_VERSION_MAX: i16 = 3;

/// Converts partitions by topic name into an assignment by topic id. Omits topics that don't exist.
fn by_id/*>resolve_topic_ids*/<'a>(
    named: impl Iterator<Item = ConsumerProtocolPartitions<'a>>,
    topics: &dyn Topics,
) -> Assignment {
    let mut assignment = Assignment::default();
    for topic in named {
        if let Some((id, _)) = topics.named(topic.topic) {
            for partition in topic.partitions.iter() {
                assignment.insert(id, partition);
            }
        }
    }
    assignment
}

/// Encodes an assignment for a classic member, in the protocol version of its `subscription`.
fn in_words/*>encode_classic_assignment*/(assignment: &Assignment, subscription: &[u8], topics: &dyn Topics) -> Bytes {
    let subscription_version = subscription.first_chunk().copied().map(i16::from_be_bytes);
    let version = subscription_version.unwrap_or(0).clamp(0, PROTOCOL_VERSION_MAX);
    let named = assignment.topics().filter_map(|(id, partitions)| {
        Some(ConsumerProtocolPartitions {
            topic: topics.with_id(id)?.0,
            partitions: partitions.iter().copied().collect(),
        })
    });
    let value = ConsumerProtocolAssignment {
        assigned_partitions: named.collect(),
        user_data: None,
    };
    made(value.encode(version))
}

/// Builds a classic member's metadata from the subscription in its first protocol. Returns `None`
/// if that cannot be decoded.
fn wishes/*>metadata_from_classic*/(classic_member: &Part) -> Option<Wishes> {
    let (_, metadata) = classic_member.protocols.first()?;
    let subscription = ConsumerProtocolSubscription::decode(metadata).ok()?;
    Some(Wishes {
        instance: classic_member.instance.clone(),
        rack: subscription.rack_id.map(str::to_owned),
        client: classic_member.client.clone(),
        topics: subscription.topics.iter().map(str::to_owned).collect_tree(),
        pattern: None,
        rebalance_ms: classic_member.rebalance_ms,
        assignor: None,
        classic: Some(ClassicWishes {
            session_ms: classic_member.session_ms,
            protocols: classic_member.protocols.clone(),
        }),
    })
}

impl Consumer {
    /// Converts a classic group. Returns `None` if a member's subscription or assignment cannot be
    /// decoded. Nothing is stored until [`Consumer::follow`].
    pub(in super::super) fn of_classic/*>from_classic*/(classic: &Classic, topics: &dyn Topics) -> Option<Consumer> {
        let mut group = Consumer::new(&classic.id);
        if classic.state() == State::Empty {
            return Some(group);
        }
        group.epoch = classic.generation();
        group.target_epoch = group.epoch;
        for classic_member in classic.parts() {
            let metadata = wishes(&classic_member)?;
            let decoded = ConsumerProtocolAssignment::decode(&classic_member.assignment);
            let assigned = if classic_member.assignment.is_empty() {
                Assignment::default()
            } else {
                by_id(decoded.ok()?.assigned_partitions.iter(), topics)
            };
            group.note(&classic_member.id, metadata);
            group.target.insert(classic_member.id.clone(), assigned.clone());
            let current = Standing {
                epoch: group.epoch,
                previous: group.epoch,
                assigned,
                ..Standing::default()
            };
            group.place(&classic_member.id, current.dated(group.epoch));
        }
        Some(group)
    }

    /// Dissolves the classic group from which this one was converted, and stores this group in its
    /// place.
    pub(in super::super) fn follow/*>replace_classic*/(&mut self, classic: &mut Classic, cx: &mut Cx<'_>) {
        classic.dissolve(cx);
        if classic.was_stored() {
            cx.store(no_classic_group(&self.id));
        }
        if !self.members.is_empty() {
            self.since = cx.wall();
            self.store_all(cx);
            self.resume(cx);
        }
    }

    /// Emits all records of the group's state.
    pub(in super::super) fn retell/*>snapshot*/(&self, cx: &mut Cx<'_>) {
        if !self.was_stored() {
            return;
        }
        self.store_all(cx);
        let wall = cx.wall().0;
        for (pattern, topics) in &self.patterns {
            cx.store(records::pattern(&self.id, pattern, topics.iter(), wall));
        }
    }

    /// Emits the records of the group's epochs, and of each member's metadata, target and current
    /// assignment.
    fn store_all/*>store_members_and_assignments*/(&self, cx: &mut Cx<'_>) {
        for (id, member) in &self.members {
            cx.store(records::wishes(&self.id, id, &member.wishes));
        }
        cx.store(records::epoch(&self.id, self.epoch, self.hash));
        for (id, target) in &self.target {
            cx.store(records::target(&self.id, id, target));
        }
        cx.store(records::target_epoch(&self.id, self.target_epoch));
        for (id, member) in &self.members {
            cx.store(records::standing(&self.id, id, &member.standing));
        }
    }

    /// Builds the classic group that replaces this one once only classic members remain.
    pub(in super::super) fn to_classic(&self, cx: &Cx<'_>) -> Classic {
        let classic_members = self.members.iter().filter_map(|(id, member)| {
            let classic = member.wishes.classic.as_ref()?;
            let (_, subscription) = classic.protocols.first()?;
            let assigned = &member.standing.assigned;
            Some(Part {
                id: id.clone(),
                instance: member.wishes.instance.clone(),
                client: member.wishes.client.clone(),
                session_ms: classic.session_ms,
                rebalance_ms: member.wishes.rebalance_ms,
                protocols: classic.protocols.clone(),
                assignment: in_words(assigned, subscription, cx.at.topics),
            })
        });
        let epochs = self.members.values().map(|member| member.standing.epoch);
        let oldest = epochs.clone().min();
        let newest = epochs.max();
        let generations = oldest.unwrap_or(self.epoch)..=newest.unwrap_or(self.epoch);
        Classic::of_parts(&self.id, generations, classic_members.collect(), cx)
    }

    /// Handles a classic member's JoinGroup. The member gets its epoch as the generation, and is
    /// never the leader.
    pub(in super::super) fn classic_join(&mut self, join: &Join, cx: &mut Cx<'_>) -> Result<Reply> {
        join.check_session(cx)?;
        if join.member.is_empty() && join.instance.is_none() && join.abilities.takes_id {
            return Ok(Reply::JoinAs(cx.member_id(&join.client.id)));
        }
        let (protocol, metadata) = join.protocols.first().ok_or(Error::InconsistentProtocol)?;
        let subscription = ConsumerProtocolSubscription::decode(metadata);
        let subscription = subscription.map_err(|_| Error::InconsistentProtocol)?;
        if join.protocol_type != crate::groups::classic::CONSUMER {
            return Err(Error::InconsistentProtocol);
        }
        let owned = by_id(subscription.owned_partitions.iter(), cx.at.topics);
        let holder = join.instance.as_ref().map(|i| self.statics.get(i));
        match holder {
            Some(Some(holder)) if !join.member.is_empty() && *holder != join.member => {
                return Err(Error::FencedInstance);
            }
            Some(None) if !join.member.is_empty() => return Err(Error::UnknownMember),
            _ => {}
        }
        let members_max = cx.settings().members_max;
        let is_full = u32::try_from(self.members.len()).is_ok_and(|n| n >= members_max);
        let is_member = matches!(holder, Some(Some(_))) || self.members.contains_key(&join.member);
        if is_full && !is_member {
            return Err(Error::GroupFull);
        }
        let id = if join.member.is_empty() {
            cx.member_id(&join.client.id)
        } else {
            join.member.clone()
        };
        let classic_member = Part::of_join(&id, join);
        let member_metadata = wishes(&classic_member).ok_or(Error::InconsistentProtocol)?;
        self.holds.refuse(&id, Error::FencedMemberEpoch, cx);
        let join_kind = self.enter(&id, join.instance.as_deref(), cx);
        let subscription_changed = self.want(&id, member_metadata, join_kind, cx);
        let topics_changed = self.look(cx);
        if join_kind == Entry::New || subscription_changed || topics_changed {
            self.bump(cx);
        }
        self.aim(cx);
        self.reconcile(&id, Some(&owned), cx);
        self.touch(&id, cx);
        self.await_classic(&id, cx);
        let epoch = self.members.get(&id).map(|m| m.standing.epoch);
        Ok(Reply::Joined(Joined {
            generation: epoch.unwrap_or_default(),
            protocol_type: join.protocol_type.clone(),
            protocol: protocol.clone(),
            leader: String::new(),
            member: id,
            skip_assignment: false,
            members: Vec::new(),
        }))
    }

    /// Returns the member that sent a request, if it uses the classic protocol, owns its instance
    /// id, and has the right generation.
    fn classic_member/*>validate_classic_member*/(&self, membership: &Membership) -> Result<&Member> {
        if let Some(instance) = &membership.instance {
            let holder = self.statics.get(instance).ok_or(Error::UnknownMember)?;
            if *holder != membership.member {
                return Err(Error::FencedInstance);
            }
        }
        let member = self.members.get(&membership.member);
        let member = member.filter(|member| member.wishes.classic.is_some());
        let member = member.ok_or(Error::UnknownMember)?;
        if membership.generation == member.standing.epoch {
            Ok(member)
        } else {
            Err(Error::IllegalGeneration)
        }
    }

    /// Starts the rebalance timeout within which a classic member must join again or request its
    /// assignment.
    fn await_classic/*>start_rejoin_timer*/(&mut self, id: &str, cx: &mut Cx<'_>) {
        if let Some(member) = self.members.get_mut(id) {
            member.rejoin_by = Some(cx.wake_in(member.rebalance()));
        }
    }

    /// Handles a classic member's SyncGroup, and returns its current assignment.
    pub(in super::super) fn classic_sync(
        &mut self,
        membership: &Membership,
        cx: &mut Cx<'_>,
    ) -> Result<Reply> {
        let member = self.classic_member(membership)?;
        let classic = member.wishes.classic.as_ref();
        let (protocol, subscription) = classic
            .and_then(|classic| classic.protocols.first())
            .ok_or(Error::UnknownMember)?;
        let synced = Synced {
            protocol_type: crate::groups::classic::CONSUMER.to_owned(),
            protocol: protocol.clone(),
            assignment: in_words(&member.standing.assigned, subscription, cx.at.topics),
        };
        self.touch(&membership.member, cx);
        if let Some(member) = self.members.get_mut(&membership.member) {
            member.rejoin_by = None;
        }
        Ok(Reply::Synced(synced))
    }

    /// Handles a classic member's Heartbeat. If the member has to reconcile, returns
    /// `RebalanceInProgress` and starts its rebalance timeout.
    ///
    /// Nothing is stored. The heartbeats of the other members refresh the topics and the target.
    pub(in super::super) fn classic_heartbeat(
        &mut self,
        membership: &Membership,
        cx: &mut Cx<'_>,
    ) -> Result<Reply> {
        self.classic_member(membership)?;
        self.touch(&membership.member, cx);
        let member = self.classic_member(membership)?;
        let current = &member.standing;
        let waits_for_others = || {
            let empty = Assignment::default();
            let target = self.target.get(&membership.member).unwrap_or(&empty);
            let pending = target.minus(&current.assigned);
            pending
                .each()
                .all(|partition| self.owners.contains_key(&partition))
        };
        let must_rejoin = match current.phase {
            _ if current.epoch < self.epoch => true,
            Phase::Stable => false,
            Phase::Unrevoked => true,
            Phase::Unreleased => !waits_for_others(),
        };
        if !must_rejoin {
            return Ok(Reply::Done);
        }
        if member.rejoin_by.is_none() {
            self.await_classic(&membership.member, cx);
        }
        Err(Error::RebalanceInProgress)
    }

    /// Handles LeaveGroup, and returns the outcome for each member.
    pub(in super::super) fn classic_leave(&mut self, members: &[Leaver], cx: &mut Cx<'_>) -> Reply {
        let mut outcomes = Vec::new();
        for leaving in members {
            let holder = leaving
                .instance
                .as_ref()
                .map(|i| self.statics.get(i).cloned());
            let id = match holder {
                Some(None) => Err(Error::UnknownMember),
                Some(Some(holder)) if leaving.member.is_empty() || holder == leaving.member => {
                    Ok(holder)
                }
                Some(Some(_)) => Err(Error::FencedInstance),
                None => Ok(leaving.member.clone()),
            };
            let member_id = id.and_then(|id| {
                if self.members.contains_key(&id) {
                    Ok(id)
                } else {
                    Err(Error::UnknownMember)
                }
            });
            outcomes.push(member_id.map(|id| self.remove(&id, cx)));
        }
        if outcomes.iter().any(Result::is_ok) {
            self.shrunk(cx);
        }
        Reply::Left(outcomes)
    }
}
