//! Groups live at random, and what they stored is read again: as it is, and as compaction leaves it.
//! The coordinator that reads it must stand where the living one stands.
//!
//! Members join, leave, restart with and without a word, and change their protocol; answers are lost
//! and asked for again; offsets are committed, staged, deleted and expire; topics grow, are deleted
//! and made again. What is not stored by design is left out of the comparison: classic groups between
//! two generations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Random, TopicId};
use corelog_wire::kafka::internal::OffsetsKey;

use super::clients::*;
use super::group::Members;
use super::portrait::{compare, is_restless, portrait};
use super::testing::*;
use super::*;
use crate::{Error, Event, Marker, Result, Token};

const GROUPS: [&str; 3] = ["g", "h", "s"];
const TOPICS: [&str; 3] = ["t", "tt", "u"];
pub(super) const PRODUCERS: i64 = 3;
const STEPS: u32 = 500;

struct Member {
    group: &'static str,
    instance: Option<&'static str>,
    is_classic: bool,
    id: String,
    epoch: i32,
    owned: Vec<(TopicId, Vec<i32>)>,
    /// In group `s`.
    tasks: Tasks,
    joined: Option<Joined>,
    synced: bool,
    waits: Option<(Token, Request)>,
}

impl Member {
    fn streams(&self) -> StreamsHeartbeat {
        let client = StreamsClient {
            epoch: self.epoch,
            instance: self.instance.map(str::to_owned),
            tasks: self.tasks.clone(),
            ..StreamsClient::new(&self.id, "p")
        };
        StreamsHeartbeat {
            group: self.group.to_owned(),
            ..client.request()
        }
    }
}

struct Life {
    bench: Bench,
    random: Random,
    members: Vec<Member>,
    made: u8,
}

