//! Runs groups through random histories, and replays their records, both complete and compacted.
//! The restored coordinator must equal the live one.
//!
//! Members join, leave, restart cleanly or crash, and change their protocol. Responses are lost,
//! and requests retried. Offsets are committed with and without transactions, are deleted, and
//! expire. Topics grow, are deleted, and are recreated. The members of rebalancing classic groups
//! are not stored by design, and are left out of the comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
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
/// The number of transactional producers, whose ids start at 0.
pub(super) const PRODUCERS/*>PRODUCER_COUNT*/: i64 = 3;
const STEPS: u32 = 500;

/// The client-side state of one group member.
struct Member/*>ReplayTestMember*/ {
    group: &'static str,
    instance: Option<&'static str>,
    is_classic: bool,
    id: String,
    epoch: i32,
    owned: Vec<(TopicId, Vec<i32>)>,
    /// The tasks of a Streams member, which exists only in the group `s`.
    tasks: Tasks,
    /// The last JoinGroup response of a classic member, or None if it must join.
    joined: Option<Joined>,
    synced: bool,
    /// The request that awaits its response.
    waits/*>in_flight*/: Option<(Token, Request)>,
}

impl Member {
    fn streams/*>streams_heartbeat*/(&self) -> StreamsHeartbeat {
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

/// Drives a coordinator with random requests and events.
struct Life/*>RandomHistory*/ {
    bench/*>harness*/: Bench,
    random: Random,
    members: Vec<Member>,
    /// The counter from which member ids and topic ids are derived.
    made/*>last_id*/: u8,
}

impl Life {
    fn new(seed: u64) -> Self {
        let mut harness = Bench::new();
        harness.settings.groups.offsets_retention = Duration::from_secs(60 * 60);
        let mut history = Self {
            bench: harness,
            random: Random::new(seed),
            members: Vec::new(),
            made: 0,
        };
        for name in TOPICS {
            history.make_topic(name);
        }
        for index in 0..9 {
            let member = history.born(GROUPS[index % 3], [None, Some("i"), Some("j")][index / 3]);
            history.members.push(member);
        }
        history
    }

    /// Returns a random element.
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    /// Creates a member that has not joined yet, with a random protocol.
    fn born/*>new_member*/(&mut self, group: &'static str, instance: Option<&'static str>) -> Member {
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

    /// Creates a topic with a new id, and one to four partitions.
    fn make_topic/*>create_topic*/(&mut self, name: &str) {
        self.made += 1;
        let topic = (TopicId([self.made; 16]), 1 + self.random.below(4) as u32);
        self.bench.topics.0.insert(name.to_owned(), topic);
    }

    /// Sends a request, and asserts that nothing is stored if it is refused.
    fn ask/*>send*/(&mut self, request: Request) -> Token {
        let before = self.bench.log.len();
        let token = self.bench.ask(request.clone());
        if self.bench.was_refused(token) {
            assert_eq!(self.bench.log.len(), before, "{request:?}");
        }
        token
    }

    /// Performs one random action.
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

    /// Lets one member receive its response, keep waiting, or send a request.
    fn turn/*>step_member*/(&mut self, index: usize) {
        let request = match self.members[index].waits.take() {
            None => self.next_request(index),
            Some((token, request)) => match self.bench.answer(token) {
                Some(reply) if !self.random.chance(100) => return self.take(index, reply),
                None if !self.random.chance(200) => {
                    self.members[index].waits = Some((token, request));
                    return;
                }
                // The response is lost or late, so the member retries.
                _ => request,
            },
        };
        let token = self.ask(request.clone());
        self.members[index].waits = Some((token, request));
    }

    /// Builds the request that a member sends next, with a random subscription.
    fn next_request(&mut self, index: usize) -> Request {
        let host = self.pick(&["/10.0.0.1", "/10.0.0.2"]);
        let topics: Vec<&str> = TOPICS
            .into_iter()
            .filter(|_| self.random.chance(600))
            .collect();
        let takes_id = self.random.chance(500);
        let is_full = self.random.chance(300);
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
            let is_full = is_full || member.epoch == 0;
            return Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
                viewer: None,
                hold_max: Duration::from_secs(index as u64 % 4 * 3),
                group: member.group.to_owned(),
                client,
                member: member.id.clone(),
                epoch: member.epoch,
                instance: member.instance.map(str::to_owned),
                rack: None,
                rebalance_ms: is_full.then_some(60_000),
                topics: is_full.then(|| topics.iter().map(|t| (*t).to_owned()).collect()),
                pattern: pattern.filter(|_| is_full).map(str::to_owned),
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
        Request::Sync(Sync {
            group,
            membership,
            protocol_type: None,
            protocol: None,
            assignments: one_partition_each(joined),
        })
    }

    fn take/*>apply_reply*/(&mut self, index: usize, reply: Result<Reply>) {
        let member = &mut self.members[index];
        match reply {
            Ok(Reply::JoinAs(id)) => member.id = id,
            Ok(Reply::Joined(joined)) => {
                member.id.clone_from(&joined.member);
                member.joined = Some(joined);
                member.synced = false;
            }
            Ok(Reply::Synced(_)) => member.synced = true,
            Ok(Reply::Beat(response)) => {
                member.epoch = response.epoch;
                member.owned = response.assignment.unwrap_or(std::mem::take(&mut member.owned));
            }
            Ok(Reply::StreamsBeat(response)) => {
                member.epoch = response.epoch;
                member.tasks = response.tasks.unwrap_or(std::mem::take(&mut member.tasks));
                self.bench.make(&response.missing);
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

    /// Replaces a member with a new one, which may use another protocol. The old one leaves or
    /// crashes.
    fn restart(&mut self, index: usize) {
        let group = self.members[index].group;
        let instance = self.members[index].instance;
        let successor = self.born(group, instance);
        let previous = std::mem::replace(&mut self.members[index], successor);
        let epoch = match instance {
            Some(_) => self.pick(&[-1, -2, -2]),
            None => -1,
        };
        if self.random.chance(300) {
            return;
        }
        let instance = instance.map(str::to_owned);
        let leave = if previous.is_classic {
            Request::Leave(Leave {
                group: group.to_owned(),
                members: vec![Leaver {
                    member: previous.id,
                    instance,
                }],
            })
        } else if group == "s" {
            Request::StreamsHeartbeat(Box::new(StreamsHeartbeat {
                epoch,
                topology: None,
                ..previous.streams()
            }))
        } else {
            Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
                epoch,
                instance,
                member: previous.id,
                group: group.to_owned(),
                ..Client848::new("").request()
            }))
        };
        self.ask(leave);
    }

    /// Builds a commit of a random offset, from the member or from outside its group.
    fn some_commit/*>random_commit*/(&mut self, index: usize) -> Commit {
        let name = self.pick(&TOPICS);
        let offset = self.random.below(1_000) as i64;
        let member = &self.members[index];
        let generation = match &member.joined {
            Some(joined) => joined.generation,
            None => member.epoch,
        };
        let sender = if self.random.chance(500) {
            outside()
        } else {
            membership(generation, &member.id)
        };
        let mut commit = commit(member.group, sender, name, offset);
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

    fn stage/*>commit_in_transaction*/(&mut self, index: usize) {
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

    /// Grows, deletes or recreates a random topic.
    fn change_topics(&mut self) {
        let name = self.pick(&TOPICS);
        let existing = self.bench.topics.0.remove(name);
        match existing {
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

    /// Deletes a random group, or its offsets of one topic.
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

    /// Returns the records that the live coordinator would write after corruption. The records of
    /// empty groups keep their original times.
    fn retold/*>snapshot_log*/(&mut self) -> Vec<Logged> {
        let mut records = self.bench.retold();
        for logged in &mut records {
            if let Logged::Record(stored, _, time) = logged
                && let Ok(key) = OffsetsKey::decode(&stored.key)
            {
                let members_of = |id: &str| &self.bench.groups.groups[id].members;
                let since = match key {
                    OffsetsKey::ConsumerGroupMetadata(key) => match members_of(key.group_id) {
                        Members::Consumer(consumer) => consumer.empty_since(),
                        _ => None,
                    },
                    OffsetsKey::StreamsGroupMetadata(key) => match members_of(key.group_id) {
                        Members::Streams(streams) => streams.empty_since(),
                        _ => None,
                    },
                    _ => None,
                };
                *time = since.unwrap_or(*time);
            }
        }
        records
    }

    /// Asserts that the complete log, two compactions of it, and a snapshot all restore the live
    /// state.
    fn check(&mut self) {
        let groups = self.bench.groups.groups.iter();
        let unstored = groups.filter(|(_, group)| is_restless(group));
        let unstored: BTreeSet<String> = unstored.map(|(id, _)| id.clone()).collect();
        let live = portrait(&mut self.bench, &unstored);
        let log = self.bench.log.clone();
        let until = self.random.below(stable_until(&log) as u64 + 1) as usize;
        let logs = [
            compacted(&log, until, true),
            compacted(&log, until, false),
            log,
            self.retold(),
        ];
        for log in logs {
            let mut restored = self.bench.twin(log);
            compare(&live, &portrait(&mut restored, &unstored));
            if self.random.chance(50) {
                // Fail over to the restored coordinator, which loses the pending responses.
                self.bench = restored;
                self.members.iter_mut().for_each(|m| m.waits = None);
                return;
            }
        }
    }
}

/// Returns a classic leader's assignments, in which each member has one partition of `t`.
fn one_partition_each(joined: &Joined) -> Vec<(String, Bytes)> {
    let members = joined.members.iter().zip(0..);
    members
        .map(|(member, partition)| (member.id.clone(), all_of_t(&[partition])))
        .collect()
}

/// Returns the number of entries before the first record of an open transaction.
fn stable_until/*>stable_len*/(log: &[Logged]) -> usize {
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
    let mut history = Life::new(seed);
    for step in 0..STEPS {
        history.step();
        if step % 20 == 0 {
            history.check();
        }
    }
    history.check();
}

#[test]
fn records_say_what_the_living_coordinator_knows/*>replaying_the_records_restores_the_live_state*/() {
    // `check(SEED)` repeats a failed run.
    let failed = (0..40).filter(|seed| std::panic::catch_unwind(|| check(*seed)).is_err());
    let failed: Vec<u64> = failed.collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}
