//! A test harness for the transaction coordinator. It has its own clock, and keeps the stored
//! records so that another coordinator can load them. Markers wait until a test delivers them.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{Monotonic, ProducerEpoch, ProducerId, TimestampMs};

use super::*;
use crate::testing::NoTopics;
use crate::{
    At, Coordinator, Effect, Event, Producer, Replayed, Reply as AnyReply, Request as AnyRequest,
    Result, Settings, Stored, Token,
};

/// A transaction coordinator with a simulated host.
pub(super) struct Bench/*>TxnHarness*/ {
    pub(super) transactions: Transactions,
    pub(super) settings: Settings,
    pub(super) now: Monotonic,
    /// The time by which the steady clock lags behind the wall clock.
    pub(super) behind_ms: i64,
    pub(super) log: Vec<Stored>,
    /// The markers that are not delivered yet.
    pub(super) marks/*>markers*/: Vec<Mark>,
    pub(super) answers/*>replies*/: BTreeMap<Token, Result<Reply>>,
    next/*>last_token*/: u64,
    fresh/*>last_producer_id*/: i64,
}

impl Bench {
    pub(super) fn new() -> Self {
        let mut harness = Self {
            transactions: Transactions::default(),
            settings: Settings::default(),
            now: Monotonic(1_000_000_000),
            behind_ms: 0,
            log: Vec::new(),
            marks: Vec::new(),
            answers: BTreeMap::new(),
            next: 0,
            fresh: 1000,
        };
        harness.reload();
        harness
    }

    fn wall(&self) -> TimestampMs {
        TimestampMs(i64::try_from(self.now.0 / 1_000_000).unwrap())
    }

    fn with/*>run_step*/(&mut self, step: impl FnOnce(&mut Transactions, &At<'_>, &mut Vec<Effect>)) {
        let mut effects = Vec::new();
        let cx = At {
            now: self.now,
            wall: self.wall(),
            steady: TimestampMs(self.wall().0 - self.behind_ms),
            permitted: TimestampMs(self.wall().0 - self.behind_ms),
            topics: &NoTopics,
            settings: &self.settings,
        };
        step(&mut self.transactions, &cx, &mut effects);
        for effect in effects {
            match effect {
                Effect::Append { records, .. } => self.log.extend(records),
                Effect::DeadLetters(_) => panic!("transactions have no dead letters"),
                Effect::Mark(mark) => self.marks.push(mark),
                Effect::Reply { token, reply } => {
                    let reply = reply.map(|reply| match reply {
                        AnyReply::Transaction(reply) => reply,
                        _ => panic!("an answer of another coordinator"),
                    });
                    let before = self.answers.insert(token, reply);
                    assert!(before.is_none(), "a request is answered once");
                }
            }
        }
    }

    /// Replaces the coordinator with one that is loaded from the stored records. Undelivered
    /// markers are lost.
    pub(super) fn reload(&mut self) {
        self.marks.clear();
        self.answers.clear();
        let mut next = Transactions::default();
        self.replay(&self.log, &mut next);
        self.transactions = next;
        self.with(|transactions, cx, effects| transactions.loaded(cx, effects));
    }

    /// Asserts that the stored records restore the same state, also after compaction and from a
    /// snapshot.
    pub(super) fn check_replay(&self) {
        let mut last = BTreeMap::new();
        for (index, stored) in self.log.iter().enumerate() {
            last.insert(stored.key.clone(), index);
        }
        let mut indexes: Vec<usize> = last.into_values().collect();
        indexes.sort_unstable();
        let compacted = indexes.into_iter().map(|index| &self.log[index]);
        for log in [self.log.iter().collect::<Vec<_>>(), compacted.collect()] {
            let mut other = Transactions::default();
            self.replay(log, &mut other);
            assert_eq!(other.states(), self.transactions.states());
            let mut third = Transactions::default();
            self.replay(&self.retold(&mut other), &mut third);
            assert_eq!(third.states(), other.states());
        }
    }

    fn retold/*>snapshot_of*/(&self, other: &mut Transactions) -> Vec<Stored> {
        let mut effects = Vec::new();
        other.retell(&self.at(), &mut effects);
        let appended = effects.into_iter().flat_map(|effect| match effect {
            Effect::Append { records, .. } => records,
            _ => panic!("a snapshot only appends"),
        });
        appended.collect()
    }

    fn at/*>step_env*/(&self) -> At<'_> {
        At {
            now: self.now,
            wall: self.wall(),
            steady: self.wall(),
            permitted: self.wall(),
            topics: &NoTopics,
            settings: &self.settings,
        }
    }

