//! The coordinator of one partition's groups: dispatches requests, and runs timers and expiry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use corelog_base::{Monotonic, ProducerId, Random, TimestampMs};
use corelog_wire::kafka::internal::OffsetsKey;

use super::cx::GroupContext;
use super::group::{CoordinatedGroup, GroupMembers};
use super::mirror_notes::MirrorNotes;
use super::offset_requests::DeletedTopicsSweep;
use super::{
    ClassicHeartbeat, ConsumerHeartbeat, GroupReply, GroupRequest, JoinGroupParams,
    LeaveGroupParams, ListGroupsFilter, StreamsHeartbeat, SyncGroupParams,
};
use crate::work::{ITEM_WORK, STEP_WORK_MAX};
use crate::{
    Coordinator, CoordinatorEffect, CoordinatorEnv, CoordinatorEvent, CoordinatorMarker,
    CoordinatorRequest, CoordinatorToken, Error, ProgressCursor, ProgressPage, ReplayedRecord,
    Result, TopicCatalog,
};

/// The maximum number of groups per partition. Further groups are refused.
const GROUPS_MAX: usize = 200_000;
/// The time between two scans of all groups for expired offsets.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// How long a group waits for its next tick, if it is still due after a tick.
const REPEATED_TICK_DELAY: Duration = Duration::from_millis(100);
/// The most groups that one step scans for expired offsets.
const EXPIRY_GROUPS_PER_STEP: usize = 100;

/// The state machine for all groups and offsets in one partition of `__consumer_offsets`.
pub struct GroupCoordinator {
    random: Random,
    pub(super) groups: BTreeMap<String, CoordinatedGroup>,
    /// The next deadline of each group that has one, with the group's id.
    timers: BTreeSet<(Monotonic, String)>,
    /// The groups in which each producer's open transaction has pending offsets.
    pub(super) groups_by_producer: BTreeMap<ProducerId, BTreeSet<String>>,
    /// The sequence number of the latest offset commit, including replayed ones.
    pub(super) commit_sequence: u64,
    /// The scans that remove offsets of deleted topics. At most one has begun, and one waits.
    pub(super) deleted_topic_sweeps: VecDeque<DeletedTopicsSweep>,
    pub(super) mirror_notes: MirrorNotes,
    expiry: ExpirySweep,
    /// The work of the current step so far, in the units of [`crate::work`].
    pub(super) step_work: usize,
}

/// The progress of the periodic scan of all groups for expired offsets.
#[derive(Default)]
struct ExpirySweep {
    /// The time from which the next step is due. None until the coordinator has loaded.
    due: Option<Monotonic>,
    /// The last group that the current scan has examined.
    last_group: Option<String>,
}

