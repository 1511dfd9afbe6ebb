//! A coordinator of share groups with a clock of its own, for tests: what it stores is kept, and
//! another one can be loaded from it.

use std::time::Duration;

use corelog_base::{LeaderEpoch, Monotonic, Offset, PartitionIndex, TimestampMs, TopicId};

use super::*;
use crate::{
    At, Coordinator, Effect, Event, Replayed, Reply as AnyReply, Request as AnyRequest, Result,
    Settings, Stored, Token, Topics,
};

pub(super) struct Bench {
    pub(super) shares: Shares,
    pub(super) settings: Settings,
    pub(super) now: Monotonic,
    /// What it has stored.
    pub(super) log: Vec<Stored>,
    /// The tries to write dead letters that are under way.
    pub(super) writes: Vec<DeadLetters>,
    /// Through which members ask.
    pub(super) connection: ConnectionId,
    pub(super) leader: Leader,
}

/// No topics, and one leader epoch for every partition.
pub(super) struct Leader(pub(super) i32);

impl Topics for Leader {
    fn named(&self, _: &str) -> Option<(TopicId, u32)> {
        None
    }

    fn with_id(&self, _: TopicId) -> Option<(&str, u32)> {
        None
    }

    fn each(&self, _: &mut dyn FnMut(&str, TopicId, u32)) {}

    fn leader_epoch(&self, _: TopicId, _: PartitionIndex) -> Option<LeaderEpoch> {
        Some(LeaderEpoch(self.0))
    }
}

pub(super) fn batch(first: i64, last: i64) -> Batch {
    Batch {
        first: Offset(first),
        last: Offset(last),
        control: false,
    }
}

pub(super) fn key() -> Key {
    Key {
        group: "g".to_owned(),
        topic: TopicId([1; 16]),
        partition: 0,
    }
}

fn at<'a>(now: Monotonic, settings: &'a Settings, topics: &'a Leader) -> At<'a> {
    At {
        now,
        wall: TimestampMs(1),
        steady: TimestampMs(1),
        permitted: TimestampMs(1),
        topics,
        settings,
    }
}

impl Bench {
    /// A group that begins at offset 0.
    pub(super) fn new() -> Self {
        let mut bench = Self {
            shares: Shares::default(),
            settings: Settings::default(),
            now: Monotonic(1),
            log: Vec::new(),
            writes: Vec::new(),
            connection: ConnectionId(1),
            leader: Leader(1),
        };
        let begin = Request::Begin {
            key: key(),
            start: Offset(0),
        };
        assert_eq!(bench.ask(begin), Ok(Reply::Done));
        bench
    }

    pub(super) fn event(&mut self, event: Event) -> Option<Result<Reply>> {
        let mut out = Vec::new();
        let at = at(self.now, &self.settings, &self.leader);
        self.shares.step(&at, event, &mut out);
        self.take(out)
    }

    fn take(&mut self, out: Vec<Effect>) -> Option<Result<Reply>> {
        let mut answer = None;
        for effect in out {
            match effect {
                Effect::Mark(_) => panic!("share groups write no markers"),
                Effect::DeadLetters(letters) => self.writes.push(letters),
                Effect::Append { records, .. } => self.log.extend(records),
                Effect::Reply { reply, .. } => {
                    answer = Some(reply.map(|reply| match reply {
                        AnyReply::Share(reply) => reply,
                        other => panic!("{other:?}"),
                    }));
                }
            }
        }
        answer
    }

    pub(super) fn ask(&mut self, request: Request) -> Result<Reply> {
        let request = AnyRequest::Share(request);
        let token = Token(1);
        self.event(Event::Request { token, request }).unwrap()
    }

    /// Another coordinator, from what was stored.
    pub(super) fn reload(&mut self) {
        self.shares = self.replay(&self.log);
        self.writes.clear();
        let mut out = Vec::new();
        self.shares
            .loaded(&at(self.now, &self.settings, &self.leader), &mut out);
        self.take(out);
    }

    /// Ends the oldest try, which writes at most `count` letters. Gives these letters.
    pub(super) fn write(&mut self, count: usize) -> Vec<DeadLetter> {
        let DeadLetters {
            key, mut letters, ..
        } = self.writes.remove(0);
        letters.truncate(count);
        let count = letters.len();
        self.event(Event::DeadLettersWritten { key, count });
        letters
    }

    pub(super) fn replay(&self, log: &[Stored]) -> Shares {
        let mut shares = Shares::default();
        let at = at(self.now, &self.settings, &self.leader);
        for stored in log {
            let replayed = Replayed {
                key: &stored.key,
                value: stored.value.as_deref(),
                timestamp: TimestampMs(1),
                producer: None,
            };
            shares.replay(&at, &replayed).unwrap();
        }
        shares
    }

    /// What another one says of all that it knows.
    pub(super) fn retold(&self, other: &mut Shares) -> Vec<Stored> {
        let mut out = Vec::new();
        other.retell(&at(self.now, &self.settings, &self.leader), &mut out);
        match out.remove(0) {
            Effect::Append { records, .. } => records,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn next(&mut self) -> Option<i64> {
        let next = Next {
            key: key(),
            log_start: Offset(0),
        };
        match self.ask(Request::Next(next)) {
            Ok(Reply::Next(next)) => next.map(|offset| offset.0),
            other => panic!("{other:?}"),
        }
    }

    /// Of ten records and a marker, in two batches.
    pub(super) fn acquire(&mut self, member: &str, most: u32, mode: Mode) -> Vec<(i64, i64, i16)> {
        let marker = Batch {
            control: true,
            ..batch(5, 5)
        };
        let batches = vec![batch(0, 4), marker, batch(6, 10)];
        self.acquire_of(member, 0, batches, most, mode)
    }

    pub(super) fn acquire_of(
        &mut self,
        member: &str,
        from: i64,
        batches: Vec<Batch>,
        records_max: u32,
        mode: Mode,
    ) -> Vec<(i64, i64, i16)> {
        let asked = Acquire {
            key: key(),
            member: member.to_owned(),
            connection: self.connection,
            from: Offset(from),
            batches,
            records_max,
            mode,
        };
        match self.ask(Request::Acquire(asked)) {
            Ok(Reply::Acquired(all)) => {
                all.iter().map(|a| (a.first.0, a.last.0, a.count)).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn release(&mut self, member: &str, connection: Option<ConnectionId>) {
        let release = Request::Release {
            key: key(),
            member: member.to_owned(),
            connection,
        };
        assert_eq!(self.ask(release), Ok(Reply::Done));
    }

    pub(super) fn acknowledge(
        &mut self,
        member: &str,
        first: i64,
        last: i64,
        types: &[i8],
    ) -> Result<Reply> {
        self.ask(Request::Acknowledge(Acknowledge {
            key: key(),
            member: member.to_owned(),
            batches: vec![Verdicts {
                first: Offset(first),
                last: Offset(last),
                types: types.to_vec(),
            }],
        }))
    }

    pub(super) fn position(&mut self) -> (i64, i64) {
        match self.ask(Request::Read(key())) {
            Ok(Reply::Position(position)) => (position.start.0, position.done),
            other => panic!("{other:?}"),
        }
    }

    /// Lets time pass, with every tick on the way.
    pub(super) fn pass(&mut self, by: Duration) {
        let end = self.now + by;
        while let Some(due) = self.shares.deadline()
            && due <= end
        {
            self.now = self.now.max(due);
            self.event(Event::Tick);
        }
        self.now = end;
    }
}
