//! The groups of one partition.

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

/// Groups of one partition; beyond it, new ones are refused.
const GROUPS_MAX: usize = 200_000;
/// How often all groups are looked through for offsets that have outlived their use.
const EXPIRY: Duration = Duration::from_secs(10 * 60);
/// How many groups one step looks through.
const EXPIRY_GROUPS: usize = 100;

/// See the module.
pub struct Groups {
    random: Random,
    pub(super) groups: BTreeMap<String, Group>,
    /// Groups by when they are to be looked at.
    timers: BTreeSet<(Monotonic, String)>,
    /// Groups that a producer's open transaction has offsets for.
    pub(super) producers: BTreeMap<ProducerId, BTreeSet<String>>,
    /// Commits so far, replayed ones too.
    pub(super) commits: u64,
    /// At most one that is begun, and one that is not.
    pub(super) gone: VecDeque<Gone>,
    pub(super) mirror_notes: MirrorNotes,
    expiry: Expiry,
}

/// Where the look through all groups stands.
#[derive(Default)]
struct Expiry {
    at: Option<Monotonic>,
    /// The last group that was looked at.
    after: Option<String>,
}

impl Groups {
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

    /// A step of one group that is there.
    pub(super) fn with<O>(
        &mut self,
        id: &str,
        at: &At<'_>,
        out: &mut Vec<Effect>,
        step: impl FnOnce(&mut Group, &mut Cx<'_>) -> O,
    ) -> Result<O> {
        let group = self.groups.get_mut(id).ok_or(Error::GroupNotFound)?;
        let mut cx = Cx::new(at, &mut self.random, id);
        let done = step(group, &mut cx);
        if let Members::Consumer(consumer) = &mut group.members {
            consumer.finish_step(&mut cx);
        }
        let wake = cx.wake;
        if let Some(wake) = wake
            && group.scheduled.is_none_or(|known| wake < known)
        {
            if let Some(known) = group.scheduled.replace(wake) {
                self.timers.remove(&(known, id.to_owned()));
            }
            self.timers.insert((wake, id.to_owned()));
        }
        cx.finish(out);
        Ok(done)
    }

    /// Makes a group if there is none.
    pub(super) fn ensure(&mut self, id: &str, wall: TimestampMs) -> Result<()> {
        if id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if !self.groups.contains_key(id) {
            if self.groups.len() >= GROUPS_MAX {
                return Err(Error::Unavailable);
            }
            self.groups.insert(id.to_owned(), Group::new(id, wall));
        }
        Ok(())
    }

    /// Forgets a group of which nothing is left, as one that a refused request has made.
    pub(super) fn forget(&mut self, id: &str) {
        if self.groups.get(id).is_some_and(Group::is_forgotten)
            && let Some(group) = self.groups.remove(id)
            && let Some(at) = group.scheduled
        {
            self.timers.remove(&(at, id.to_owned()));
        }
    }

    fn request(&mut self, at: &At<'_>, token: Token, request: Request, out: &mut Vec<Effect>) {
        let reply = match request {
            Request::Join(join) => self.join(at, &join, token, out),
            Request::Sync(sync) => self.member(&sync.group, at, out, |group, cx| {
                group.sync(&sync, token, cx);
            }),
            Request::Leave(leave) => self.member(&leave.group, at, out, |group, cx| {
                group.leave(&leave, token, cx);
            }),
            Request::Heartbeat(heartbeat) => self.member(&heartbeat.group, at, out, |group, cx| {
                group.heartbeat(&heartbeat, token, cx);
            }),
            Request::ConsumerHeartbeat(beat) => self.beat(at, &beat, token, out),
            Request::DescribeConsumer(group) => {
                answer(token, self.describe_consumer(at, &group), out)
            }
            Request::ShareHeartbeat(beat) => self.share(at, &beat, token, out),
            Request::StreamsHeartbeat(beat) => self.streams(at, &beat, token, out),
            Request::DescribeStreams(group) => {
                answer(token, self.describe_streams(at, &group), out)
            }
            Request::DescribeShare(group) => answer(token, self.describe_share(at, &group), out),
            Request::BeginShared { group, places } => {
                self.begin_shared(at, &group, &places, token, out)
            }
            Request::ForgetShared { group, topic } => {
                self.forget_shared(at, &group, topic, token, out)
            }
            Request::Commit(commit) => self.commit(at, &commit, Committer::Client, token, out),
            Request::MirrorCommit(commit) => {
                self.commit(at, &commit, Committer::Mirror, token, out)
            }
            Request::MirrorRead(group) => answer(token, Ok(self.read_for_mirror(at, &group)), out),
            Request::MirrorWrite(write) => self.write_for_mirror(at, &write, token, out),
            Request::TransactionalCommit(commit) => self.commit_pending(at, &commit, token, out),
            Request::Fetch(fetch) => answer(token, self.fetch(at, &fetch), out),
            Request::List(list) => answer(token, Ok(self.list(&list)), out),
            Request::Describe(group) => answer(token, self.describe(&group), out),
            Request::Delete(group) => self.delete(at, &group, token, out),
            Request::DeleteOffsets(delete) => self.delete_offsets(at, &delete, token, out),
        };
        if let Err(error) = reply {
            let reply = Err(error);
            out.push(Effect::Reply { token, reply });
        }
    }

    /// A step of a group for one of its members.
    fn member(
        &mut self,
        id: &str,
        at: &At<'_>,
        out: &mut Vec<Effect>,
        step: impl FnOnce(&mut Group, &mut Cx<'_>),
    ) -> Result<()> {
        if id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        let stepped = self.with(id, at, out, step);
        stepped.map_err(|_| Error::UnknownMember)
    }

    fn beat(
        &mut self,
        at: &At<'_>,
        beat: &ConsumerHeartbeat,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        beat.check()?;
        if beat.epoch == 0 {
            self.ensure(&beat.group, at.wall)?;
        }
        let stepped = self.with(&beat.group, at, out, |group, cx| {
            if let Err(error) = group.beat(beat, token, cx) {
                cx.reply(token, Err(error));
            }
        });
        self.forget(&beat.group);
        stepped
    }

    fn streams(
        &mut self,
        at: &At<'_>,
        beat: &StreamsHeartbeat,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        if beat.flaw().is_some() {
            return Err(Error::InvalidRequest);
        }
        if beat.epoch == 0 {
            self.ensure(&beat.group, at.wall)?;
        }
        let stepped = self.with(&beat.group, at, out, |group, cx| {
            let told = group.streams(beat, cx);
            cx.reply(token, told.map(|told| Reply::StreamsBeat(Box::new(told))));
        });
        self.forget(&beat.group);
        // Clients end if there is no group. One that is not known joins anew.
        stepped.map_err(|_| Error::UnknownMember)
    }

    fn describe_streams(&self, at: &At<'_>, id: &str) -> Result<Reply> {
        let group = self.groups.get(id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            Members::Streams(streams) => Ok(Reply::DescribedStreams(streams.describe(at.topics))),
            _ => Err(Error::GroupNotFound),
        }
    }

    fn describe_consumer(&self, at: &At<'_>, id: &str) -> Result<Reply> {
        let group = self.groups.get(id).ok_or(Error::GroupNotFound)?;
        match &group.members {
            Members::Consumer(consumer) => {
                let told = consumer.describe(at.topics);
                Ok(Reply::DescribedConsumer(told))
            }
            _ => Err(Error::GroupNotFound),
        }
    }

    fn join(
        &mut self,
        at: &At<'_>,
        join: &Join,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<()> {
        if join.member.is_empty() {
            self.ensure(&join.group, at.wall)?;
        }
        let joined = self.member(&join.group, at, out, |group, cx| {
            group.join(join, token, cx);
        });
        self.forget(&join.group);
        joined
    }

    fn list(&self, list: &List) -> Reply {
        let any = |filter: &[String], is: &str| {
            filter.is_empty() || filter.iter().any(|name| name.eq_ignore_ascii_case(is))
        };
        let all = self.groups.values().map(Group::listed);
        let wanted = all.filter(|g| any(&list.states, g.state) && any(&list.types, g.kind));
        Reply::Listed(wanted.collect())
    }

    fn describe(&self, id: &str) -> Result<Reply> {
        let group = self.groups.get(id).ok_or(Error::GroupNotFound)?;
        group.reply_to_describe()
    }

    fn delete(&mut self, at: &At<'_>, id: &str, token: Token, out: &mut Vec<Effect>) -> Result<()> {
        let group = self.groups.get(id).ok_or(Error::GroupNotFound)?;
        if !group.is_empty() {
            return Err(Error::NonEmptyGroup);
        }
        self.with(id, at, out, |group, cx| {
            group.bury(cx);
            cx.reply(token, Ok(Reply::Done));
        })?;
        self.remove(id);
        Ok(())
    }

    fn remove(&mut self, id: &str) {
        if let Some(group) = self.groups.remove(id)
            && let Some(at) = group.scheduled
        {
            self.timers.remove(&(at, id.to_owned()));
        }
    }

    /// A group with held heartbeats looks at the topics at once. Any other does at its next heartbeat.
    fn note_topics(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        let mut waiting = Vec::new();
        for (id, group) in &mut self.groups {
            match &group.members {
                Members::Consumer(consumer) if consumer.has_holds() => waiting.push(id.clone()),
                _ => group.note_topics(),
            }
        }
        for id in waiting {
            let noted = self.with(&id, at, out, |group, _| group.note_topics());
            noted.expect("it was just found");
        }
    }

    fn tick(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        while let Some((due, id)) = self.timers.first().cloned()
            && due <= at.now
        {
            self.timers.pop_first();
            if let Some(group) = self.groups.get_mut(&id) {
                group.scheduled = None;
            }
            // It may have been forgotten with its timer.
            let _ = self.with(&id, at, out, |group, cx| {
                if at.is_late(due) {
                    group.resume(cx)
                } else {
                    group.tick(cx)
                }
            });
            self.forget(&id);
        }
        self.prune_some(out);
        if self.expiry.at.is_some_and(|due| due <= at.now) {
            self.expire_some(at, out);
        }
    }

    /// Looks through a part of the groups, the next part at the next tick.
    fn expire_some(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        use std::ops::Bound::{Excluded, Unbounded};
        let after = self.expiry.after.take();
        let from = after.map_or(Unbounded, Excluded);
        let ids = self.groups.range::<String, _>((from, Unbounded));
        let ids: Vec<String> = ids.map(|(id, _)| id.clone()).take(EXPIRY_GROUPS).collect();
        for id in &ids {
            let vacant = self.with(id, at, out, |group, cx| {
                group.expire(cx);
                if group.is_vacant() {
                    group.bury(cx);
                }
                group.is_vacant()
            });
            if vacant.expect("it was just found") {
                self.remove(id);
            }
        }
        let records = self
            .mirror_notes
            .expire_some(at, |id| self.groups.contains_key(id));
        if !records.is_empty() {
            out.push(Effect::Append {
                records,
                producer: None,
            });
        }
        if ids.len() < EXPIRY_GROUPS {
            self.expiry.at = Some(at.now + EXPIRY);
        } else {
            self.expiry.after = ids.last().cloned();
        }
    }
}

/// Answers from a step that stored nothing.
pub(super) fn answer(token: Token, reply: Result<Reply>, out: &mut Vec<Effect>) -> Result<()> {
    let reply = Ok(crate::Reply::Group(reply?));
    out.push(Effect::Reply { token, reply });
    Ok(())
}

impl Coordinator for Groups {
    fn replay(
        &mut self,
        at: &At<'_>,
        record: &Replayed<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        match OffsetsKey::decode(record.key)? {
            OffsetsKey::OffsetCommit(key) => self.replay_offset(at, &key, record),
            OffsetsKey::GroupMetadata(key) => self.replay_classic(at, key.group, record.value),
            OffsetsKey::MirrorNote(key) => self.mirror_notes.replay(&key, record.value),
            key => self.replay_other(at, &key, record),
        }
    }

    fn replay_marker(&mut self, marker: &Marker) {
        self.decide(marker);
    }

    fn loaded(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        self.expiry.at = Some(at.now + EXPIRY);
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for id in ids {
            let resumed = self.with(&id, at, out, |group, cx| group.resume(cx));
            resumed.expect("it was just found");
            self.forget(&id);
        }
    }

    fn step(&mut self, at: &At<'_>, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Request { token, request } => match request {
                AnyRequest::Group(request) => self.request(at, token, request, out),
                AnyRequest::Share(_) | AnyRequest::Transaction(_) => {
                    let reply = Err(Error::InvalidRequest);
                    out.push(Effect::Reply { token, reply });
                }
            },
            Event::Tick => self.tick(at, out),
            Event::TopicsChanged => self.note_topics(at, out),
            Event::TopicsDeleted(topics) => self.delete_topics(topics, out),
            Event::Marker(marker) => self.decide(&marker),
            Event::Marked(_) | Event::DeadLettersWritten { .. } => {}
        }
    }

    fn retell(&mut self, at: &At<'_>, out: &mut Vec<Effect>) {
        self.retell_all(at, out);
    }

    fn progress(&self, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
        super::progress::page(self, from, topics)
    }

    fn deadline(&self) -> Option<Monotonic> {
        let group = self.timers.first().map(|(at, _)| *at);
        let now = (!self.gone.is_empty()).then_some(Monotonic(0));
        group.into_iter().chain(self.expiry.at).chain(now).min()
    }
}