    fn replay<'a>(&self, log: impl IntoIterator<Item = &'a Stored>, into: &mut Transactions) {
        let cx = self.at();
        for stored in log {
            let record = Replayed {
                key: &stored.key,
                value: stored.value.as_deref(),
                timestamp: cx.wall,
                producer: None,
            };
            into.replay(&cx, &record).unwrap();
        }
    }

    pub(super) fn send(&mut self, request: Request) -> Token {
        self.next += 1;
        let token = Token(self.next);
        let request = AnyRequest::Transaction(request);
        let event = Event::Request { token, request };
        self.with(|transactions, cx, effects| transactions.step(cx, event, effects));
        token
    }

    /// Sends a request, delivers all markers, and returns the reply.
    pub(super) fn ask/*>request*/(&mut self, request: Request) -> Result<Reply> {
        let token = self.send(request);
        self.deliver();
        self.answers.remove(&token).expect("it is answered")
    }

    pub(super) fn deliver/*>deliver_markers*/(&mut self) -> Vec<Mark> {
        let marks = std::mem::take(&mut self.marks);
        for mark in &marks {
            self.delivered(mark);
        }
        marks
    }

    pub(super) fn delivered/*>report_written*/(&mut self, mark: &Mark) {
        let event = Event::Marked(Marked {
            id: mark.id.clone(),
            producer: mark.producer,
        });
        self.with(|transactions, cx, effects| transactions.step(cx, event, effects));
    }

    /// Advances the clock, and runs every tick that becomes due.
    pub(super) fn pass/*>advance*/(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(due) = self.transactions.deadline()
            && due <= end
        {
            self.now = self.now.max(due);
            self.tick();
        }
        self.now = end;
    }

    pub(super) fn tick(&mut self) {
        self.with(|transactions, cx, effects| transactions.step(cx, Event::Tick, effects));
    }

    pub(super) fn fresh/*>next_producer_id*/(&mut self) -> ProducerId {
        self.fresh += 1;
        ProducerId(self.fresh)
    }

    pub(super) fn init_request(&mut self, id: &str, current: Option<Producer>) -> Request {
        Request::Init(Init {
            id: id.to_owned(),
            timeout_ms: 60_000,
            current,
            fresh: self.fresh(),
        })
    }

    pub(super) fn init(&mut self, id: &str, current: Option<Producer>) -> Result<Producer> {
        let request = self.init_request(id, current);
        self.ask(request).map(producer_of)
    }

    pub(super) fn add(&mut self, id: &str, producer: Producer, protocol: Protocol) -> Result<Reply> {
        self.ask(add(id, producer, protocol, &[0]))
    }

    pub(super) fn end(
        &mut self,
        id: &str,
        producer: Producer,
        protocol: Protocol,
        committed: bool,
    ) -> Result<Producer> {
        let fresh = Some(self.fresh());
        self.ask(end(id, producer, protocol, committed, fresh))
            .map(producer_of)
    }

    pub(super) fn state(&mut self, id: &str) -> &'static str {
        let id = id.to_owned();
        match self.ask(Request::Describe(Describe { id })) {
            Ok(Reply::Described(described)) => described.state,
            other => panic!("not described: {other:?}"),
        }
    }
}

pub(super) fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

pub(super) fn producer_of(reply: Reply) -> Producer {
    match reply {
        Reply::Producer(producer) => producer,
        other => panic!("no producer: {other:?}"),
    }
}

pub(super) fn add(id: &str, producer: Producer, protocol: Protocol, indexes: &[i32]) -> Request {
    Request::Add(Add {
        id: id.to_owned(),
        producer,
        protocol,
        partitions: [("t".to_owned(), indexes.iter().copied().collect())].into(),
    })
}

pub(super) fn end(
    id: &str,
    producer: Producer,
    protocol: Protocol,
    committed: bool,
    fresh: Option<ProducerId>,
) -> Request {
    Request::End(End {
        id: id.to_owned(),
        producer,
        protocol,
        committed,
        fresh,
    })
}
