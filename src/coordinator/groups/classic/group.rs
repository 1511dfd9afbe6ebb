//! The state of a classic group, its stored record, and the requests that cause no rebalance.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, TimestampMs};
use corelog_wire::kafka::Array;
use corelog_wire::kafka::internal::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupMetadataKey,
    GroupMetadataMember, GroupMetadataValue,
};

use super::Member;
use super::join::FIRST_JOIN_MAX;
use crate::groups::cx::Cx;
use crate::groups::records::made;
use crate::groups::{Client, Described, DescribedMember, Membership, Reply};
use crate::{Error, Result, Stored};

/// The protocol type of Kafka's consumers, whose member metadata lists the subscribed topics.
pub(in super::super) const CONSUMER/*>CONSUMER_PROTOCOL_TYPE*/: &str = "consumer";
/// The version in which `GroupMetadataValue` records are written.
const GROUP_METADATA_VERSION: i16 = 3;

/// The phase of a classic group in the rebalance protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in super::super) enum State/*>ClassicGroupState*/ {
    /// The group has no members, but may have offsets.
    Empty,
    /// The group waits for its members to send JoinGroup.
    Preparing/*>PreparingRebalance*/,
    /// The group waits for the leader's SyncGroup with the assignments.
    Completing/*>CompletingRebalance*/,
    /// The assignments of the current generation are available.
    Stable,
}

impl State {
    /// Returns Kafka's name of the state, as DescribeGroups and ListGroups report it.
    pub(in super::super) fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Preparing => "PreparingRebalance",
            State::Completing => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

/// The timing of the phase in which a rebalance waits for JoinGroup requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Preparing/*>JoinPhase*/ {
    /// The time at which the rebalance continues without the members that have not joined.
    pub(super) until/*>deadline*/: Monotonic,
    /// The time by which the wait for more members may still be extended. None unless the group was
    /// empty.
    pub(super) initial/*>initial_delay_left*/: Option<Duration>,
    /// A member was added since the deadline was set.
    pub(super) grown/*>has_new_member*/: bool,
}

/// The membership of a group that uses JoinGroup and SyncGroup, in which the leader assigns.
pub(in super::super) struct Classic/*>ClassicGroup*/ {
    pub(in super::super) id: String,
    pub(super) state: State,
    /// The time of the last change of state.
    pub(in super::super) since/*>state_since*/: TimestampMs,
    pub(super) generation: i32,
    /// The oldest generation that is still accepted. It is below the current one after a migration
    /// from KIP-848, until the members have rejoined.
    pub(super) oldest/*>oldest_generation*/: i32,
    /// The kind of members, such as `consumer` or `connect`. Empty before the first member joins.
    pub(in super::super) protocol_type: String,
    /// The protocol selected for this generation, such as the name of an assignor.
    pub(super) protocol: Option<String>,
    /// The id of the member that computes the assignments.
    pub(super) leader: Option<String>,
    pub(super) members: BTreeMap<String, Member>,
    /// The current member id of each `group.instance.id`.
    pub(super) statics/*>static_members*/: BTreeMap<String, String>,
    /// The member ids that were issued but have not joined yet (KIP-394), each with its expiry.
    pub(super) invited/*>pending_members*/: BTreeMap<String, Monotonic>,
    /// The timing of the join phase, while the group prepares a rebalance.
    pub(super) preparing/*>join_phase*/: Option<Preparing>,
    /// The time at which the members that have not sent SyncGroup are removed.
    pub(super) sync_until/*>sync_deadline*/: Option<Monotonic>,
}

impl Classic {
    pub(in super::super) fn new(id: &str, wall: TimestampMs) -> Self {
        Self {
            id: id.to_owned(),
            state: State::Empty,
            since: wall,
            generation: 0,
            oldest: 0,
            protocol_type: String::new(),
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            statics: BTreeMap::new(),
            invited: BTreeMap::new(),
            preparing: None,
            sync_until: None,
        }
    }

    pub(in super::super) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(in super::super) fn state(&self) -> State {
        self.state
    }

    /// Returns whether the group has no members, including pending ones.
    pub(in super::super) fn is_vacant(&self) -> bool {
        self.state == State::Empty && self.members.is_empty() && self.invited.is_empty()
    }

    /// Returns whether the group may have a record in the log, which is so from its first
    /// generation on.
    pub(in super::super) fn was_stored(&self) -> bool {
        self.generation > 0
    }

    /// Returns the longest rebalance timeout of any member, which limits both the join and the sync
    /// phase.
    pub(super) fn longest_rebalance/*>rebalance_timeout*/(&self) -> Duration {
        let longest = self.members.values().map(Member::rebalance).max();
        longest.unwrap_or_default()
    }

