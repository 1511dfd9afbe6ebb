//! One coordinator, in a partition of an internal topic that this core leads.
//!
//! A coordinator changes its state at once and leaves records to append. What it answers waits until
//! all that it had appended before is committed, so nothing is told that a crash could take back. If
//! leadership or an append is lost, the instance is dropped whole, and the state is read again from
//! the log.
//!
//! Another node may have taken over without this one knowing. A producer would then hear that it is fenced, or a
//! consumer get an old offset. So an answer also waits until it is certain that this node led when it decided: by the
//! lease, or by the commit of a batch that was appended since. The answer is held and not refused, because the step has
//! changed the state already. If this node has been replaced, the state is dropped with the answer.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use corelog_base::{Monotonic, TopicId};
use corelog_cluster::Change;
use corelog_coordinator::{
    Bookmark, Coordinator, Effect, Error as Refusal, Event, ProgressPage, Replayed,
    Reply as Answer, Request, Result as Answered, Token, Topics, shares::DeadLetters,
    transactions::Mark,
};
use corelog_partition::Origin;
use corelog_record::{BatchHeader, records};

use super::cx::Cx;
use super::records::{RECORDS_BYTES_MAX, batches, marker, producer_of};
use crate::Error;
use crate::replica::{Append, Appender};
use crate::step::job::{DeadLettersJob, Job, MarkJob};
use crate::step::message::{Reply, ReplyTo};

/// Requests that one coordinator holds at a time; beyond it, clients are told to come again.
const REQUESTS_MAX: usize = 100_000;

pub(crate) struct Hosted {
    instance: u64,
    /// Its partition, as people know it.
    partition: String,
    machine: Box<dyn Coordinator>,
    is_loading: bool,
    news: News,
    /// It waits for room on the disk, and the log says so.
    is_starved: bool,
    /// Batches that it has left, and how many of them are committed.
    appended: u64,
    committed: u64,
    /// In the order of the steps.
    waiting: VecDeque<(Decided, Waiting)>,
    /// How many requests it has taken. The slots of their askers would not tell them apart: askers on
    /// two nodes may have the same.
    requests: u64,
    /// Where the answers go.
    asked: BTreeMap<Token, ReplyTo>,
}

/// What a coordinator has not been told of the metadata yet.
#[derive(Default)]
struct News {
    /// Topics were made, grown or deleted, or the ACLs have changed.
    topics_changed: bool,
    topics_deleted: Vec<TopicId>,
}

/// When a step was taken.
#[derive(Clone, Copy)]
struct Decided {
    at: Monotonic,
    /// The batches that were appended before the step, and those up to this effect of it.
    appended_before: u64,
    appended: u64,
}

/// What a coordinator wants done once all that it had left before is committed.
enum Waiting {
    Answer(Token, Answered<Answer>),
    Mark(Mark),
    DeadLetters(DeadLetters),
}

impl Hosted {
    /// `gone`: topics that were deleted while no instance here could take note, or one that is lost.
    pub(super) fn new(
        instance: u64,
        partition: String,
        machine: Box<dyn Coordinator>,
        gone: Vec<TopicId>,
    ) -> Self {
        let news = News {
            topics_changed: !gone.is_empty(),
            topics_deleted: gone,
        };
        Self {
            instance,
            partition,
            machine,
            is_loading: true,
            news,
            is_starved: false,
            appended: 0,
            committed: 0,
            waiting: VecDeque::new(),
            requests: 0,
            asked: BTreeMap::new(),
        }
    }

    /// Tells one instance from the next.
    pub(crate) fn instance(&self) -> u64 {
        self.instance
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading
    }

    pub(crate) fn progress(&self, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
        self.machine.progress(from, topics)
    }

    /// Everything that it has left is committed.
    pub(crate) fn is_stored(&self) -> bool {
        self.appended == self.committed
    }

    pub(super) fn into_asked(self) -> impl Iterator<Item = ReplyTo> {
        self.asked.into_values()
    }

