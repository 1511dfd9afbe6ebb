//! The coordinator of one partition's groups: dispatches requests, and runs timers and expiry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use corelog_base::{Monotonic, ProducerId, Random, TimestampMs};
use corelog_wire::kafka::internal::OffsetsKey;

use super::cx::Cx;
use super::group::{Group, Members};
use super::mirror_notes::MirrorNotes;
use super::offset_requests::Gone;
use super::offsets::Committer;
use super::{ConsumerHeartbeat, Join, List, Reply, Request, StreamsHeartbeat};
use crate::{
    At, Bookmark, Coordinator, Effect, Error, Event, Marker, ProgressPage, Replayed,
    Request as AnyRequest, Result, Token, Topics,
};

/// The maximum number of groups per partition. Further groups are refused.
const GROUPS_MAX: usize = 200_000;
/// The time between two scans of all groups for expired offsets.
const EXPIRY/*>EXPIRY_INTERVAL*/: Duration = Duration::from_secs(10 * 60);
/// The number of groups that one step scans for expired offsets.
const EXPIRY_GROUPS/*>EXPIRY_GROUPS_PER_STEP*/: usize = 100;

/// The state machine for all groups and offsets in one partition of `__consumer_offsets`.
pub struct Groups/*>GroupCoordinator*/ {
    random: Random,
    pub(super) groups: BTreeMap<String, Group>,
    /// The next deadline of each group that has one, with the group's id.
    timers: BTreeSet<(Monotonic, String)>,
    /// The groups in which each producer's open transaction has pending offsets.
    pub(super) producers/*>groups_by_producer*/: BTreeMap<ProducerId, BTreeSet<String>>,
    /// The sequence number of the latest offset commit, including replayed ones.
    pub(super) commits/*>commit_sequence*/: u64,
    /// The scans that remove offsets of deleted topics. At most one has begun, and one waits.
    pub(super) gone/*>deleted_topic_sweeps*/: VecDeque<Gone>,
    pub(super) mirror_notes: MirrorNotes,
    expiry: Expiry,
}

/// The progress of the periodic scan of all groups for expired offsets.
#[derive(Default)]
struct Expiry/*>ExpirySweep*/ {
    /// The time from which the next step is due. None until the coordinator has loaded.
    at/*>due*/: Option<Monotonic>,
    /// The last group that the current scan has examined.
    after/*>last_group*/: Option<String>,
}

