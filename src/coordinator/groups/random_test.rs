//! Groups of each protocol under seeds: members join, leave, stop and come back, requests and
//! answers are lost, delayed and sent twice, and the broker is killed with what it had not committed.
//!
//! What must hold: a partition has one owner in a generation, and one among the members of KIP-848
//! or of Kafka Streams that are alive; a program has a task once; an offset whose commit was answered is
//! never lost; and once faults end, every group is stable with every partition owned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, Random, TopicId};

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event, Result, Token};

const PARTITIONS: i32 = 6;
const STEP: Duration = Duration::from_millis(500);
/// A request that is not answered is sent again.
const PATIENCE: Duration = Duration::from_secs(8);
const SESSION: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Protocol {
    Classic,
    Consumer,
    Streams,
}

const PROTOCOLS: [Protocol; 3] = [Protocol::Classic, Protocol::Consumer, Protocol::Streams];

/// What a member does next, if it is of the classic protocol.
#[derive(Clone, PartialEq, Debug)]
enum Phase {
    Out,
    Join,
    Sync(Joined),
    In(Joined),
}

struct Member {
    protocol: Protocol,
    group: &'static str,
    id: String,
    phase: Phase,
    epoch: i32,
    owned: BTreeSet<i32>,
    /// Of Kafka Streams: what it works on, in which program.
    tasks: Tasks,
    process: String,
    /// A request under way, and since when.
    waits: Option<(Token, Request, Monotonic)>,
    heard: Monotonic,
    alive: bool,
}

impl Member {
    /// A heartbeat of Kafka Streams, the last one if it leaves.
    fn streams(&mut self, leaves: bool) -> Request {
        if leaves {
            self.owned.clear();
            self.tasks = Tasks::default();
        }
        let client = StreamsClient {
            epoch: self.epoch,
            tasks: self.tasks.clone(),
            ..StreamsClient::new(&self.id, &self.process)
        };
        Request::StreamsHeartbeat(Box::new(StreamsHeartbeat {
            group: "s".to_owned(),
            epoch: if leaves { -1 } else { self.epoch },
            ..client.request()
        }))
    }
}