impl Life {
    fn new(seed: u64) -> Self {
        let mut bench = Bench::new();
        bench.settings.groups.offsets_retention = Duration::from_secs(60 * 60);
        let mut life = Self {
            bench,
            random: Random::new(seed),
            members: Vec::new(),
            made: 0,
        };
        for name in TOPICS {
            life.make_topic(name);
        }
        for index in 0..9 {
            let member = life.born(GROUPS[index % 3], [None, Some("i"), Some("j")][index / 3]);
            life.members.push(member);
        }
        life
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize]
    }

    fn born(&mut self, group: &'static str, instance: Option<&'static str>) -> Member {
        self.made += 1;
        let is_classic = self.random.chance(400);
        Member {
            group,
            instance,
            is_classic,
            id: if is_classic {
                String::new()
            } else {
                format!("m{}", self.made)
            },
            epoch: 0,
            owned: Vec::new(),
            tasks: Tasks::default(),
            joined: None,
            synced: false,
            waits: None,
        }
    }

    fn make_topic(&mut self, name: &str) {
        self.made += 1;
        let topic = (TopicId([self.made; 16]), 1 + self.random.below(4) as u32);
        self.bench.topics.0.insert(name.to_owned(), topic);
    }

    /// Whoever is refused has changed nothing.
    fn ask(&mut self, request: Request) -> Token {
        let before = self.bench.log.len();
        let token = self.bench.ask(request.clone());
        if self.bench.was_refused(token) {
            assert_eq!(self.bench.log.len(), before, "{request:?}");
        }
        token
    }

    fn step(&mut self) {
        let index = self.random.below(self.members.len() as u64) as usize;
        match self.random.below(100) {
            0..55 => self.turn(index),
            55..62 => self.restart(index),
            62..70 => self.commit(index),
            70..76 => self.stage(index),
            76..82 => self.end_transaction(),
            82..86 => self.change_topics(),
            86..90 => self.delete(),
            90..98 => {
                let seconds = self.random.below(8);
                self.bench.pass(Duration::from_secs(seconds));
            }
            _ => {
                let minutes = self.random.below(20);
                self.bench.pass(Duration::from_secs(60 * minutes));
            }
        }
    }

    fn turn(&mut self, index: usize) {
        let request = match self.members[index].waits.take() {
            None => self.next_request(index),
            Some((token, request)) => match self.bench.answer(token) {
                Some(answer) if !self.random.chance(100) => return self.take(index, answer),
                None if !self.random.chance(200) => {
                    self.members[index].waits = Some((token, request));
                    return;
                }
                // The answer is lost, or late: it asks again.
                _ => request,
            },
        };
        let token = self.ask(request.clone());
        self.members[index].waits = Some((token, request));
    }

    fn next_request(&mut self, index: usize) -> Request {
        let host = self.pick(&["/10.0.0.1", "/10.0.0.2"]);
        let topics: Vec<&str> = TOPICS
            .into_iter()
            .filter(|_| self.random.chance(600))
            .collect();
        let takes_id = self.random.chance(500);
        let whole = self.random.chance(300);
        let pattern = self.pick(&[None, None, None, Some(""), Some("t.*"), Some("a(")]);
        let member = &self.members[index];
        let client = Client {
            id: "c".to_owned(),
            host: host.to_owned(),
        };
        if !member.is_classic && member.group == "s" {
            return Request::StreamsHeartbeat(Box::new(StreamsHeartbeat {
                client,
                ..member.streams()
            }));
        }
        if !member.is_classic {
            let whole = whole || member.epoch == 0;
            return Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
                viewer: None,
                hold_max: Duration::from_secs(index as u64 % 4 * 3),
                group: member.group.to_owned(),
                client,
                member: member.id.clone(),
                epoch: member.epoch,
                instance: member.instance.map(str::to_owned),
                rack: None,
                rebalance_ms: whole.then_some(60_000),
                topics: whole.then(|| topics.iter().map(|t| (*t).to_owned()).collect()),
                pattern: pattern.filter(|_| whole).map(str::to_owned),
                assignor: None,
                owned: Some(member.owned.clone()),
            }));
        }
        let group = member.group.to_owned();
        let instance = member.instance.map(str::to_owned);
        let Some(joined) = &member.joined else {
            return Request::Join(Join {
                client,
                instance,
                protocols: vec![("range".to_owned(), words(&topics, None))],
                abilities: Abilities {
                    takes_id,
                    skips_assignment: takes_id,
                },
                ..join(&group, &member.id, &[])
            });
        };
        let membership = Membership {
            generation: joined.generation,
            member: joined.member.clone(),
            instance,
        };
        if member.synced {
            return Request::Heartbeat(Heartbeat { group, membership });
        }
        let each = joined.members.iter().zip(0..);
        Request::Sync(Sync {
            group,
            membership,
            protocol_type: None,
            protocol: None,
            assignments: each
                .map(|(member, partition)| (member.id.clone(), all_of_t(&[partition])))
                .collect(),
        })
    }

    fn take(&mut self, index: usize, answer: Result<Reply>) {
        let member = &mut self.members[index];
        match answer {
            Ok(Reply::JoinAs(id)) => member.id = id,
            Ok(Reply::Joined(joined)) => {
                member.id.clone_from(&joined.member);
                member.joined = Some(joined);
                member.synced = false;
            }
            Ok(Reply::Synced(_)) => member.synced = true,
            Ok(Reply::Beat(told)) => {
                member.epoch = told.epoch;
                member.owned = told.assignment.unwrap_or(std::mem::take(&mut member.owned));
            }
            Ok(Reply::StreamsBeat(told)) => {
                member.epoch = told.epoch;
                member.tasks = told.tasks.unwrap_or(std::mem::take(&mut member.tasks));
                self.bench.make(&told.missing);
            }
            Ok(_) => {}
            Err(Error::RebalanceInProgress) => member.joined = None,
            Err(_) => {
                member.joined = None;
                member.epoch = 0;
                member.owned.clear();
                member.tasks = Tasks::default();
                if member.is_classic {
                    member.id.clear();
                }
            }
        }
    }

    /// With or without a word; the next one may speak the other protocol.
    fn restart(&mut self, index: usize) {
        let group = self.members[index].group;
        let instance = self.members[index].instance;
        let next = self.born(group, instance);
        let before = std::mem::replace(&mut self.members[index], next);
        let epoch = match instance {
            Some(_) => self.pick(&[-1, -2, -2]),
            None => -1,
        };
        if self.random.chance(300) {
            return;
        }
        let instance = instance.map(str::to_owned);
        self.ask(match before.is_classic {
            true => Request::Leave(Leave {
                group: group.to_owned(),
                members: vec![Leaver {
                    member: before.id,
                    instance,
                }],
            }),
            false if group == "s" => Request::StreamsHeartbeat(Box::new(StreamsHeartbeat {
                epoch,
                topology: None,
                ..before.streams()
            })),
            false => Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
                epoch,
                instance,
                member: before.id,
                group: group.to_owned(),
                ..Client848::new("").request()
            })),
        });
    }

    fn some_commit(&mut self, index: usize) -> Commit {
        let name = self.pick(&TOPICS);
        let offset = self.random.below(1_000) as i64;
        let member = &self.members[index];
        let generation = match &member.joined {
            Some(joined) => joined.generation,
            None => member.epoch,
        };
        let own = if self.random.chance(500) {
            outside()
        } else {
            membership(generation, &member.id)
        };
        let mut commit = commit(member.group, own, name, offset);
        if let Some((id, _)) = self.bench.topics.0.get(name) {
            commit.topics[0].id = *id;
        }
        commit.topics[0].partitions[0].partition = self.random.below(2) as i32;
        commit
    }

    fn commit(&mut self, index: usize) {
        let mut commit = self.some_commit(index);
        commit.retention_ms = self.pick(&[None, None, Some(1_000_000)]);
        self.ask(Request::Commit(commit));
    }

    fn stage(&mut self, index: usize) {
        let commit = self.some_commit(index);
        let producer = producer(self.random.below(PRODUCERS as u64) as i64);
        self.ask(Request::TransactionalCommit(TransactionalCommit {
            producer,
            commit,
        }));
    }

    fn end_transaction(&mut self) {
        let marker = Marker {
            producer: producer(self.random.below(PRODUCERS as u64) as i64),
            committed: self.random.chance(700),
        };
        self.bench.event(Event::Marker(marker));
    }

    fn change_topics(&mut self) {
        let name = self.pick(&TOPICS);
        let gone = self.bench.topics.0.remove(name);
        match gone {
            Some((id, count)) if self.random.chance(500) => {
                let grown = (id, count + 1);
                self.bench.topics.0.insert(name.to_owned(), grown);
            }
            Some((id, _)) => {
                if self.random.chance(500) {
                    self.make_topic(name);
                }
                self.bench.event(Event::TopicsDeleted(vec![id]));
            }
            None => self.make_topic(name),
        }
        self.bench.event(Event::TopicsChanged);
    }

    fn delete(&mut self) {
        let group = self.pick(&GROUPS).to_owned();
        let topics = vec![(self.pick(&TOPICS).to_owned(), vec![0, 1])];
        let request = if self.random.chance(500) {
            Request::Delete(group)
        } else {
            Request::DeleteOffsets(DeleteOffsets { group, topics })
        };
        self.ask(request);
    }

    /// What the living one would say after damage, in records that are as old as those before.
    fn retold(&mut self) -> Vec<Logged> {
        let mut retold = self.bench.retold();
        for logged in &mut retold {
            if let Logged::Record(stored, _, time) = logged
                && let Ok(key) = OffsetsKey::decode(&stored.key)
            {
                let of = |id: &str| &self.bench.groups.groups[id].members;
                let since = match key {
                    OffsetsKey::ConsumerGroupMetadata(key) => match of(key.group_id) {
                        Members::Consumer(consumer) => consumer.empty_since(),
                        _ => None,
                    },
                    OffsetsKey::StreamsGroupMetadata(key) => match of(key.group_id) {
                        Members::Streams(streams) => streams.empty_since(),
                        _ => None,
                    },
                    _ => None,
                };
                *time = since.unwrap_or(*time);
            }
        }
        retold
    }

    /// Loads the log in every way that it may be found.
    fn check(&mut self) {
        let groups = self.bench.groups.groups.iter();
        let restless = groups.filter(|(_, group)| is_restless(group));
        let restless: BTreeSet<String> = restless.map(|(id, _)| id.clone()).collect();
        let living = portrait(&mut self.bench, &restless);
        let log = self.bench.log.clone();
        let until = self.random.below(stable_until(&log) as u64 + 1) as usize;
        let found = [
            compacted(&log, until, true),
            compacted(&log, until, false),
            log,
            self.retold(),
        ];
        for log in found {
            let mut next = self.bench.twin(log);
            compare(&living, &portrait(&mut next, &restless));
            if self.random.chance(50) {
                // The living one is lost, and with it what it had yet to answer.
                self.bench = next;
                self.members.iter_mut().for_each(|m| m.waits = None);
                return;
            }
        }
    }
}

/// How much of the log is before the first record of an open transaction.
fn stable_until(log: &[Logged]) -> usize {
    let mut open = BTreeMap::new();
    for (index, logged) in log.iter().enumerate() {
        match logged {
            Logged::Marker(marker) => drop(open.remove(&marker.producer.id)),
            Logged::Record(_, Some(producer), _) => drop(open.entry(producer.id).or_insert(index)),
            Logged::Record(..) => {}
        }
    }
    open.into_values().min().unwrap_or(log.len())
}

fn check(seed: u64) {
    let mut life = Life::new(seed);
    for step in 0..STEPS {
        life.step();
        if step % 20 == 0 {
            life.check();
        }
    }
    life.check();
}

#[test]
fn records_say_what_the_living_coordinator_knows() {
    // `check(SEED)` replays one that failed.
    let failed = (0..40).filter(|seed| std::panic::catch_unwind(|| check(*seed)).is_err());
    let failed: Vec<u64> = failed.collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}