impl GroupCoordinator {
    /// Creates a coordinator without groups. `seed` determines the generated member ids.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            groups: BTreeMap::new(),
            timers: BTreeSet::new(),
            groups_by_producer: BTreeMap::new(),
            commit_sequence: 0,
            deleted_topic_sweeps: VecDeque::new(),
            mirror_notes: MirrorNotes::default(),
            expiry: ExpirySweep::default(),
            step_work: 0,
        }
    }

    /// Runs `step` on an existing group, then updates the group's timer and emits its records and
    /// replies.
    ///
    /// # Errors
    /// `GroupNotFound`.
    pub(super) fn with_group<O>(
        &mut self,
        group_id: &str,
        env: &CoordinatorEnv<'_>,
        effects: &mut Vec<CoordinatorEffect>,
        step: impl FnOnce(&mut CoordinatedGroup, &mut GroupContext<'_>) -> O,
    ) -> Result<O> {
        let group = self.groups.get_mut(group_id).ok_or(Error::GroupNotFound)?;
        let mut cx = GroupContext::new(env, &mut self.random, group_id);

        let output = step(group, &mut cx);
        if let GroupMembers::Consumer(consumer) = &mut group.members {
            consumer.finish_step(&mut cx);
        }

        self.step_work +=
            cx.work + group.member_count() as usize + (1 + cx.records.len()) * ITEM_WORK;
        let next_tick = cx.next_tick;
        cx.finish(effects);

        if let Some(next_tick) = next_tick {
            self.schedule_tick(group_id, next_tick);
        }
        Ok(output)
    }

    /// Sets a group's timer. A timer only moves earlier: if it fires too early, the tick schedules
    /// the next one.
    fn schedule_tick(&mut self, group_id: &str, due: Monotonic) {
        let Some(group) = self.groups.get_mut(group_id) else {
            return;
        };
        if group.next_tick.is_some_and(|scheduled| scheduled <= due) {
            return;
        }

        if let Some(scheduled) = group.next_tick.replace(due) {
            self.timers.remove(&(scheduled, group_id.to_owned()));
        }
        self.timers.insert((due, group_id.to_owned()));
    }

    /// Creates an empty group in memory, unless it exists.
    ///
    /// # Errors
    /// `InvalidGroupId` for an empty id; `Unavailable` if there are too many groups.
    pub(super) fn ensure_group(&mut self, group_id: &str, wall: TimestampMs) -> Result<()> {
        if group_id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if self.groups.contains_key(group_id) {
            return Ok(());
        }
        if self.groups.len() >= GROUPS_MAX {
            return Err(Error::Unavailable);
        }

        self.groups.insert(group_id.to_owned(), CoordinatedGroup::new(group_id, wall));
        Ok(())
    }

    /// Drops a group that has no members, offsets or records, such as one that a refused request
    /// has created.
    pub(super) fn drop_if_disposable(&mut self, group_id: &str) {
        if let Some(group) = self.groups.get(group_id)
            && group.is_disposable()
        {
            self.remove_group(group_id);
        }
    }

    /// Dispatches a request to its handler, and replies with the error if the handler returns one.
    fn handle_request(
        &mut self,
        env: &CoordinatorEnv<'_>,
        token: CoordinatorToken,
        request: GroupRequest,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let handled = match request {
            GroupRequest::Join(join) => self.join(env, &join, token, effects),
            GroupRequest::Sync(sync) => self.sync(env, &sync, token, effects),
            GroupRequest::Leave(leave) => self.leave(env, &leave, token, effects),
            GroupRequest::Heartbeat(request) => {
                self.classic_heartbeat(env, &request, token, effects)
            }
            GroupRequest::ConsumerHeartbeat(request) => {
                self.consumer_heartbeat(env, &request, token, effects)
            }
            GroupRequest::DescribeConsumer(group) => {
                emit_reply(token, self.describe_consumer(env, &group), effects)
            }
            GroupRequest::ShareHeartbeat(request) => {
                self.share_heartbeat(env, &request, token, effects)
            }
            GroupRequest::StreamsHeartbeat(request) => {
                self.streams_heartbeat(env, &request, token, effects)
            }
            GroupRequest::DescribeStreams(group) => {
                emit_reply(token, self.describe_streams(env, &group), effects)
            }
            GroupRequest::DescribeShare(group) => {
                emit_reply(token, self.describe_share(env, &group), effects)
            }
            GroupRequest::InitSharePartitions { group, partitions } => {
                self.initialize_share_partitions(env, &group, &partitions, token, effects)
            }
            GroupRequest::RemoveShareTopic { group, topic } => {
                self.remove_share_topic(env, &group, topic, token, effects)
            }
            GroupRequest::Commit(commit) => self.commit_offsets(env, &commit, token, effects),
            GroupRequest::MirrorRead(group) => {
                emit_reply(token, Ok(self.read_for_mirror(env, &group)), effects)
            }
            GroupRequest::MirrorWrite(write) => self.write_for_mirror(env, &write, token, effects),
            GroupRequest::TransactionalCommit(commit) => {
                self.commit_transactional_offsets(env, &commit, token, effects)
            }
            GroupRequest::Fetch(fetch) => {
                emit_reply(token, self.fetch_offsets(env, &fetch), effects)
            }
            GroupRequest::List(list) => emit_reply(token, Ok(self.list_groups(&list)), effects),
            GroupRequest::Describe(group) => {
                emit_reply(token, self.describe_classic(&group), effects)
            }
            GroupRequest::Delete(group) => self.delete_group(env, &group, token, effects),
            GroupRequest::DeleteOffsets(delete) => {
                self.delete_offsets(env, &delete, token, effects)
            }
        };

        if let Err(error) = handled {
            let reply = Err(error);
            effects.push(CoordinatorEffect::Reply { token, reply });
        }
    }

    /// Handles SyncGroup, by which a classic member gets its assignment.
    fn sync(
        &mut self,
        env: &CoordinatorEnv<'_>,
        request: &SyncGroupParams,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        self.with_group_of_member(&request.group, env, effects, |group, cx| {
            group.sync(request, token, cx);
        })
    }

    /// Handles LeaveGroup, which removes members from their group.
    fn leave(
        &mut self,
        env: &CoordinatorEnv<'_>,
        request: &LeaveGroupParams,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        self.with_group_of_member(&request.group, env, effects, |group, cx| {
            group.leave(request, token, cx);
        })
    }

    /// Handles the Heartbeat request of a classic member.
    fn classic_heartbeat(
        &mut self,
        env: &CoordinatorEnv<'_>,
        request: &ClassicHeartbeat,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        self.with_group_of_member(&request.group, env, effects, |group, cx| {
            group.classic_heartbeat(request, token, cx);
        })
    }

    /// Runs `step` for a classic member's request. A missing group is reported as `UnknownMember`.
    fn with_group_of_member(
        &mut self,
        group_id: &str,
        env: &CoordinatorEnv<'_>,
        effects: &mut Vec<CoordinatorEffect>,
        step: impl FnOnce(&mut CoordinatedGroup, &mut GroupContext<'_>),
    ) -> Result<()> {
        if group_id.is_empty() {
            return Err(Error::InvalidGroupId);
        }

        let result = self.with_group(group_id, env, effects, step);
        result.map_err(|_| Error::UnknownMember)
    }

    /// Handles ConsumerGroupHeartbeat. A joining member creates the group if necessary.
    fn consumer_heartbeat(
        &mut self,
        env: &CoordinatorEnv<'_>,
        request: &ConsumerHeartbeat,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        request.validate(&env.settings.groups)?;
        if request.epoch == 0 {
            self.ensure_group(&request.group, env.wall)?;
        }

        let result = self.with_group(&request.group, env, effects, |group, cx| {
            if let Err(error) = group.consumer_heartbeat(request, token, cx) {
                cx.reply(token, Err(error));
            }
        });

        self.drop_if_disposable(&request.group);
        result
    }

    /// Handles StreamsGroupHeartbeat. A joining member creates the group if necessary.
    fn streams_heartbeat(
        &mut self,
        env: &CoordinatorEnv<'_>,
        request: &StreamsHeartbeat,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        if request.validation_error().is_some() {
            return Err(Error::InvalidRequest);
        }
        if request.epoch == 0 {
            self.ensure_group(&request.group, env.wall)?;
        }

        let result = self.with_group(&request.group, env, effects, |group, cx| {
            let response = group.streams_heartbeat(request, cx);
            cx.reply(
                token,
                response.map(|response| GroupReply::StreamsHeartbeat(Box::new(response))),
            );
        });

        self.drop_if_disposable(&request.group);
        // Streams clients shut down on `GroupNotFound`, but rejoin on `UnknownMember`.
        result.map_err(|_| Error::UnknownMember)
    }

    /// Handles StreamsGroupDescribe. A group of another type is reported as not found.
    fn describe_streams(&self, env: &CoordinatorEnv<'_>, group_id: &str) -> Result<GroupReply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            GroupMembers::Streams(streams) => {
                Ok(GroupReply::DescribedStreams(streams.describe(env.topics)))
            }
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Handles ConsumerGroupDescribe. A group of another type is reported as not found.
    fn describe_consumer(&self, env: &CoordinatorEnv<'_>, group_id: &str) -> Result<GroupReply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            GroupMembers::Consumer(consumer) => {
                let description = consumer.describe(env);
                Ok(GroupReply::DescribedConsumer(description))
            }
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Handles JoinGroup. A member without an id creates the group if necessary.
    fn join(
        &mut self,
        env: &CoordinatorEnv<'_>,
        join: &JoinGroupParams,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        if join.member.is_empty() {
            self.ensure_group(&join.group, env.wall)?;
        }

        let joined = self.with_group_of_member(&join.group, env, effects, |group, cx| {
            group.join(join, token, cx);
        });

        // A refused request must not leave behind the group that it has created.
        self.drop_if_disposable(&join.group);
        joined
    }

    /// Handles ListGroups. The filters ignore case, and an empty one matches every group.
    fn list_groups(&self, list: &ListGroupsFilter) -> GroupReply {
        let matching = self
            .groups
            .values()
            .map(CoordinatedGroup::to_listing)
            .filter(|group| passes_filter(&list.states, group.state))
            .filter(|group| passes_filter(&list.types, group.kind));
        GroupReply::Listed(matching.collect())
    }

    /// Handles DescribeGroups. A group that is not classic is reported as not found.
    fn describe_classic(&self, group_id: &str) -> Result<GroupReply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        group.describe_classic()
    }

    /// Handles DeleteGroups for one group, which must be empty. Its offsets are deleted too.
    fn delete_group(
        &mut self,
        env: &CoordinatorEnv<'_>,
        group_id: &str,
        token: CoordinatorToken,
        effects: &mut Vec<CoordinatorEffect>,
    ) -> Result<()> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        if !group.is_empty() {
            return Err(Error::NonEmptyGroup);
        }

        self.with_group(group_id, env, effects, |group, cx| {
            group.write_tombstones(cx);
            cx.reply(token, Ok(GroupReply::Done));
        })?;
        self.remove_group(group_id);
        Ok(())
    }

    /// Removes a group and its timer from memory, without writing tombstones.
    fn remove_group(&mut self, group_id: &str) {
        if let Some(group) = self.groups.remove(group_id)
            && let Some(deadline) = group.next_tick
        {
            self.timers.remove(&(deadline, group_id.to_owned()));
        }
    }

    /// Notifies all groups that topics have changed. A group with held heartbeats reacts in this
    /// step or at a tick that is due at once, and any other at its next heartbeat.
    fn handle_topics_changed(
        &mut self,
        env: &CoordinatorEnv<'_>,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        let mut waiting = Vec::new();
        for (group_id, group) in &mut self.groups {
            group.mark_topics_changed();
            if let GroupMembers::Consumer(consumer) = &group.members
                && consumer.has_held_heartbeats()
            {
                waiting.push(group_id.clone());
            }
        }

        // These groups need a whole step, whose end pushes the new assignments.
        for group_id in waiting {
            if self.step_work < STEP_WORK_MAX {
                let outcome = self.with_group(&group_id, env, effects, |_, _| {});
                outcome.expect("the group was just listed");
            } else {
                self.schedule_tick(&group_id, env.now);
            }
        }
    }

    /// Runs the due timers of groups up to the limit of work, and one step of each due background
    /// scan.
    fn tick(&mut self, env: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        while self.step_work < STEP_WORK_MAX
            && let Some((due, group_id)) = self.timers.first().cloned()
            && due <= env.now
        {
            self.timers.pop_first();
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.next_tick = None;
            }

            // The group may no longer exist.
            let _ = self.with_group(&group_id, env, effects, |group, cx| {
                // A late tick means that the broker has stalled. Members could not make contact
                // meanwhile, so restart their sessions.
                if env.is_late(due) {
                    group.resume(cx)
                } else {
                    group.tick(cx)
                }

                // A client's timeout of zero can make the group due again at once. This loop would
                // then never end.
                if cx.next_tick.is_some_and(|next_tick| next_tick <= env.now) {
                    cx.next_tick = Some(env.now + REPEATED_TICK_DELAY);
                }
            });
            self.drop_if_disposable(&group_id);
        }

        self.sweep_deleted_topics(effects);
        if self.expiry.due.is_some_and(|due| due <= env.now) {
            self.expire_next_groups(env, effects);
        }
    }

    /// Expires offsets and mirror notes in the next batch of groups, and deletes vacant groups. The
    /// next tick continues.
    fn expire_next_groups(
        &mut self,
        env: &CoordinatorEnv<'_>,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        use std::ops::Bound::{Excluded, Unbounded};

        let from = self.expiry.last_group.take().map_or(Unbounded, Excluded);
        let ids: Vec<String> = self
            .groups
            .range::<String, _>((from, Unbounded))
            .map(|(group_id, _)| group_id.clone())
            .take(EXPIRY_GROUPS_PER_STEP)
            .collect();

        let mut last_group = None;
        for group_id in &ids {
            let vacant = self.with_group(group_id, env, effects, |group, cx| {
                group.expire_offsets(cx);
                if group.is_vacant() {
                    group.write_tombstones(cx);
                }
                group.is_vacant()
            });
            if vacant.expect("the group was just listed") {
                self.remove_group(group_id);
            }

            last_group = Some(group_id);
            if self.step_work >= STEP_WORK_MAX {
                break;
            }
        }

        let records = self
            .mirror_notes
            .expire_next_groups(env, |group_id| self.groups.contains_key(group_id));
        if !records.is_empty() {
            effects.push(CoordinatorEffect::Append { records, producer: None });
        }

        // The end of a short batch is the end of the scan. Otherwise the scan stays due.
        if ids.len() < EXPIRY_GROUPS_PER_STEP && last_group == ids.last() {
            self.expiry.due = Some(env.now + EXPIRY_INTERVAL);
        } else {
            self.expiry.last_group = last_group.cloned();
        }
    }
}