struct World {
    bench: Bench,
    random: Random,
    topic: TopicId,
    members: Vec<Member>,
    /// How much of the log is committed.
    committed: usize,
    /// Offsets whose commit was answered, and the newest that was sent.
    acknowledged: BTreeMap<&'static str, i64>,
    sent: BTreeMap<&'static str, i64>,
    commits: Vec<(Token, &'static str, i64)>,
    /// Who had a partition in a generation.
    owners: BTreeMap<(&'static str, i32, i32), String>,
    faults: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut bench = Bench::new();
        let topic = bench.topic("t", PARTITIONS as u32);
        bench.topic("between", PARTITIONS as u32);
        bench.topic("counts", PARTITIONS as u32);
        bench.settings.streams.standbys = 1;
        Self {
            bench,
            random: Random::new(seed),
            topic,
            members: Vec::new(),
            committed: 0,
            acknowledged: BTreeMap::new(),
            sent: BTreeMap::new(),
            commits: Vec::new(),
            owners: BTreeMap::new(),
            faults: true,
        }
    }

    fn spawn(&mut self, protocol: Protocol) {
        let index = self.members.len();
        self.members.push(Member {
            protocol,
            group: match protocol {
                Protocol::Classic => "g",
                Protocol::Consumer => "c",
                Protocol::Streams => "s",
            },
            id: match protocol {
                Protocol::Classic => String::new(),
                Protocol::Consumer | Protocol::Streams => format!("m{index}"),
            },
            phase: Phase::Out,
            epoch: 0,
            owned: BTreeSet::new(),
            tasks: Tasks::default(),
            process: format!("p{}", index % 4),
            waits: None,
            heard: self.bench.now,
            alive: true,
        });
    }

    fn chance(&mut self, per_mille: u64) -> bool {
        self.faults && self.random.chance(per_mille)
    }

    fn run(&mut self, steps: u32) {
        for _ in 0..steps {
            self.disturb();
            self.commit_log();
            for index in 0..self.members.len() {
                self.turn(index);
            }
            self.check_commits();
            self.check_owners();
            let by = if self.chance(20) {
                Duration::from_secs(self.random.below(20))
            } else {
                STEP
            };
            self.bench.pass(by);
        }
    }

    fn disturb(&mut self) {
        let alive = self.members.iter().filter(|m| m.alive).count();
        if alive < 6 && self.chance(60) {
            let protocol = self.random.below(PROTOCOLS.len() as u64);
            self.spawn(PROTOCOLS[protocol as usize]);
        }
        if self.chance(15) {
            let all = self.members.len() as u64;
            if all > 0 {
                let index = self.random.below(all) as usize;
                // It stops without a word.
                self.members[index].alive = false;
                self.members[index].owned.clear();
                self.members[index].tasks = Tasks::default();
            }
        }
        if self.chance(10) {
            let all = (self.bench.log.len() - self.committed) as u64;
            let survives = self.committed + self.random.below(all + 1) as usize;
            self.bench.crash(survives);
            self.committed = survives;
            self.commits.clear();
            for group in ["g", "c", "s"] {
                self.check_offset(group);
            }
        }
        if self.chance(60) {
            let group = ["g", "c", "s"][self.random.below(3) as usize];
            let next = self.sent.get(group).copied().unwrap_or(0) + 1;
            // From outside, as tools do, or as a member.
            let member = self.members.iter().find(|m| m.alive && m.group == group);
            let own = member.map_or_else(outside, |m| {
                let generation = match &m.phase {
                    Phase::In(joined) => joined.generation,
                    _ => m.epoch,
                };
                membership(generation, &m.id)
            });
            self.sent.insert(group, next);
            let token = self
                .bench
                .ask(Request::Commit(commit(group, own, "t", next)));
            self.commits.push((token, group, next));
        }
    }

    fn commit_log(&mut self) {
        let all = self.bench.log.len();
        self.committed = if self.chance(300) {
            self.committed + self.random.below((all - self.committed) as u64 + 1) as usize
        } else {
            all
        };
    }

    fn check_commits(&mut self) {
        for (token, group, offset) in std::mem::take(&mut self.commits) {
            match self.bench.answer_within(token, self.committed) {
                None => self.commits.push((token, group, offset)),
                Some(Ok(Reply::Partitions(outcomes))) if outcomes[0].is_ok() => {
                    self.acknowledged.insert(group, offset);
                }
                Some(_) => {}
            }
        }
    }

    fn check_offset(&mut self, group: &'static str) {
        let Some(acknowledged) = self.acknowledged.get(group).copied() else {
            return;
        };
        let found = self.bench.committed(group, "t").unwrap_or(-1);
        let sent = self.sent[group];
        assert!(
            found >= acknowledged && found <= sent,
            "offset {found} of {group}: {acknowledged} was acknowledged"
        );
    }

    /// Nobody who could still believe that it owns a partition shares it with another.
    fn check_owners(&self) {
        let mut all = BTreeSet::new();
        let mut states = BTreeSet::new();
        for member in &self.members {
            let alive = member.alive && self.bench.now.since(member.heard) < SESSION;
            if !alive || member.protocol == Protocol::Classic {
                continue;
            }
            for partition in &member.owned {
                let owned = (member.group, *partition);
                assert!(all.insert(owned), "two own partition {partition}");
            }
            let tasks = &member.tasks;
            for task in tasks.active.iter().chain(&tasks.standby) {
                let held = (&member.process, task);
                assert!(states.insert(held), "a program has {task:?} twice");
            }
        }
    }

    /// A member takes an answer, or sends its next request, or loses patience.
    fn turn(&mut self, index: usize) {
        if !self.members[index].alive {
            return;
        }
        let now = self.bench.now;
        if let Some((token, request, since)) = self.members[index].waits.clone() {
            let answered = self.bench.answer_within(token, self.committed);
            // An answer may be lost, or come late.
            let lost = self.chance(50);
            if let Some(answer) = answered.filter(|_| !lost) {
                self.members[index].waits = None;
                self.take(index, answer, since);
                return;
            }
            if now.since(since) > PATIENCE {
                // Sent again: perhaps it had its effect already.
                let token = self.bench.ask(request.clone());
                self.members[index].waits = Some((token, request, now));
            }
            return;
        }
        if self.chance(300) {
            return;
        }
        let request = self.next_request(index);
        let token = self.bench.ask(request.clone());
        if self.chance(30) && !matches!(request, Request::Join(_)) {
            // Twice, with the answer to the second.
            let token = self.bench.ask(request.clone());
            self.members[index].waits = Some((token, request, now));
            return;
        }
        self.members[index].waits = Some((token, request, now));
    }

    fn next_request(&mut self, index: usize) -> Request {
        let leaves = self.chance(10);
        let topic = self.topic;
        let member = &mut self.members[index];
        if member.protocol == Protocol::Consumer {
            let leaves = leaves && member.epoch > 0;
            if leaves {
                // Who leaves has let go.
                member.owned.clear();
            }
            return Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
                viewer: None,
                // Every other member has its assignments pushed.
                hold_max: SESSION * (index % 2) as u32,
                group: "c".to_owned(),
                client: Client::default(),
                member: member.id.clone(),
                epoch: if leaves { -1 } else { member.epoch },
                instance: None,
                rack: None,
                rebalance_ms: Some(60_000),
                topics: Some(vec!["t".to_owned()]),
                pattern: None,
                assignor: None,
                owned: Some(if member.owned.is_empty() {
                    Vec::new()
                } else {
                    vec![(topic, member.owned.iter().copied().collect())]
                }),
            }));
        }
        if member.protocol == Protocol::Streams {
            return member.streams(leaves && member.epoch > 0);
        }
        match &member.phase {
            Phase::Out | Phase::Join => Request::Join(Join {
                abilities: Abilities {
                    takes_id: true,
                    skips_assignment: true,
                },
                ..join("g", &member.id, &["range"])
            }),
            Phase::Sync(joined) => Request::Sync(Sync {
                group: "g".to_owned(),
                membership: membership(joined.generation, &joined.member),
                protocol_type: None,
                protocol: None,
                assignments: assign(joined),
            }),
            Phase::In(joined) if leaves => Request::Leave(Leave {
                group: "g".to_owned(),
                members: vec![Leaver {
                    member: joined.member.clone(),
                    instance: None,
                }],
            }),
            Phase::In(joined) => Request::Heartbeat(Heartbeat {
                group: "g".to_owned(),
                membership: membership(joined.generation, &joined.member),
            }),
        }
    }

    /// `since`: when it asked, from when on it may count its session.
    fn take(&mut self, index: usize, answer: Result<Reply>, since: Monotonic) {
        let topic = self.topic;
        let member = &mut self.members[index];
        match answer {
            Ok(Reply::JoinAs(id)) => member.id = id,
            Ok(Reply::Joined(joined)) => {
                member.id.clone_from(&joined.member);
                member.phase = Phase::Sync(joined);
            }
            Ok(Reply::Synced(synced)) => {
                let Phase::Sync(joined) = member.phase.clone() else {
                    return;
                };
                member.owned = synced.assignment.iter().map(|p| i32::from(*p)).collect();
                for partition in &member.owned {
                    let key = (member.group, joined.generation, *partition);
                    let owner = self.owners.entry(key).or_insert_with(|| member.id.clone());
                    assert_eq!(*owner, member.id, "two owners in a generation");
                }
                member.phase = Phase::In(joined);
            }
            Ok(Reply::Beat(told)) => {
                member.heard = since;
                member.epoch = told.epoch.max(0);
                if told.epoch < 0 {
                    member.owned.clear();
                }
                if let Some(assigned) = told.assignment {
                    let of = assigned.into_iter().filter(|(id, _)| *id == topic);
                    member.owned = of.flat_map(|(_, partitions)| partitions).collect();
                }
            }
            Ok(Reply::StreamsBeat(told)) => {
                member.heard = since;
                member.epoch = told.epoch.max(0);
                if let Some(tasks) = told.tasks {
                    member.tasks = tasks;
                }
                // Those that count.
                let active = member.tasks.active.iter().filter(|(part, _)| part == "1");
                member.owned = active.map(|(_, partition)| *partition).collect();
            }
            Ok(Reply::Left(_)) => {
                member.phase = Phase::Out;
                member.id.clear();
            }
            Ok(_) => {}
            Err(Error::RebalanceInProgress) => member.phase = Phase::Join,
            Err(_) => {
                // Unknown, fenced, or of another generation: it starts anew.
                member.phase = Phase::Out;
                member.epoch = 0;
                member.owned.clear();
                member.tasks = Tasks::default();
                if member.protocol == Protocol::Classic {
                    member.id.clear();
                }
            }
        }
    }

    /// Without faults, everything comes to rest, and every partition is owned.
    fn heal(&mut self) {
        self.faults = false;
        for protocol in PROTOCOLS {
            self.spawn(protocol);
        }
        self.run(600);
        for (group, protocol) in ["g", "c", "s"].into_iter().zip(PROTOCOLS) {
            let alive = |m: &&Member| m.alive && m.protocol == protocol;
            let owned: Vec<i32> = self
                .members
                .iter()
                .filter(alive)
                .flat_map(|m| m.owned.iter().copied())
                .collect();
            assert_eq!(owned.len(), PARTITIONS as usize, "{group}: {owned:?}");
            let distinct: BTreeSet<i32> = owned.into_iter().collect();
            assert_eq!(distinct.len(), PARTITIONS as usize);
            self.check_offset(group);
        }
        assert_eq!(self.bench.state("g"), Ok("Stable"));
        self.bench.event(Event::Tick);
    }
}

/// What a leader says: partitions in turn, one byte each.
fn assign(joined: &Joined) -> Vec<(String, Bytes)> {
    let count = joined.members.len();
    let members = joined.members.iter().enumerate();
    members
        .map(|(index, member)| {
            let own = (0..PARTITIONS as usize).filter(|p| p % count == index);
            let bytes: Vec<u8> = own.map(|p| p as u8).collect();
            (member.id.clone(), Bytes::from(bytes))
        })
        .collect()
}

fn check(seed: u64) {
    let mut world = World::new(seed);
    world.run(1_500);
    world.heal();
}

#[test]
fn groups_keep_their_promises_under_seeds() {
    for seed in 0..40 {
        // A failure shows the seed: `check(SEED)` replays it.
        let checked = std::panic::catch_unwind(|| check(seed));
        assert!(checked.is_ok(), "seed {seed}");
    }
}