    /// Changes the state, and clears the deadlines of other phases.
    pub(super) fn go/*>transition_to*/(&mut self, state: State, cx: &Cx<'_>) {
        self.state = state;
        self.since = cx.wall();
        if state != State::Preparing {
            self.preparing = None;
        }
        if state != State::Completing {
            self.sync_until = None;
        }
    }

    /// Checks that a request comes from a current member, and returns that member's id.
    ///
    /// # Errors
    /// `UnknownMember`, or `FencedInstance` if another member has taken over the instance id.
    pub(super) fn member_of/*>validate_member*/(&self, membership: &Membership) -> Result<&str> {
        if let Some(instance) = &membership.instance {
            let current_id = self.statics.get(instance).ok_or(Error::UnknownMember)?;
            return if *current_id == membership.member {
                Ok(current_id)
            } else {
                Err(Error::FencedInstance)
            };
        }
        let entry = self.members.get_key_value(&membership.member);
        entry.map(|(id, _)| id.as_str()).ok_or(Error::UnknownMember)
    }

    /// Returns `IllegalGeneration` unless the request's generation is still accepted.
    pub(super) fn check_generation(&self, membership: &Membership) -> Result<()> {
        if (self.oldest..=self.generation).contains(&membership.generation) {
            Ok(())
        } else {
            Err(Error::IllegalGeneration)
        }
    }

    /// Restarts a member's session timeout. A new member that waits for its first generation cannot
    /// send heartbeats, so it gets [`FIRST_JOIN_MAX`] instead.
    pub(super) fn touch/*>renew_session*/(&mut self, member: &str, cx: &mut Cx<'_>) {
        if let Some(member) = self.members.get_mut(member) {
            member.deadline = cx.wake_in(if member.is_new && member.joining.is_some() {
                FIRST_JOIN_MAX
            } else {
                member.session()
            });
        }
    }

    /// Handles Heartbeat: renews the session, and returns `RebalanceInProgress` if the member must
    /// rejoin.
    pub(in super::super) fn heartbeat(
        &mut self,
        membership: &Membership,
        cx: &mut Cx<'_>,
    ) -> Result<Reply> {
        let member = self.member_of(membership)?.to_owned();
        self.check_generation(membership)?;
        match self.state {
            State::Empty => Err(Error::UnknownMember),
            State::Preparing => {
                self.touch(&member, cx);
                Err(Error::RebalanceInProgress)
            }
            State::Completing | State::Stable => {
                self.touch(&member, cx);
                Ok(Reply::Done)
            }
        }
    }

    /// Checks whether the sender may commit offsets, and renews its session if it is a member.
    ///
    /// A transactional commit is also accepted without a member id, and while a rebalance
    /// completes.
    pub(in super::super) fn check_commit(
        &mut self,
        membership: &Membership,
        is_transactional: bool,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let has_no_generation = membership.generation < 0;
        // Admin tools and consumers with manual assignment commit without a generation.
        if has_no_generation && self.state == State::Empty {
            return Ok(());
        }
        let names_member = !membership.member.is_empty() || membership.instance.is_some();
        if !has_no_generation || names_member {
            let member = self.member_of(membership)?.to_owned();
            self.check_generation(membership)?;
            if self.state == State::Completing && !is_transactional {
                return Err(Error::RebalanceInProgress);
            }
            self.touch(&member, cx);
            return Ok(());
        }
        if is_transactional {
            // Producers from before KIP-447 send no member id.
            Ok(())
        } else {
            Err(Error::UnknownMember)
        }
    }

    /// Returns whether any member subscribes to the topic. A subscription that cannot be decoded
    /// counts as including every topic.
    pub(in super::super) fn subscribes/*>is_subscribed_to*/(&self, topic: &str) -> bool {
        self.members.values().any(|member| {
            let selected = self.protocol.as_deref();
            let metadata = member.metadata(selected.unwrap_or_default());
            let subscription = ConsumerProtocolSubscription::decode(&metadata);
            subscription.map_or(true, |s| s.topics.iter().any(|name| name == topic))
        })
    }

    /// Returns the topics in the members' assignments, with duplicates. Returns none unless the
    /// members are consumers.
    pub(in super::super) fn assigned_topics(&self) -> impl Iterator<Item = &str> {
        let members = self.members.values().filter(|_| self.is_consumers());
        let assignments = members.filter_map(|m| ConsumerProtocolAssignment::decode(&m.assignment).ok());
        assignments.flat_map(|assignment| Vec::from_iter(assignment.assigned_partitions.iter().map(|partitions| partitions.topic)))
    }

    pub(in super::super) fn is_consumers/*>has_consumer_protocol_type*/(&self) -> bool {
        self.protocol_type == CONSUMER
    }