/// Returns whether a filter of ListGroups is empty, or has the value ignoring case.
fn passes_filter(filter: &[String], value: &str) -> bool {
    filter.is_empty() || filter.iter().any(|name| name.eq_ignore_ascii_case(value))
}

/// Emits a successful reply directly, without a group's context. An error is returned for the
/// caller to send.
pub(super) fn emit_reply(
    token: CoordinatorToken,
    reply: Result<GroupReply>,
    effects: &mut Vec<CoordinatorEffect>,
) -> Result<()> {
    let reply = Ok(crate::CoordinatorReply::Group(reply?));
    effects.push(CoordinatorEffect::Reply { token, reply });
    Ok(())
}

impl Coordinator for GroupCoordinator {
    fn replay(
        &mut self,
        env: &CoordinatorEnv<'_>,
        record: &ReplayedRecord<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        match OffsetsKey::decode(record.key)? {
            OffsetsKey::OffsetCommit(key) => self.replay_offset(env, &key, record),
            OffsetsKey::GroupMetadata(key) => self.replay_classic(env, key.group, record.value),
            OffsetsKey::MirrorNote(key) => self.mirror_notes.replay(&key, record.value),
            key => self.replay_non_classic(env, &key, record),
        }
    }

    fn replay_marker(&mut self, marker: &CoordinatorMarker) {
        self.complete_transaction(marker);
    }

