//! Transactional ids with a random life: rivals, answers that are lost and asked for again, markers
//! that come late, twice or never, time-outs, epochs that are used up, expiry, and crashes.
//!
//! What must hold: a client that was told of a commit finds all its records committed, and of an abort
//! none; no transaction is torn, and none stays open; no two incarnations have the same producer id
//! and epoch; and the records make the same state again, as they are and as compaction leaves them.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Random;

use super::testing::{Bench, add, end, producer};
use super::transaction::{EPOCH_MAX, Transaction};
use super::*;
use crate::{Error, Producer, Token};

const HOUR: Duration = Duration::from_secs(3600);
/// Steps of one life.
const STEPS: u64 = 400;

/// What a client has asked and not heard of yet.
struct Asked {
    token: Token,
    request: Request,
}

/// One client with a transactional id; others with the same id are its rivals.
struct Client {
    id: String,
    /// Who speaks: each incarnation is another one.
    incarnation: u64,
    producer: Option<Producer>,
    asked: Option<Asked>,
    /// The open transaction, by its number.
    open: Option<u64>,
}

/// What the partitions know of a producer.
#[derive(Default)]
struct Written {
    epoch: i16,
    /// Transactions with records that no marker has ended.
    open: Vec<u64>,
}

/// The partitions that transactions write to, as far as they matter here.
#[derive(Default)]
struct Partitioned {
    producers: BTreeMap<(i64, i32), Written>,
    /// How transactions ended, once for each of their partitions.
    ends: BTreeMap<u64, Vec<bool>>,
}

impl Partitioned {
    /// False if a marker has fenced the producer.
    fn write(&mut self, producer: Producer, index: i32, transaction: u64) -> bool {
        let known = self.producers.entry((producer.id.0, index)).or_default();
        if producer.epoch.0 < known.epoch {
            return false;
        }
        known.epoch = producer.epoch.0;
        if !known.open.contains(&transaction) {
            known.open.push(transaction);
        }
        true
    }

    fn end(&mut self, mark: &Mark) {
        for index in mark.partitions.values().flatten() {
            let key = (mark.producer.id.0, *index);
            let known = self.producers.entry(key).or_default();
            let epoch = mark.producer.epoch.0;
            if epoch < known.epoch {
                continue;
            }
            let same = mark.protocol == Protocol::Epochs && epoch == known.epoch;
            assert!(!same || known.open.is_empty(), "a marker that is refused");
            known.epoch = epoch;
            for transaction in std::mem::take(&mut known.open) {
                let ends = self.ends.entry(transaction).or_default();
                ends.push(mark.committed);
            }
        }
    }
}

struct Life {
    protocol: Protocol,
    random: Random,
    bench: Bench,
    clients: Vec<Client>,
    partitioned: Partitioned,
    /// What clients were told of their transactions.
    told: Vec<(u64, bool)>,
    /// Whom each producer id and epoch was given to.
    given: BTreeMap<Producer, u64>,
    /// Incarnations and transactions so far.
    count: u64,
}

impl Life {
    fn new(seed: u64, protocol: Protocol) -> Self {
        let mut random = Random::new(seed);
        let mut bench = Bench::new();
        for (id, owner) in [("id0", 1), ("id1", 2)] {
            if random.chance(500) {
                let epochs = i16::try_from(random.below(12)).unwrap();
                let used = Transaction::new(producer(owner, EPOCH_MAX - epochs));
                bench.log.push(super::records::stored(id, &used));
            }
        }
        bench.reload();
        let client = |at: u64| Client {
            id: format!("id{}", at % 2),
            incarnation: at,
            producer: None,
            asked: None,
            open: None,
        };
        Self {
            protocol,
            random,
            bench,
            clients: (0..4).map(client).collect(),
            partitioned: Partitioned::default(),
            told: Vec::new(),
            given: BTreeMap::new(),
            count: 4,
        }
    }

    fn step(&mut self) {
        let at = usize::try_from(self.random.below(4)).unwrap();
        match self.random.below(1000) {
            0..600 => self.act(at),
            600..850 => self.deliver(),
            850..960 => {
                let wait = self.random.below(40_000);
                self.bench.pass(Duration::from_millis(wait));
            }
            960..965 => self.bench.pass(HOUR * 24 * 8),
            _ => {
                self.bench.reload();
                // Whoever waits hears nothing, and asks again or gives up.
                for client in &mut self.clients {
                    if client.asked.is_some() && self.random.chance(500) {
                        client.forget();
                    }
                }
            }
        }
        for at in 0..self.clients.len() {
            self.hear(at);
        }
    }

    fn act(&mut self, at: usize) {
        let client = &self.clients[at];
        let request = match &client.asked {
            // The answer was lost, or takes too long.
            Some(asked) if self.random.chance(200) => asked.request.clone(),
            Some(_) => return,
            None => self.wish(at),
        };
        let token = self.bench.send(request.clone());
        self.clients[at].asked = Some(Asked { token, request });
    }

    /// What a client does next.
    fn wish(&mut self, at: usize) -> Request {
        let client = &mut self.clients[at];
        let protocol = self.protocol;
        let lot = self.random.below(20);
        let Some(producer) = client.producer.filter(|_| lot > 0) else {
            // A new incarnation, or one that goes on.
            self.count += 1;
            client.incarnation = self.count;
            client.forget();
            return self.bench.init_request(&client.id, None);
        };
        match lot {
            1 => self.bench.init_request(&client.id, Some(producer)),
            2..8 if client.open.is_some() => {
                let fresh = Some(self.bench.fresh());
                end(&client.id, producer, protocol, lot < 7, fresh)
            }
            _ => {
                let index = i32::try_from(self.random.below(5)).unwrap();
                add(&client.id, producer, protocol, &[index])
            }
        }
    }

