//! Members of a share group: each record goes to one of them, and to no other once it is done with.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Offset, Random};
use corelog_broker::{Error, FetchPart, FetchRequest, Fetched, Isolation};
use corelog_coordinator::shares::{
    Acknowledge, Acquire, Acquired, Batch, ConnectionId, Key as Place, Mode, Next, Reply, Request,
    Verdicts,
};
use corelog_coordinator::{Error as Told, Kind, Reply as Answer, Request as Asked};
use corelog_history::{Key, Process};
use corelog_record::batches;
use corelog_rt::Shared;

use super::context::{Context, PATIENCE, is_passing};
use crate::cluster::node::Handle;

const GROUP: &str = "sharers";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// What the group's members know together, by partition.
#[derive(Default)]
pub(in crate::cluster) struct Deliveries {
    delivered: BTreeMap<Key, BTreeSet<i64>>,
    /// The broker has confirmed that these are done with.
    accepted: BTreeMap<Key, BTreeSet<i64>>,
}

impl Deliveries {
    pub(in crate::cluster) fn was_delivered(&self, key: Key, offset: i64) -> bool {
        let delivered = self.delivered.get(&key);
        delivered.is_some_and(|delivered| delivered.contains(&offset))
    }
}

/// What a look at a partition came to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    Found,
    /// Everything was delivered, and done with or given up.
    AtEnd,
    /// Others hold something, or nobody answers.
    Later,
}

struct Sharer {
    cx: Context,
    member: String,
    connection: ConnectionId,
    random: Random,
    deliveries: Shared<Deliveries>,
}

/// Takes records and accepts most of them; goes on until nothing is left.
pub(in crate::cluster) async fn share(
    cx: Context,
    process: Process,
    deliveries: Shared<Deliveries>,
    random: Random,
) {
    let mut sharer = Sharer {
        cx: cx.clone(),
        member: format!("sharer {}", process.0),
        connection: ConnectionId(u64::from(process.0)),
        random,
        deliveries,
    };
    let keys: Vec<Key> = cx
        .all_keys()
        .into_iter()
        .filter(|key| cx.keeps(*key))
        .collect();
    while !cx.is_written() {
        let key = keys[sharer.random.below(keys.len() as u64) as usize];
        sharer.look(key).await;
        for _ in 0..sharer.random.below(6) {
            cx.rest(&mut sharer.random).await;
        }
    }
    for key in keys {
        while sharer.look(key).await != Look::AtEnd {
            cx.rest(&mut sharer.random).await;
        }
    }
}

impl Sharer {
    fn place(&self, key: Key) -> Place {
        let found = self.cx.key(key);
        Place {
            group: GROUP.into(),
            topic: found.topic,
            partition: found.partition.0,
        }
    }

    async fn ask(&mut self, key: Key, request: Request) -> Result<Reply, Told> {
        let of = self.place(key).coordinator_key();
        let asked = Asked::Share(request);
        let told = self
            .cx
            .coordinate(Kind::ShareState, &of, asked, &mut self.random);
        match told.await? {
            Answer::Share(reply) => Ok(reply),
            _ => unreachable!("a coordinator of share groups answers about them"),
        }
    }

    /// As the door looks for records that somebody may have.
    async fn look(&mut self, key: Key) -> Look {
        match self.try_look(key).await {
            Ok(look) => look,
            Err(error) => {
                assert!(is_passing(error), "no records are shared: {error}");
                Look::Later
            }
        }
    }