    fn loaded(&mut self, env: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        self.expiry.due = Some(env.now + EXPIRY_INTERVAL);

        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for group_id in ids {
            let resumed = self.with_group(&group_id, env, effects, |group, cx| group.resume(cx));
            resumed.expect("the group was just listed");
            self.drop_if_disposable(&group_id);
        }
    }

    fn step(
        &mut self,
        env: &CoordinatorEnv<'_>,
        event: CoordinatorEvent,
        effects: &mut Vec<CoordinatorEffect>,
    ) {
        self.step_work = 0;
        match event {
            CoordinatorEvent::Request { token, request } => match request {
                CoordinatorRequest::Group(request) => {
                    self.handle_request(env, token, request, effects)
                }
                CoordinatorRequest::Share(_) | CoordinatorRequest::Transaction(_) => {
                    let reply = Err(Error::InvalidRequest);
                    effects.push(CoordinatorEffect::Reply { token, reply });
                }
            },
            CoordinatorEvent::Tick => self.tick(env, effects),
            CoordinatorEvent::TopicsChanged => self.handle_topics_changed(env, effects),
            CoordinatorEvent::TopicsDeleted(topics) => self.handle_deleted_topics(topics, effects),
            CoordinatorEvent::Marker(marker) => self.complete_transaction(&marker),
            CoordinatorEvent::PartitionRecovered(..)
            | CoordinatorEvent::MarkersWritten(_)
            | CoordinatorEvent::DeadLettersWritten { .. } => {}
        }
    }

    fn snapshot(&mut self, env: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>) {
        self.snapshot_groups(env, effects);
    }

    fn progress(&self, from: &ProgressCursor, topics: &dyn TopicCatalog) -> ProgressPage {
        self.progress_page(from, topics)
    }

    fn deadline(&self) -> Option<Monotonic> {
        // An unfinished sweep needs a tick at once.
        if !self.deleted_topic_sweeps.is_empty() {
            return Some(Monotonic(0));
        }

        let next_timer = self.timers.first().map(|(deadline, _)| *deadline);
        [next_timer, self.expiry.due].into_iter().flatten().min()
    }
}