    /// Returns the group for DescribeGroups. The protocol, metadata and assignments are empty
    /// unless the group is stable.
    pub(in super::super) fn describe(&self) -> Described {
        let is_stable = self.state == State::Stable;
        let selected = self.protocol.clone().filter(|_| is_stable);
        let protocol = selected.unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| DescribedMember {
            id: id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            metadata: if is_stable {
                member.metadata(&protocol)
            } else {
                Bytes::new()
            },
            assignment: if is_stable {
                member.assignment.clone()
            } else {
                Bytes::new()
            },
        });
        Described {
            state: self.state.name(),
            protocol_type: self.protocol_type.clone(),
            members: members.collect(),
            protocol,
        }
    }

    /// Returns the `GroupMetadata` record that stores the group's current state.
    pub(in super::super) fn record/*>to_record*/(&self) -> Stored {
        self.record_with(self.leader.as_deref())
    }

    /// Returns a `GroupMetadata` record that is valid even during a rebalance. It then has no
    /// leader, so loading it makes the members rejoin.
    pub(in super::super) fn retell/*>to_snapshot_record*/(&self) -> Stored {
        let is_at_rest = matches!(self.state, State::Empty | State::Stable);
        self.record_with(self.leader.as_deref().filter(|_| is_at_rest))
    }

    /// Encodes the group's `GroupMetadata` record with the given leader.
    fn record_with/*>record_with_leader*/(&self, leader: Option<&str>) -> Stored {
        let selected = self.protocol.as_deref();
        let subscriptions: Vec<(&String, &Member, Bytes)> = self
            .members
            .iter()
            .map(|(id, member)| (id, member, member.metadata(selected.unwrap_or_default())))
            .collect();
        let members: Vec<GroupMetadataMember<'_>> = subscriptions
            .iter()
            .map(|(id, member, metadata)| GroupMetadataMember {
                member_id: id,
                group_instance_id: member.instance.as_deref(),
                client_id: &member.client.id,
                client_host: &member.client.host,
                rebalance_timeout: member.rebalance_ms,
                session_timeout: member.session_ms,
                subscription: metadata,
                assignment: &member.assignment,
            })
            .collect();
        let value = GroupMetadataValue {
            protocol_type: &self.protocol_type,
            generation: self.generation,
            protocol: selected,
            leader,
            current_state_timestamp: self.since.0,
            members: Array::from(members),
        };
        Stored {
            key: made(GroupMetadataKey { group: &self.id }.encode()),
            value: Some(made(value.encode(GROUP_METADATA_VERSION))),
        }
    }

    /// Restores a group from its record. The sessions don't run until [`Classic::resume`].
    pub(in super::super) fn restore/*>from_record*/(id: &str, value: &GroupMetadataValue<'_>) -> Self {
        let mut group = Self::new(id, TimestampMs(value.current_state_timestamp));
        group.generation = value.generation;
        group.oldest = value.generation;
        group.protocol_type = value.protocol_type.to_owned();
        group.protocol = value.protocol.map(str::to_owned);
        group.leader = value.leader.map(str::to_owned);
        for stored in value.members.iter() {
            let protocol = value.protocol.unwrap_or_default().to_owned();
            let session_ms = stored.session_timeout;
            let member = Member {
                instance: stored.group_instance_id.map(str::to_owned),
                client: Client {
                    id: stored.client_id.to_owned(),
                    host: stored.client_host.to_owned(),
                },
                session_ms,
                rebalance_ms: match stored.rebalance_timeout {
                    // Version 0 of the record has no rebalance timeout.
                    -1 => session_ms,
                    timeout_ms => timeout_ms,
                },
                protocols: vec![(protocol, Bytes::copy_from_slice(stored.subscription))],
                assignment: Bytes::copy_from_slice(stored.assignment),
                joining: None,
                syncing: None,
                is_new: false,
                synced: true,
                deadline: Monotonic(0),
            };
            if let Some(instance) = &member.instance {
                let member_id = stored.member_id.to_owned();
                group.statics.insert(instance.clone(), member_id);
            }
            group.members.insert(stored.member_id.to_owned(), member);
        }
        if !group.members.is_empty() {
            group.state = State::Stable;
        }
        group
    }

    /// Restarts all sessions and phase deadlines, after a load or a stall in which no requests
    /// could be received.
    pub(in super::super) fn resume(&mut self, cx: &mut Cx<'_>) {
        let members: Vec<String> = self.members.keys().cloned().collect();
        for member in members {
            self.touch(&member, cx);
        }
        for deadline in self.invited.values_mut() {
            *deadline = cx.wake_in(cx.settings().session_min).max(*deadline);
        }
        let rebalance_timeout = self.longest_rebalance();
        if let Some(join_phase) = &mut self.preparing {
            join_phase.until = cx.wake_in(match join_phase.initial {
                Some(_) => cx.settings().initial_delay,
                None => rebalance_timeout,
            });
        }
        self.sync_until = self.sync_until.map(|_| cx.wake_in(rebalance_timeout));
        if self.leader.is_none() && !self.members.is_empty() {
            // The group was stored during a rebalance, or has just migrated from KIP-848.
            self.rebalance(cx);
        }
    }
}
