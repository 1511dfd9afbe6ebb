//! One group of any type. Dispatches requests by protocol, and migrates between protocols.

use corelog_base::{Monotonic, TimestampMs, TopicId};
use corelog_wire::kafka::internal::OffsetsKey;

use super::classic::{Classic, State};
use super::consumer::Consumer;
use super::cx::Cx;
use super::offsets::{Offset, Offsets, has_expired};
use super::share::Share;
use super::streams::Streams;
use super::{
    Beat, Commit, ConsumerHeartbeat, Heartbeat, Join, Leave, Listed, Membership, Reply,
    ShareHeartbeat, StreamsBeat, StreamsHeartbeat, Sync, records,
};
use crate::{Error, Replayed, Result, Token};

/// A group of any type, with its members and committed offsets.
pub(super) struct Group/*>CoordinatedGroup*/ {
    id: String,
    pub(super) members: Members,
    pub(super) offsets: Offsets,
    /// The deadline under which the group is registered in the coordinator's timers.
    pub(super) scheduled/*>next_tick*/: Option<Monotonic>,
}

/// The members of a group, in the form of the protocol that the group uses.
pub(super) enum Members/*>GroupMembers*/ {
    /// JoinGroup and SyncGroup. A group that only stores offsets is an empty classic group.
    Classic(Classic),
    /// The consumer protocol (KIP-848).
    Consumer(Consumer),
    /// A share group (KIP-932).
    Share(Share),
    /// The Kafka Streams protocol (KIP-1071).
    Streams(Streams),
}

impl Group {
    /// Creates an empty classic group. Its first member may change its type.
    pub(super) fn new(id: &str, wall: TimestampMs) -> Self {
        Self {
            id: id.to_owned(),
            members: Members::Classic(Classic::new(id, wall)),
            offsets: Offsets::default(),
            scheduled: None,
        }
    }