    async fn try_look(&mut self, key: Key) -> Result<Look, Told> {
        let place = self.place(key);
        let mut log_start = Offset(0);
        loop {
            let next = Request::Next(Next {
                key: place.clone(),
                log_start,
            });
            let offset = match self.ask(key, next).await? {
                Reply::Next(Some(offset)) => offset,
                Reply::Next(None) => return Ok(Look::Later),
                _ => {
                    let begin = Request::Begin {
                        key: place.clone(),
                        start: Offset(0),
                    };
                    self.ask(key, begin).await?;
                    continue;
                }
            };
            let fetched = match self.fetch(key, offset).await {
                Some(Ok(fetched)) => fetched,
                Some(Err(Error::OffsetOutOfRange { start, .. })) if offset < start => {
                    log_start = start;
                    continue;
                }
                _ => return Ok(Look::Later),
            };
            if fetched.batches.is_empty() {
                let is_end = offset >= fetched.high_watermark;
                return self.is_free(key, is_end).await;
            }
            let acquire = Request::Acquire(Acquire {
                key: place.clone(),
                member: self.member.clone(),
                connection: self.connection,
                from: offset,
                batches: spans(&fetched),
                records_max: 1 + self.random.below(50) as u32,
                mode: match self.random.chance(500) {
                    true => Mode::Batches,
                    false => Mode::Records,
                },
            });
            return match self.ask(key, acquire).await? {
                Reply::Acquired(acquired) if !acquired.is_empty() => {
                    self.take(key, &acquired).await;
                    Ok(Look::Found)
                }
                _ => Ok(Look::Later),
            };
        }
    }

    /// Nothing new is there. The group is through once nobody holds anything of what was.
    async fn is_free(&mut self, key: Key, is_end: bool) -> Result<Look, Told> {
        let read = Request::Read(self.place(key));
        let Reply::Position(position) = self.ask(key, read).await? else {
            return Ok(Look::Later);
        };
        let place = self.cx.end(key, &mut self.random).await;
        match is_end && place == Some(position.start) {
            true => Ok(Look::AtEnd),
            false => Ok(Look::Later),
        }
    }

    async fn fetch(&mut self, key: Key, offset: Offset) -> Option<Result<Fetched, Error>> {
        let bytes_max = 1 + self.random.below(20_000);
        let part = FetchPart {
            key: self.cx.key(key),
            offset,
            leader_epoch: None,
            bytes_max,
        };
        let request = FetchRequest {
            source: corelog_broker::Source::Leader,
            isolation: Isolation::Uncommitted,
            wait_max: Duration::ZERO,
            bytes_min: 0,
            bytes_max,
            parts: vec![part],
        };
        let node = self.cx.pick(key, &mut self.random);
        let ask = |broker: Handle| async move { broker.fetch(request).await };
        let answers = node.call(&self.cx.rt, PATIENCE, ask).await?;
        answers.into_iter().next()
    }

    /// Accepts what came, gives it back, or is never heard of again.
    async fn take(&mut self, key: Key, acquired: &[Acquired]) {
        let offsets = acquired.iter().flat_map(|a| a.first.0..=a.last.0);
        self.deliveries.with(|deliveries| {
            let accepted = deliveries.accepted.entry(key).or_default();
            let twice: Vec<i64> = offsets.clone().filter(|o| accepted.contains(o)).collect();
            assert!(
                twice.is_empty(),
                "{key:?}: {twice:?} are done with, and come again"
            );
            deliveries.delivered.entry(key).or_default().extend(offsets);
        });
        let is_ending = self.cx.is_written();
        if !is_ending && self.random.chance(50) {
            return;
        }
        let verdict = match is_ending || self.random.chance(800) {
            true => ACCEPT,
            false => RELEASE,
        };
        for acquired in acquired {
            let verdicts = Verdicts {
                first: acquired.first,
                last: acquired.last,
                types: vec![verdict],
            };
            let acknowledge = Request::Acknowledge(Acknowledge {
                key: self.place(key),
                member: self.member.clone(),
                batches: vec![verdicts],
            });
            let answer = self.ask(key, acknowledge).await;
            if verdict == ACCEPT && matches!(answer, Ok(Reply::Done)) {
                let offsets = acquired.first.0..=acquired.last.0;
                self.deliveries.with(|deliveries| {
                    deliveries.accepted.entry(key).or_default().extend(offsets);
                });
            }
        }
    }
}

/// Where the batches are that were read.
fn spans(fetched: &Fetched) -> Vec<Batch> {
    let bytes = fetched.batches.concat();
    let spans = batches(&bytes).map(|batch| {
        let (header, _) = batch.expect("whole batches");
        Batch {
            first: header.base_offset,
            last: header.last_offset(),
            control: header.attributes.is_control(),
        }
    });
    spans.collect()
}