    pub(super) fn note(&mut self, change: &Change) {
        // Assignments depend on names and numbers of partitions, not on where they are.
        self.news.topics_changed |= matches!(
            change,
            Change::Everything
                | Change::TopicCreated { .. }
                | Change::PartitionsAdded { .. }
                | Change::TopicDeleted { .. }
        );
        if let Change::TopicDeleted { topic, .. } = change {
            self.news.topics_deleted.push(*topic);
        }
    }

    /// The ACLs decide which topics a pattern matches.
    pub(super) fn note_acls(&mut self) {
        self.news.topics_changed = true;
    }

    pub(super) fn is_busy(&self, now: Monotonic, is_stalled: bool) -> bool {
        let timer = self.machine.deadline().is_some_and(|at| at <= now);
        let is_due = !self.is_loading && (timer || self.news.topics_changed);
        let first = self.waiting.front();
        let waits_for_lease = first.is_some_and(|(decided, _)| decided.appended <= self.committed);
        is_due || waits_for_lease || is_stalled && !self.asked.is_empty()
    }

    /// `room` says whether records could be stored now.
    pub(crate) fn ask(
        &mut self,
        request: Request,
        answer: ReplyTo,
        room: Result<(), Error>,
        cx: &mut Cx<'_>,
    ) {
        let refusal = match room {
            _ if self.is_loading => Refusal::Loading,
            Err(why) => {
                self.tell_starved(&why);
                Refusal::Unavailable
            }
            Ok(()) if self.asked.len() >= REQUESTS_MAX => Refusal::Unavailable,
            Ok(()) => {
                self.requests += 1;
                let token = Token(self.requests);
                self.asked.insert(token, answer);
                return self.step(Event::Request { token, request }, cx);
            }
        };
        cx.fx.reply(answer, Reply::Coordinated(Err(refusal)));
    }

    /// One that loads takes no step: it does not know yet what it would decide on.
    pub(crate) fn step(&mut self, event: Event, cx: &mut Cx<'_>) {
        if !self.is_loading {
            let mut effects = Vec::new();
            self.machine.step(&cx.at, event, &mut effects);
            self.take(effects, cx);
        }
    }

    fn take(&mut self, effects: Vec<Effect>, cx: &mut Cx<'_>) {
        let appended_before = self.appended;
        for effect in effects {
            let waiting = match effect {
                Effect::Append { records, producer } => {
                    for batch in batches(&records, producer, cx.at.wall) {
                        self.append(batch, cx);
                    }
                    continue;
                }
                Effect::Reply { token, reply } => Waiting::Answer(token, reply),
                Effect::Mark(mark) => Waiting::Mark(mark),
                Effect::DeadLetters(letters) => Waiting::DeadLetters(letters),
            };
            let decided = Decided {
                at: cx.at.now,
                appended_before,
                appended: self.appended,
            };
            self.waiting.push_back((decided, waiting));
        }
    }

    /// All that it knows, for a log that has lost some of it.
    pub(crate) fn retell(&mut self, cx: &Cx<'_>) -> Vec<BytesMut> {
        let mut effects = Vec::new();
        self.machine.retell(&cx.at, &mut effects);
        let told = effects.into_iter().flat_map(|effect| match effect {
            Effect::Append { records, producer } => batches(&records, producer, cx.at.wall),
            Effect::Reply { .. } | Effect::Mark(_) | Effect::DeadLetters(_) => {
                unreachable!("it only says what it knows")
            }
        });
        told.collect()
    }

    /// Leaves a batch for its partition.
    pub(crate) fn append(&mut self, batch: BytesMut, cx: &mut Cx<'_>) {
        self.appended += 1;
        cx.appends.push(Append {
            appender: Appender::Coordinator(self.instance),
            origin: Origin::Coordinator,
            header: BatchHeader::parse(&batch).expect("it was built here"),
            batch,
            in_sync: false,
        });
    }

    /// One of its batches has committed.
    pub(crate) fn committed(&mut self) {
        self.committed += 1;
    }