    /// Returns Kafka's name of the group's state.
    pub(super) fn state/*>state_name*/(&self) -> &'static str {
        match &self.members {
            Members::Classic(classic) => classic.state().name(),
            Members::Consumer(consumer) => consumer.state(),
            Members::Share(share) => share.state(),
            Members::Streams(streams) => streams.state(),
        }
    }

    /// Returns the group's entry for ListGroups.
    pub(super) fn listed/*>to_listing*/(&self) -> Listed {
        let (protocol_type, kind) = match &self.members {
            Members::Classic(classic) => (classic.protocol_type.clone(), "classic"),
            Members::Consumer(_) => ("consumer".to_owned(), "consumer"),
            Members::Share(_) => ("share".to_owned(), "share"),
            Members::Streams(_) => ("streams".to_owned(), "streams"),
        };
        Listed {
            group: self.id.clone(),
            protocol_type,
            state: self.state(),
            kind,
        }
    }

    /// Handles JoinGroup. An empty consumer or Streams group first becomes a classic group.
    pub(super) fn join(&mut self, join: &Join, token: Token, cx: &mut Cx<'_>) {
        let other_protocol = match &self.members {
            Members::Consumer(consumer) => Some((consumer.epoch(), consumer.empty_since())),
            Members::Streams(streams) => Some((streams.epoch(), streams.empty_since())),
            Members::Classic(_) | Members::Share(_) => None,
        };
        if let Some((epoch, Some(since))) = other_protocol {
            // No member of the other protocol is left. Validate before converting, so that a
            // refused request changes nothing.
            let classic = Classic::of_nobody(&self.id, epoch, since);
            let validation = if join.member.is_empty() {
                classic.judge(join, cx)
            } else {
                Err(Error::UnknownMember)
            };
            if let Err(error) = validation {
                return cx.reply(token, Err(error));
            }
            self.bury_members(cx);
            cx.store(classic.record());
            self.members = Members::Classic(classic);
        }
        match &mut self.members {
            Members::Classic(classic) => classic.join(join, token, cx),
            Members::Consumer(consumer) => {
                let reply = consumer.classic_join(join, cx);
                cx.reply(token, reply);
                self.downgrade(cx);
            }
            Members::Share(_) | Members::Streams(_) => {
                cx.reply(token, Err(Error::InconsistentProtocol));
            }
        }
    }

    /// Handles SyncGroup, in a classic group or from a classic member of a consumer group.
    pub(super) fn sync(&mut self, sync: &Sync, token: Token, cx: &mut Cx<'_>) {
        match &mut self.members {
            Members::Classic(classic) => classic.sync(sync, token, cx),
            Members::Consumer(consumer) => {
                let reply = consumer.classic_sync(&sync.membership, cx);
                cx.reply(token, reply);
            }
            Members::Share(_) | Members::Streams(_) => cx.reply(token, Err(Error::UnknownMember)),
        }
    }

    /// Handles Heartbeat, in a classic group or from a classic member of a consumer group.
    pub(super) fn heartbeat/*>classic_heartbeat*/(&mut self, heartbeat: &Heartbeat, token: Token, cx: &mut Cx<'_>) {
        let reply = match &mut self.members {
            Members::Classic(classic) => classic.heartbeat(&heartbeat.membership, cx),
            Members::Consumer(consumer) => consumer.classic_heartbeat(&heartbeat.membership, cx),
            Members::Share(_) | Members::Streams(_) => Err(Error::UnknownMember),
        };
        cx.reply(token, reply);
    }

    /// Handles LeaveGroup in a classic or consumer group.
    pub(super) fn leave(&mut self, leave: &Leave, token: Token, cx: &mut Cx<'_>) {
        match &mut self.members {
            Members::Classic(classic) => classic.leave(&leave.members, token, cx),
            Members::Consumer(consumer) => {
                let reply = consumer.classic_leave(&leave.members, cx);
                cx.reply(token, Ok(reply));
                self.downgrade(cx);
            }
            Members::Share(_) | Members::Streams(_) => cx.reply(token, Err(Error::UnknownMember)),
        }
    }

    /// Handles ConsumerGroupHeartbeat. A joining member upgrades a classic group to a consumer
    /// group. The caller sends any error.
    pub(super) fn beat/*>consumer_heartbeat*/(
        &mut self,
        request: &ConsumerHeartbeat,
        token: Token,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        if let Members::Classic(classic) = &mut self.members {
            if request.epoch != 0 {
                return Err(Error::GroupNotFound);
            }
            if classic.state() != State::Empty {
                classic.check_convertible(cx.settings().members_max)?;
            }
            let consumer = Consumer::of_classic(classic, cx.at.topics);
            let mut consumer = consumer.ok_or(Error::GroupNotFound)?;
            // Validate before converting, so that a refused request changes nothing.
            consumer.judge(request, cx)?;
            consumer.follow(classic, cx);
            self.members = Members::Consumer(consumer);
        }
        let Members::Consumer(consumer) = &mut self.members else {
            return Err(Error::GroupNotFound);
        };
        let result = consumer.heartbeat(request, token, cx);
        self.downgrade(cx);
        result
    }

    /// Turns the group into a share group, if it has neither members nor offsets.
    fn become_share/*>convert_to_share_if_vacant*/(&mut self, cx: &mut Cx<'_>) {
        if self.is_vacant() && !matches!(self.members, Members::Share(_)) {
            self.bury(cx);
            self.members = Members::Share(Share::new(&self.id));
        }
    }

    /// Records that an empty share group has state in these partitions. A vacant group first
    /// becomes a share group.
    pub(super) fn begin_shared/*>initialize_share_partitions*/(
        &mut self,
        partitions: &[(TopicId, i32)],
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        self.become_share(cx);
        match &mut self.members {
            Members::Share(share) if share.members.is_empty() => {
                share.begin(partitions, cx);
                Ok(())
            }
            Members::Share(_) => Err(Error::NonEmptyGroup),
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Handles ShareGroupHeartbeat. A joining member turns a vacant group into a share group.
    pub(super) fn share/*>share_heartbeat*/(&mut self, request: &ShareHeartbeat, cx: &mut Cx<'_>) -> Result<Beat> {
        if request.epoch == 0 {
            self.become_share(cx);
        }
        match &mut self.members {
            Members::Share(share) => share.heartbeat(request, cx),
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Handles StreamsGroupHeartbeat. A joining member turns an empty group of another type into a
    /// Streams group, which keeps the offsets.
    pub(super) fn streams/*>streams_heartbeat*/(
        &mut self,
        request: &StreamsHeartbeat,
        cx: &mut Cx<'_>,
    ) -> Result<StreamsBeat> {
        let is_convertible = match &self.members {
            Members::Classic(classic) => classic.is_vacant(),
            Members::Consumer(consumer) => consumer.is_empty(),
            Members::Share(_) => self.is_vacant(),
            Members::Streams(_) => false,
        };
        if is_convertible && request.epoch == 0 {
            let streams = Streams::new(&self.id);
            streams.judge(request, cx)?;
            self.bury_members(cx);
            self.members = Members::Streams(streams);
        }
        match &mut self.members {
            Members::Streams(streams) => streams.heartbeat(request, cx),
            _ if request.epoch != 0 => Err(Error::UnknownMember),
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Converts a consumer group back to a classic group, if only classic members remain.
    fn downgrade/*>downgrade_if_all_classic*/(&mut self, cx: &mut Cx<'_>) {
        let Members::Consumer(consumer) = &mut self.members else {
            return;
        };
        if !consumer.is_classic() {
            return;
        }
        let mut classic = consumer.to_classic(cx);
        consumer.bury(cx);
        cx.store(classic.record());
        classic.resume(cx);
        self.members = Members::Classic(classic);
    }

    /// Checks whether the sender may commit these offsets, by the rules of the group's protocol.
    pub(super) fn check_commit(
        &mut self,
        commit: &Commit,
        is_transactional: bool,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let membership = &commit.membership;
        match &mut self.members {
            Members::Classic(classic) => classic.check_commit(membership, is_transactional, cx),
            Members::Consumer(consumer) => consumer.check_commit(commit, is_transactional),
            Members::Share(_) => Err(Error::GroupNotFound),
            Members::Streams(streams) => streams.check_commit(commit, is_transactional),
        }
    }

    /// Checks the member and epoch of an OffsetFetch request, if it has any. Only consumer and
    /// Streams groups validate them.
    pub(super) fn check_fetch(&self, membership: Option<&Membership>) -> Result<()> {
        match (&self.members, membership) {
            (Members::Consumer(consumer), Some(membership)) => consumer.check(membership),
            (Members::Streams(streams), Some(membership)) => streams.check(membership),
            _ => Ok(()),
        }
    }

    /// Returns whether the group has no members. It may still have offsets.
    pub(super) fn is_empty(&self) -> bool {
        match &self.members {
            Members::Classic(classic) => classic.state() == State::Empty,
            Members::Consumer(consumer) => consumer.is_empty(),
            Members::Share(share) => share.members.is_empty(),
            Members::Streams(streams) => streams.is_empty(),
        }
    }

    /// Returns whether the group has no members, offsets or share state, so that it can be deleted
    /// or change its type.
    pub(super) fn is_vacant(&self) -> bool {
        let vacant = match &self.members {
            Members::Classic(classic) => classic.is_vacant(),
            Members::Consumer(consumer) => consumer.is_empty(),
            // A share group keeps its state in partitions until it is explicitly deleted.
            Members::Share(share) => share.members.is_empty() && share.begun.is_empty(),
            Members::Streams(streams) => streams.is_empty(),
        };
        vacant && self.offsets.is_empty()
    }

    /// Returns whether the group is vacant and has no record in the log, so that it can be dropped
    /// without tombstones.
    pub(super) fn is_forgotten/*>is_disposable*/(&self) -> bool {
        let was_stored = match &self.members {
            Members::Classic(classic) => classic.was_stored(),
            Members::Consumer(consumer) => consumer.was_stored(),
            Members::Share(share) => share.epoch > 0,
            Members::Streams(streams) => streams.was_stored(),
        };
        self.is_vacant() && !was_stored
    }

    /// Returns whether a member subscribes to the topic. Always false for share groups, and for
    /// classic groups that are not consumers.
    pub(super) fn subscribes/*>is_subscribed_to*/(&self, topic: &str) -> bool {
        match &self.members {
            Members::Classic(classic) => classic.is_consumers() && classic.subscribes(topic),
            Members::Consumer(consumer) => consumer.subscribes(topic),
            Members::Share(_) => false,
            Members::Streams(streams) => streams.subscribes(topic),
        }
    }

    /// Handles the group's expired deadlines, and schedules the next tick.
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        match &mut self.members {
            Members::Classic(classic) => classic.tick(cx),
            Members::Consumer(consumer) => {
                consumer.tick(cx);
                self.downgrade(cx);
            }
            Members::Share(share) => share.tick(cx),
            Members::Streams(streams) => streams.tick(cx),
        }
    }

    /// Restarts the group's sessions and deadlines, after a load or a stall.
    pub(super) fn resume(&mut self, cx: &mut Cx<'_>) {
        match &mut self.members {
            Members::Classic(classic) => classic.resume(cx),
            Members::Consumer(consumer) => {
                consumer.resume(cx);
                if !consumer.was_stored() && consumer.is_empty() {
                    // The log had only leftover records of members, and none of the group itself.
                    self.members = Members::Classic(Classic::new(&self.id, cx.wall()));
                }
            }
            Members::Share(share) => share.resume(cx),
            Members::Streams(streams) => {
                streams.resume(cx);
                if !streams.was_stored() && streams.is_empty() {
                    self.members = Members::Classic(Classic::new(&self.id, cx.wall()));
                }
            }
        }
    }

    /// Records that topics have changed, so that the target assignment is checked again.
    pub(super) fn note_topics/*>mark_topics_changed*/(&mut self) {
        match &mut self.members {
            Members::Classic(_) => {}
            Members::Consumer(consumer) => consumer.note_topics(),
            Members::Share(share) => share.topics_changed = true,
            Members::Streams(streams) => streams.note_topics(),
        }
    }

    /// Removes the offsets whose retention has passed (KIP-211).
    pub(super) fn expire/*>expire_offsets*/(&mut self, cx: &mut Cx<'_>) {
        self.offsets
            .renew_mirrored(&self.id, cx.at, &mut cx.records);
        let retention = cx.settings().offsets_retention;
        let expiry_clock = cx.at.permitted;
        let members = &self.members;
        let is_expired = |topic: &str, offset: &Offset| {
            // Offsets of subscribed topics never expire. Others age from their commit, or from when
            // the group became empty if that is later.
            let since = match members {
                Members::Classic(classic) => match classic.state() {
                    _ if classic.protocol_type.is_empty() => offset.time,
                    State::Empty => classic.since.max(offset.time),
                    State::Stable if classic.is_consumers() && !classic.subscribes(topic) => {
                        offset.time
                    }
                    _ => return false,
                },
                Members::Consumer(consumer) if consumer.subscribes(topic) => return false,
                Members::Consumer(consumer) => match consumer.empty_since() {
                    Some(since) => since.max(offset.time),
                    None => offset.time,
                },
                Members::Streams(streams) if streams.subscribes(topic) => return false,
                Members::Streams(streams) => match streams.empty_since() {
                    Some(since) => since.max(offset.time),
                    None => offset.time,
                },
                Members::Share(_) => offset.time,
            };
            has_expired(offset, since, retention, expiry_clock)
        };
        self.offsets.expire(&self.id, is_expired, &mut cx.records);
    }

    /// Writes the tombstones that delete the group and all its offsets.
    pub(super) fn bury/*>write_tombstones*/(&mut self, cx: &mut Cx<'_>) {
        self.offsets.prune(&self.id, |_, _| true, &mut cx.records);
        self.bury_members(cx);
    }

    /// Writes the tombstones for the group's metadata and members, but keeps its offsets.
    fn bury_members/*>write_membership_tombstones*/(&mut self, cx: &mut Cx<'_>) {
        match &mut self.members {
            Members::Classic(classic) if classic.was_stored() => {
                cx.store(records::no_classic_group(&self.id));
            }
            Members::Classic(_) => {}
            Members::Consumer(consumer) => consumer.bury(cx),
            Members::Share(share) => share.bury(cx),
            Members::Streams(streams) => streams.bury(cx),
        }
    }

    /// Replays a consumer group record (KIP-848). Any record but a tombstone makes this a consumer
    /// group.
    pub(super) fn replay_consumer(
        &mut self,
        key: &OffsetsKey<'_>,
        record: &Replayed<'_>,
        wall: TimestampMs,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let value = record.value;
        let deletes_group = matches!(key, OffsetsKey::ConsumerGroupMetadata(_)) && value.is_none();
        match &mut self.members {
            Members::Consumer(_) if deletes_group => {
                self.members = Members::Classic(Classic::new(&self.id, wall));
                Ok(())
            }
            Members::Consumer(consumer) => consumer.replay(key, record),
            // The tombstone belongs to an earlier group of this id.
            _ if value.is_none() => Ok(()),
            _ => {
                let mut consumer = Consumer::new(&self.id);
                let replayed = consumer.replay(key, record);
                self.members = Members::Consumer(consumer);
                replayed
            }
        }
    }

    /// Returns the DescribeGroups reply, or `GroupNotFound` if this is not a classic group.
    pub(super) fn reply_to_describe/*>describe_classic*/(&self) -> Result<Reply> {
        match &self.members {
            Members::Classic(classic) => Ok(Reply::Described(classic.describe())),
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Replays a share group record. Any record but a tombstone makes this a share group.
    pub(super) fn replay_share(
        &mut self,
        key: &OffsetsKey<'_>,
        value: Option<&[u8]>,
        wall: TimestampMs,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let deletes_group = matches!(key, OffsetsKey::ShareGroupMetadata(_)) && value.is_none();
        match &mut self.members {
            Members::Share(_) if deletes_group => {
                self.members = Members::Classic(Classic::new(&self.id, wall));
                Ok(())
            }
            Members::Share(share) => share.replay(key, value),
            _ if value.is_none() => Ok(()),
            _ => {
                let mut share = Share::new(&self.id);
                let replayed = share.replay(key, value);
                self.members = Members::Share(share);
                replayed
            }
        }
    }

    /// Replays a Streams group record. Any record but a tombstone makes this a Streams group.
    pub(super) fn replay_streams(
        &mut self,
        key: &OffsetsKey<'_>,
        record: &Replayed<'_>,
        wall: TimestampMs,
    ) -> std::result::Result<(), corelog_wire::Error> {
        let is_tombstone = record.value.is_none();
        match &mut self.members {
            Members::Streams(_) if is_tombstone && matches!(key, OffsetsKey::StreamsGroupMetadata(_)) => {
                self.members = Members::Classic(Classic::new(&self.id, wall));
                Ok(())
            }
            Members::Streams(streams) => streams.replay(key, record),
            _ if is_tombstone => Ok(()),
            _ => {
                let mut streams = Streams::new(&self.id);
                let replayed = streams.replay(key, record);
                self.members = Members::Streams(streams);
                replayed
            }
        }
    }
}