impl Groups {
    /// Creates a coordinator without groups. `seed` determines the generated member ids.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            groups: BTreeMap::new(),
            timers: BTreeSet::new(),
            producers: BTreeMap::new(),
            commits: 0,
            gone: VecDeque::new(),
            mirror_notes: MirrorNotes::default(),
            expiry: Expiry::default(),
        }
    }

    /// Runs `step` on an existing group, then updates the group's timer and emits its records and
    /// replies.
    ///
    /// # Errors
    /// `GroupNotFound`.
    pub(super) fn with/*>with_group*/<O>(
        &mut self,
        group_id: &str,
        env: &At<'_>,
        effects: &mut Vec<Effect>,
        step: impl FnOnce(&mut Group, &mut Cx<'_>) -> O,
    ) -> Result<O> {
        let group = self.groups.get_mut(group_id).ok_or(Error::GroupNotFound)?;
        let mut cx = Cx::new(env, &mut self.random, group_id);
        let output = step(group, &mut cx);
        if let Members::Consumer(consumer) = &mut group.members {
            consumer.finish_step(&mut cx);
        }
        let wake = cx.wake;
        // A timer only moves earlier. If it fires too early, the tick schedules the next one.
        if let Some(wake) = wake
            && group.scheduled.is_none_or(|scheduled| wake < scheduled)
        {
            if let Some(scheduled) = group.scheduled.replace(wake) {
                self.timers.remove(&(scheduled, group_id.to_owned()));
            }
            self.timers.insert((wake, group_id.to_owned()));
        }
        cx.finish(effects);
        Ok(output)
    }

    /// Creates an empty group in memory, unless it exists.
    ///
    /// # Errors
    /// `InvalidGroupId` for an empty id; `Unavailable` if there are too many groups.
    pub(super) fn ensure/*>ensure_group*/(&mut self, group_id: &str, wall: TimestampMs) -> Result<()> {
        if group_id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if !self.groups.contains_key(group_id) {
            if self.groups.len() >= GROUPS_MAX {
                return Err(Error::Unavailable);
            }
            self.groups.insert(group_id.to_owned(), Group::new(group_id, wall));
        }
        Ok(())
    }

    /// Drops a group that has no members, offsets or records, such as one that a refused request
    /// has created.
    pub(super) fn forget/*>drop_if_disposable*/(&mut self, group_id: &str) {
        if self.groups.get(group_id).is_some_and(Group::is_forgotten)
            && let Some(group) = self.groups.remove(group_id)
            && let Some(deadline) = group.scheduled
        {
            self.timers.remove(&(deadline, group_id.to_owned()));
        }
    }

    /// Dispatches a request to its handler, and replies with the error if the handler returns one.
    fn request/*>handle_request*/(&mut self, env: &At<'_>, token: Token, request: Request, effects: &mut Vec<Effect>) {
        let reply = match request {
            Request::Join(join) => self.join(env, &join, token, effects),
            Request::Sync(sync) => self.member(&sync.group, env, effects, |group, cx| {
                group.sync(&sync, token, cx);
            }),
            Request::Leave(leave) => self.member(&leave.group, env, effects, |group, cx| {
                group.leave(&leave, token, cx);
            }),
            Request::Heartbeat(heartbeat) => self.member(&heartbeat.group, env, effects, |group, cx| {
                group.heartbeat(&heartbeat, token, cx);
            }),
            Request::ConsumerHeartbeat(request) => self.beat(env, &request, token, effects),
            Request::DescribeConsumer(group) => {
                answer(token, self.describe_consumer(env, &group), effects)
            }
            Request::ShareHeartbeat(request) => self.share(env, &request, token, effects),
            Request::StreamsHeartbeat(request) => self.streams(env, &request, token, effects),
            Request::DescribeStreams(group) => {
                answer(token, self.describe_streams(env, &group), effects)
            }
            Request::DescribeShare(group) => answer(token, self.describe_share(env, &group), effects),
            Request::BeginShared { group, places } => {
                self.begin_shared(env, &group, &places, token, effects)
            }
            Request::ForgetShared { group, topic } => {
                self.forget_shared(env, &group, topic, token, effects)
            }
            Request::Commit(commit) => self.commit(env, &commit, Committer::Client, token, effects),
            Request::MirrorCommit(commit) => {
                self.commit(env, &commit, Committer::Mirror, token, effects)
            }
            Request::MirrorRead(group) => answer(token, Ok(self.read_for_mirror(env, &group)), effects),
            Request::MirrorWrite(write) => self.write_for_mirror(env, &write, token, effects),
            Request::TransactionalCommit(commit) => self.commit_pending(env, &commit, token, effects),
            Request::Fetch(fetch) => answer(token, self.fetch(env, &fetch), effects),
            Request::List(list) => answer(token, Ok(self.list(&list)), effects),
            Request::Describe(group) => answer(token, self.describe(&group), effects),
            Request::Delete(group) => self.delete(env, &group, token, effects),
            Request::DeleteOffsets(delete) => self.delete_offsets(env, &delete, token, effects),
        };
        if let Err(error) = reply {
            let reply = Err(error);
            effects.push(Effect::Reply { token, reply });
        }
    }

    /// Runs `step` for a classic member's request. A missing group is reported as `UnknownMember`.
    fn member/*>with_group_of_member*/(
        &mut self,
        group_id: &str,
        env: &At<'_>,
        effects: &mut Vec<Effect>,
        step: impl FnOnce(&mut Group, &mut Cx<'_>),
    ) -> Result<()> {
        if group_id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        let result = self.with(group_id, env, effects, step);
        result.map_err(|_| Error::UnknownMember)
    }

    /// Handles ConsumerGroupHeartbeat. A joining member creates the group if necessary.
    fn beat/*>consumer_heartbeat*/(
        &mut self,
        env: &At<'_>,
        request: &ConsumerHeartbeat,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        request.check()?;
        if request.epoch == 0 {
            self.ensure(&request.group, env.wall)?;
        }
        let result = self.with(&request.group, env, effects, |group, cx| {
            if let Err(error) = group.beat(request, token, cx) {
                cx.reply(token, Err(error));
            }
        });
        self.forget(&request.group);
        result
    }

    /// Handles StreamsGroupHeartbeat. A joining member creates the group if necessary.
    fn streams/*>streams_heartbeat*/(
        &mut self,
        env: &At<'_>,
        request: &StreamsHeartbeat,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        if request.flaw().is_some() {
            return Err(Error::InvalidRequest);
        }
        if request.epoch == 0 {
            self.ensure(&request.group, env.wall)?;
        }
        let result = self.with(&request.group, env, effects, |group, cx| {
            let response = group.streams(request, cx);
            cx.reply(token, response.map(|response| Reply::StreamsBeat(Box::new(response))));
        });
        self.forget(&request.group);
        // Streams clients shut down on `GroupNotFound`, but rejoin on `UnknownMember`.
        result.map_err(|_| Error::UnknownMember)
    }

    /// Handles StreamsGroupDescribe. A group of another type is reported as not found.
    fn describe_streams(&self, env: &At<'_>, group_id: &str) -> Result<Reply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            Members::Streams(streams) => Ok(Reply::DescribedStreams(streams.describe(env.topics))),
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Handles ConsumerGroupDescribe. A group of another type is reported as not found.
    fn describe_consumer(&self, env: &At<'_>, group_id: &str) -> Result<Reply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            Members::Consumer(consumer) => {
                let description = consumer.describe(env.topics);
                Ok(Reply::DescribedConsumer(description))
            }
            _ => Err(Error::GroupNotFound),
        }
    }

    /// Handles JoinGroup. A member without an id creates the group if necessary.
    fn join(
        &mut self,
        env: &At<'_>,
        join: &Join,
        token: Token,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        if join.member.is_empty() {
            self.ensure(&join.group, env.wall)?;
        }
        let joined = self.member(&join.group, env, effects, |group, cx| {
            group.join(join, token, cx);
        });
        self.forget(&join.group);
        joined
    }

    /// Handles ListGroups. The filters ignore case, and an empty one matches every group.
    fn list/*>list_groups*/(&self, list: &List) -> Reply {
        let passes = |filter: &[String], value: &str| {
            filter.is_empty() || filter.iter().any(|name| name.eq_ignore_ascii_case(value))
        };
        let listings = self.groups.values().map(Group::listed);
        let matching = listings.filter(|g| passes(&list.states, g.state) && passes(&list.types, g.kind));
        Reply::Listed(matching.collect())
    }

    /// Handles DescribeGroups. A group that is not classic is reported as not found.
    fn describe/*>describe_classic*/(&self, group_id: &str) -> Result<Reply> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        group.reply_to_describe()
    }

    /// Handles DeleteGroups for one group, which must be empty. Its offsets are deleted too.
    fn delete/*>delete_group*/(&mut self, env: &At<'_>, group_id: &str, token: Token, effects: &mut Vec<Effect>) -> Result<()> {
        let group = self.groups.get(group_id).ok_or(Error::GroupNotFound)?;
        if !group.is_empty() {
            return Err(Error::NonEmptyGroup);
        }
        self.with(group_id, env, effects, |group, cx| {
            group.bury(cx);
            cx.reply(token, Ok(Reply::Done));
        })?;
        self.remove(group_id);
        Ok(())
    }

    /// Removes a group and its timer from memory, without writing tombstones.
    fn remove/*>remove_group*/(&mut self, group_id: &str) {
        if let Some(group) = self.groups.remove(group_id)
            && let Some(deadline) = group.scheduled
        {
            self.timers.remove(&(deadline, group_id.to_owned()));
        }
    }

    /// Notifies all groups that topics have changed. A group with held heartbeats reacts at once,
    /// and any other at its next heartbeat.
    fn note_topics/*>handle_topics_changed*/(&mut self, env: &At<'_>, effects: &mut Vec<Effect>) {
        let mut waiting = Vec::new();
        for (group_id, group) in &mut self.groups {
            match &group.members {
                Members::Consumer(consumer) if consumer.has_holds() => waiting.push(group_id.clone()),
                _ => group.note_topics(),
            }
        }
        for group_id in waiting {
            let outcome = self.with(&group_id, env, effects, |group, _| group.note_topics());
            outcome.expect("the group was just listed");
        }
    }

    /// Runs the due timers of groups, and one step of each due background scan.
    fn tick(&mut self, env: &At<'_>, effects: &mut Vec<Effect>) {
        while let Some((due, group_id)) = self.timers.first().cloned()
            && due <= env.now
        {
            self.timers.pop_first();
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.scheduled = None;
            }
            // The group may no longer exist.
            let _ = self.with(&group_id, env, effects, |group, cx| {
                // A late tick means that the broker has stalled. Members could not make contact
                // meanwhile, so restart their sessions.
                if env.is_late(due) {
                    group.resume(cx)
                } else {
                    group.tick(cx)
                }
            });
            self.forget(&group_id);
        }
        self.prune_some(effects);
        if self.expiry.at.is_some_and(|due| due <= env.now) {
            self.expire_some(env, effects);
        }
    }

    /// Expires offsets and mirror notes in the next batch of groups, and deletes vacant groups. The
    /// next tick continues.
    fn expire_some/*>expire_next_groups*/(&mut self, env: &At<'_>, effects: &mut Vec<Effect>) {
        use std::ops::Bound::{Excluded, Unbounded};
        let after = self.expiry.after.take();
        let from = after.map_or(Unbounded, Excluded);
        let ids = self.groups.range::<String, _>((from, Unbounded));
        let ids: Vec<String> = ids.map(|(group_id, _)| group_id.clone()).take(EXPIRY_GROUPS).collect();
        for group_id in &ids {
            let vacant = self.with(group_id, env, effects, |group, cx| {
                group.expire(cx);
                if group.is_vacant() {
                    group.bury(cx);
                }
                group.is_vacant()
            });
            if vacant.expect("the group was just listed") {
                self.remove(group_id);
            }
        }
        let records = self
            .mirror_notes
            .expire_some(env, |group_id| self.groups.contains_key(group_id));
        if !records.is_empty() {
            effects.push(Effect::Append {
                records,
                producer: None,
            });
        }
        if ids.len() < EXPIRY_GROUPS {
            self.expiry.at = Some(env.now + EXPIRY);
        } else {
            self.expiry.after = ids.last().cloned();
        }
    }
}