    /// A mark reaches its partitions; the word of it sometimes comes twice, or later.
    fn deliver(&mut self) {
        if self.bench.marks.is_empty() {
            return;
        }
        let place = self.random.below(self.bench.marks.len() as u64);
        let place = usize::try_from(place).unwrap();
        let mark = self.bench.marks[place].clone();
        self.partitioned.end(&mark);
        if self.random.chance(200) {
            return;
        }
        self.bench.marks.remove(place);
        self.bench.delivered(&mark);
        if self.random.chance(200) {
            self.bench.delivered(&mark);
        }
    }

    fn hear(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let Some(answer) = client.asked.as_ref().map(|asked| asked.token) else {
            return;
        };
        let Some(answer) = self.bench.answers.remove(&answer) else {
            return;
        };
        let asked = client.asked.take().expect("it was just there");
        match (asked.request, answer) {
            (Request::Init(_), Ok(Reply::Producer(producer))) => {
                client.open = None;
                self.give(at, producer);
            }
            (Request::Add(add), Ok(_)) => self.write(at, &add),
            (Request::End(end), Ok(Reply::Producer(next))) => {
                let ended = client.open.take().expect("only what is open is ended");
                self.told.push((ended, end.committed));
                self.give(at, next);
            }
            (_, Err(Error::ConcurrentTransactions)) => {}
            // Some go on with what they have, most are begun anew.
            (_, Err(_)) if self.random.chance(300) => client.open = None,
            (_, Err(_)) => client.forget(),
            (_, Ok(other)) => panic!("an answer to something else: {other:?}"),
        }
    }

    fn give(&mut self, at: usize, producer: Producer) {
        let client = &mut self.clients[at];
        client.producer = Some(producer);
        assert!((0..=EPOCH_MAX).contains(&producer.epoch.0), "{producer:?}");
        let owner = *self.given.entry(producer).or_insert(client.incarnation);
        assert_eq!(owner, client.incarnation, "{producer:?} has two owners");
    }

    /// A first batch in a partition, which the broker verifies before it is appended.
    fn write(&mut self, at: usize, add: &Add) {
        let client = &mut self.clients[at];
        let id = add.id.clone();
        let producer = add.producer;
        for index in add.partitions.values().flatten() {
            let partitions = vec![("t".to_owned(), *index)];
            let id = id.clone();
            let verify = Request::Verify(Verify {
                id,
                producer,
                partitions,
            });
            let token = self.bench.send(verify);
            let verified = self.bench.answers.remove(&token);
            if verified != Some(Ok(Reply::Partitions(vec![Ok(())]))) {
                continue;
            }
            self.count += 1;
            let transaction = *client.open.get_or_insert(self.count);
            if !self.partitioned.write(producer, *index, transaction) {
                client.forget();
                return;
            }
        }
    }

    /// After all of it, every transaction has ended, and a new producer gets its way.
    fn heal(&mut self) {
        for id in ["id0", "id1"] {
            let mut producer = Err(Error::ConcurrentTransactions);
            while producer == Err(Error::ConcurrentTransactions) {
                while !self.bench.marks.is_empty() {
                    self.deliver();
                }
                self.bench.pass(Duration::from_secs(61));
                let request = self.bench.init_request(id, None);
                let token = self.bench.send(request);
                while !self.bench.marks.is_empty() {
                    self.deliver();
                }
                let answer = self.bench.answers.remove(&token).expect("it is answered");
                producer = answer.map(super::testing::producer_of);
            }
            let producer = producer.expect("alive");
            self.bench.add(id, producer, self.protocol).expect("alive");
            let ended = self.bench.end(id, producer, self.protocol, true);
            ended.expect("alive");
            assert_eq!(self.bench.state(id), "CompleteCommit");
        }
    }

    fn check(&self) {
        for ((producer, index), known) in &self.partitioned.producers {
            let open = &known.open;
            assert!(open.is_empty(), "{open:?} of {producer} hangs in {index}");
        }
        for (transaction, ends) in &self.partitioned.ends {
            let same = ends.iter().all(|end| *end == ends[0]);
            assert!(same, "{transaction} is torn: {ends:?}");
        }
        for (transaction, committed) in &self.told {
            let ends = &self.partitioned.ends[transaction];
            assert_eq!(ends[0], *committed, "{transaction} was told otherwise");
        }
    }
}

impl Client {
    fn forget(&mut self) {
        self.producer = None;
        self.asked = None;
        self.open = None;
    }
}

/// Names the seed if something does not hold.
struct Seed(u64, Protocol);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}, {:?}", self.0, self.1);
        }
    }
}

#[test]
fn a_random_life_keeps_what_was_told() {
    for seed in 0..120 {
        for protocol in [Protocol::Epochs, Protocol::Classic] {
            let _seed = Seed(seed, protocol);
            let mut life = Life::new(seed, protocol);
            for step in 0..STEPS {
                life.step();
                if step % 40 == 0 {
                    life.bench.check_replay();
                }
            }
            life.heal();
            life.check();
            life.bench.check_replay();
        }
    }
}