    /// Sends the answers, and begins with the markers, that wait for nothing any more.
    pub(crate) fn answer(&mut self, cx: &mut Cx<'_>) {
        while let Some((decided, _)) = self.waiting.front()
            && decided.appended <= self.committed
            && (decided.appended_before < self.committed || Some(decided.at) <= cx.lease_end)
            && let Some((_, waiting)) = self.waiting.pop_front()
        {
            match waiting {
                Waiting::Answer(token, reply) => {
                    if let Some(to) = self.asked.remove(&token) {
                        cx.fx.reply(to, Reply::Coordinated(reply));
                    }
                }
                Waiting::DeadLetters(letters) => {
                    cx.fx.jobs.push(Job::DeadLetters(DeadLettersJob {
                        group: cx.group,
                        instance: self.instance,
                        letters,
                    }))
                }
                Waiting::Mark(mark) => cx.fx.jobs.push(Job::Mark(MarkJob {
                    group: cx.group,
                    instance: self.instance,
                    epoch: cx.epoch.0,
                    mark,
                })),
            }
        }
    }

    /// Timers, and what has changed in the metadata. Both wait while there is no room for records: a
    /// step whose records are refused costs the instance, and what it had decided.
    pub(crate) fn tick(&mut self, room: Result<(), Error>, cx: &mut Cx<'_>) {
        if let Err(why) = room {
            return self.starve(&why, cx);
        }
        if std::mem::take(&mut self.is_starved) {
            tracing::info!(partition = self.partition, "this coordinator goes on");
        }
        let is_due = self.machine.deadline().is_some_and(|at| at <= cx.at.now);
        let news = std::mem::take(&mut self.news);
        if !news.topics_deleted.is_empty() {
            self.step(Event::TopicsDeleted(news.topics_deleted), cx);
        }
        if news.topics_changed {
            self.step(Event::TopicsChanged, cx);
        }
        if is_due {
            self.step(Event::Tick, cx);
        }
    }

    /// Nothing can be stored: waiting clients are told to come again, and hear so now, not when the time
    /// for an answer is over.
    fn starve(&mut self, why: &Error, cx: &mut Cx<'_>) {
        self.tell_starved(why);
        for to in std::mem::take(&mut self.asked).into_values() {
            let refusal = Reply::Coordinated(Err(Refusal::Unavailable));
            cx.fx.reply(to, refusal);
        }
    }

    /// Says once for what it waits.
    pub(crate) fn tell_starved(&mut self, why: &Error) {
        if !std::mem::replace(&mut self.is_starved, true) {
            tracing::warn!(
                partition = self.partition,
                "this coordinator waits, and its clients are told to come again: {why}"
            );
        }
    }

    /// A committed batch of its partition, while it loads.
    pub(crate) fn replay(&mut self, header: &BatchHeader, batch: &[u8], cx: &Cx<'_>) {
        if !header.attributes.is_control() {
            if let Err(why) = self.replay_records(header, batch, cx) {
                tracing::error!(
                    partition = self.partition,
                    offset = header.base_offset.0,
                    "a coordinator's record cannot be read, and is left out: {why}"
                );
            }
        } else if let Some(marker) = marker(header, batch) {
            self.machine.replay_marker(&marker);
        }
    }

    fn replay_records(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        cx: &Cx<'_>,
    ) -> Result<(), String> {
        let transactional = header.attributes.is_transactional();
        let producer = transactional.then(|| producer_of(header));
        let records = records(batch, RECORDS_BYTES_MAX).map_err(|e| e.to_string())?;
        let mut unread = Ok(());
        for record in records.iter() {
            let record = record.map_err(|e| e.to_string())?;
            let Some(key) = record.key else {
                continue;
            };
            let replayed = Replayed {
                key,
                value: record.value,
                timestamp: record.timestamp,
                producer,
            };
            if let Err(error) = self.machine.replay(&cx.at, &replayed) {
                unread = Err(error.to_string());
            }
        }
        unread
    }

    /// All is replayed: requests are served.
    pub(crate) fn loaded(&mut self, cx: &mut Cx<'_>) {
        self.is_loading = false;
        let mut effects = Vec::new();
        self.machine.loaded(&cx.at, &mut effects);
        self.take(effects, cx);
    }
}

#[cfg(test)]
#[path = "hosted_test.rs"]
mod tests;