/// Emits a successful reply directly, without a group's context. An error is returned for the
/// caller to send.
pub(super) fn answer/*>emit_reply*/(token: Token, reply: Result<Reply>, effects: &mut Vec<Effect>) -> Result<()> {
    let reply = Ok(crate::Reply::Group(reply?));
    effects.push(Effect::Reply { token, reply });
    Ok(())
}

impl Coordinator for Groups {
    fn replay(
        &mut self,
        env: &At<'_>,
        record: &Replayed<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        match OffsetsKey::decode(record.key)? {
            OffsetsKey::OffsetCommit(key) => self.replay_offset(env, &key, record),
            OffsetsKey::GroupMetadata(key) => self.replay_classic(env, key.group, record.value),
            OffsetsKey::MirrorNote(key) => self.mirror_notes.replay(&key, record.value),
            key => self.replay_other(env, &key, record),
        }
    }

    fn replay_marker(&mut self, marker: &Marker) {
        self.decide(marker);
    }

    fn loaded(&mut self, env: &At<'_>, effects: &mut Vec<Effect>) {
        self.expiry.at = Some(env.now + EXPIRY);
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for group_id in ids {
            let resumed = self.with(&group_id, env, effects, |group, cx| group.resume(cx));
            resumed.expect("the group was just listed");
            self.forget(&group_id);
        }
    }

    fn step(&mut self, env: &At<'_>, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Request { token, request } => match request {
                AnyRequest::Group(request) => self.request(env, token, request, effects),
                AnyRequest::Share(_) | AnyRequest::Transaction(_) => {
                    let reply = Err(Error::InvalidRequest);
                    effects.push(Effect::Reply { token, reply });
                }
            },
            Event::Tick => self.tick(env, effects),
            Event::TopicsChanged => self.note_topics(env, effects),
            Event::TopicsDeleted(topics) => self.delete_topics(topics, effects),
            Event::Marker(marker) => self.decide(&marker),
            Event::Marked(_) | Event::DeadLettersWritten { .. } => {}
        }
    }

    fn retell(&mut self, env: &At<'_>, effects: &mut Vec<Effect>) {
        self.retell_all(env, effects);
    }

    fn progress(&self, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
        super::progress::page(self, from, topics)
    }

    fn deadline(&self) -> Option<Monotonic> {
        let next_timer = self.timers.first().map(|(deadline, _)| *deadline);
        // An unfinished sweep needs a tick at once.
        let sweep_due = (!self.gone.is_empty()).then_some(Monotonic(0));
        next_timer.into_iter().chain(self.expiry.at).chain(sweep_due).min()
    }
}
