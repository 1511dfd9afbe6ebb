//! A test harness for the share coordinator. It has its own clock, and keeps the stored records so
//! that another coordinator can load them.

use std::time::Duration;

use corelog_base::{LeaderEpoch, Monotonic, Offset, PartitionIndex, TimestampMs, TopicId};

use super::*;
use crate::{
    At, Coordinator, Effect, Event, Replayed, Reply as AnyReply, Request as AnyRequest, Result,
    Settings, Stored, Token, Topics,
};

/// A share coordinator with a simulated host.
pub(super) struct Bench/*>ShareHarness*/ {
    pub(super) shares: Shares,
    pub(super) settings: Settings,
    pub(super) now: Monotonic,
    /// The records that the coordinator has stored.
    pub(super) log: Vec<Stored>,
    /// The attempts to write dead letters that are in progress.
    pub(super) writes: Vec<DeadLetters>,
    /// The connection through which members acquire records.
    pub(super) connection: ConnectionId,
    pub(super) leader: Leader,
}

/// A cluster without topics, which reports one leader epoch for every partition.
pub(super) struct Leader/*>FixedLeaderEpoch*/(pub(super) i32);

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

fn at/*>step_env*/<'a>(now: Monotonic, settings: &'a Settings, topics: &'a Leader) -> At<'a> {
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
    /// Creates a harness with one group that starts at offset 0.
    pub(super) fn new() -> Self {
        let mut harness = Self {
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
        assert_eq!(harness.ask(begin), Ok(Reply::Done));
        harness
    }

    pub(super) fn event/*>step*/(&mut self, event: Event) -> Option<Result<Reply>> {
        let mut effects = Vec::new();
        let cx = at(self.now, &self.settings, &self.leader);
        self.shares.step(&cx, event, &mut effects);
        self.take(effects)
    }

    fn take/*>apply_effects*/(&mut self, effects: Vec<Effect>) -> Option<Result<Reply>> {
        let mut result = None;
        for effect in effects {
            match effect {
                Effect::Mark(_) => panic!("share groups write no markers"),
                Effect::DeadLetters(letters) => self.writes.push(letters),
                Effect::Append { records, .. } => self.log.extend(records),
                Effect::Reply { reply, .. } => {
                    result = Some(reply.map(|reply| match reply {
                        AnyReply::Share(reply) => reply,
                        other => panic!("{other:?}"),
                    }));
                }
            }
        }
        result
    }

    pub(super) fn ask/*>request*/(&mut self, request: Request) -> Result<Reply> {
        let request = AnyRequest::Share(request);
        let token = Token(1);
        self.event(Event::Request { token, request }).unwrap()
    }

    /// Replaces the coordinator with one that is loaded from the stored records.
    pub(super) fn reload(&mut self) {
        self.shares = self.replay(&self.log);
        self.writes.clear();
        let mut effects = Vec::new();
        self.shares
            .loaded(&at(self.now, &self.settings, &self.leader), &mut effects);
        self.take(effects);
    }

    /// Ends the oldest attempt with at most `count` letters written, and returns these letters.
    pub(super) fn write/*>write_dead_letters*/(&mut self, count: usize) -> Vec<DeadLetter> {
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
        let cx = at(self.now, &self.settings, &self.leader);
        for stored in log {
            let replayed = Replayed {
                key: &stored.key,
                value: stored.value.as_deref(),
                timestamp: TimestampMs(1),
                producer: None,
            };
            shares.replay(&cx, &replayed).unwrap();
        }
        shares
    }

    /// Returns the snapshot records of another coordinator.
    pub(super) fn retold/*>snapshot_of*/(&self, other: &mut Shares) -> Vec<Stored> {
        let mut effects = Vec::new();
        other.retell(&at(self.now, &self.settings, &self.leader), &mut effects);
        match effects.remove(0) {
            Effect::Append { records, .. } => records,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn next/*>next_offset*/(&mut self) -> Option<i64> {
        let next = Next {
            key: key(),
            log_start: Offset(0),
        };
        match self.ask(Request::Next(next)) {
            Ok(Reply::Next(next)) => next.map(|offset| offset.0),
            other => panic!("{other:?}"),
        }
    }

    /// Acquires from a log of two batches with five records each, and a marker between them.
    pub(super) fn acquire(&mut self, member: &str, limit: u32, mode: Mode) -> Vec<(i64, i64, i16)> {
        let marker = Batch {
            control: true,
            ..batch(5, 5)
        };
        let batches = vec![batch(0, 4), marker, batch(6, 10)];
        self.acquire_of(member, 0, batches, limit, mode)
    }

    /// Acquires from the given batches. Returns the first offset, last offset and delivery count of
    /// each range.
    pub(super) fn acquire_of/*>acquire_from*/(
        &mut self,
        member: &str,
        from: i64,
        batches: Vec<Batch>,
        records_max: u32,
        mode: Mode,
    ) -> Vec<(i64, i64, i16)> {
        let acquire = Acquire {
            key: key(),
            member: member.to_owned(),
            connection: self.connection,
            from: Offset(from),
            batches,
            records_max,
            mode,
        };
        match self.ask(Request::Acquire(acquire)) {
            Ok(Reply::Acquired(ranges)) => {
                ranges.iter().map(|a| (a.first.0, a.last.0, a.count)).collect()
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

    /// Advances the clock, and runs every tick that becomes due.
    pub(super) fn pass/*>advance*/(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(due) = self.shares.deadline()
            && due <= end
        {
            self.now = self.now.max(due);
            self.event(Event::Tick);
        }
        self.now = end;
    }
}
