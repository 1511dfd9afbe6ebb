//! A randomized test of the transaction coordinator. It has competing producers, lost replies and
//! retries, late, duplicate and lost markers, timeouts, exhausted epochs, expiry, and crashes.
//!
//! The properties are:
//! - A confirmed commit has all its records committed, and a confirmed abort has none.
//! - Each transaction ends, and has the same outcome in all its partitions.
//! - No two incarnations have the same producer id and epoch.
//! - The stored records restore the same state, also after compaction.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Random;

use super::testing::{Bench, add, end, producer};
use super::transaction::{EPOCH_MAX, Transaction};
use super::*;
use crate::{Error, Producer, Token};

const HOUR: Duration = Duration::from_secs(3600);
/// The number of steps per run.
const STEPS: u64 = 400;

/// A request for which a client has no reply yet.
struct Asked/*>PendingRequest*/ {
    token: Token,
    request: Request,
}

/// A client with a transactional id. It competes with the others that have the same id.
struct Client {
    id: String,
    /// A unique number, which changes with each restart of the client.
    incarnation: u64,
    producer: Option<Producer>,
    asked/*>pending*/: Option<Asked>,
    /// The number of the open transaction.
    open: Option<u64>,
}

/// The state of one producer in one partition.
#[derive(Default)]
struct Written/*>ModelProducerState*/ {
    epoch: i16,
    /// Transactions with records that no marker has ended.
    open: Vec<u64>,
}

/// A model of the partitions to which transactions write.
#[derive(Default)]
struct Partitioned/*>ModelPartitions*/ {
    producers: BTreeMap<(i64, i32), Written>,
    /// Whether each transaction has committed, once for each of its partitions.
    ends/*>outcomes*/: BTreeMap<u64, Vec<bool>>,
}

impl Partitioned {
    /// Appends a record of a transaction. Returns false if a marker has fenced the producer.
    fn write(&mut self, producer: Producer, index: i32, transaction: u64) -> bool {
        let state = self.producers.entry((producer.id.0, index)).or_default();
        if producer.epoch.0 < state.epoch {
            return false;
        }
        state.epoch = producer.epoch.0;
        if !state.open.contains(&transaction) {
            state.open.push(transaction);
        }
        true
    }

    fn end/*>apply_markers*/(&mut self, markers: &Mark) {
        for index in markers.partitions.values().flatten() {
            let key = (markers.producer.id.0, *index);
            let state = self.producers.entry(key).or_default();
            let epoch = markers.producer.epoch.0;
            if epoch < state.epoch {
                continue;
            }
            let same = markers.protocol == Protocol::Epochs && epoch == state.epoch;
            assert!(!same || state.open.is_empty(), "a marker that is refused");
            state.epoch = epoch;
            for transaction in std::mem::take(&mut state.open) {
                let ends = self.ends.entry(transaction).or_default();
                ends.push(markers.committed);
            }
        }
    }
}

/// One seeded run: a coordinator, its clients and their partitions.
struct Life/*>RandomRun*/ {
    protocol: Protocol,
    random: Random,
    bench/*>harness*/: Bench,
    clients: Vec<Client>,
    partitioned/*>partitions*/: Partitioned,
    /// The transactions whose end was confirmed to a client, and whether they committed.
    told/*>confirmed*/: Vec<(u64, bool)>,
    /// The incarnation that received each producer id and epoch.
    given/*>owners*/: BTreeMap<Producer, u64>,
    /// The last number that an incarnation or a transaction has got.
    count/*>last_number*/: u64,
}

impl Life {
    fn new(seed: u64, protocol: Protocol) -> Self {
        let mut random = Random::new(seed);
        let mut harness = Bench::new();
        for (id, owner) in [("id0", 1), ("id1", 2)] {
            if random.chance(500) {
                let epochs = i16::try_from(random.below(12)).unwrap();
                let used = Transaction::new(producer(owner, EPOCH_MAX - epochs));
                harness.log.push(super::records::stored(id, &used));
            }
        }
        harness.reload();
        let client = |client_index: u64| Client {
            id: format!("id{}", client_index % 2),
            incarnation: client_index,
            producer: None,
            asked: None,
            open: None,
        };
        Self {
            protocol,
            random,
            bench: harness,
            clients: (0..4).map(client).collect(),
            partitioned: Partitioned::default(),
            told: Vec::new(),
            given: BTreeMap::new(),
            count: 4,
        }
    }

    fn step(&mut self) {
        let client_index = usize::try_from(self.random.below(4)).unwrap();
        match self.random.below(1000) {
            0..600 => self.act(client_index),
            600..850 => self.deliver(),
            850..960 => {
                let wait = self.random.below(40_000);
                self.bench.pass(Duration::from_millis(wait));
            }
            960..965 => self.bench.pass(HOUR * 24 * 8),
            _ => {
                self.bench.reload();
                // A waiting client gets no reply, and retries or gives up.
                for client in &mut self.clients {
                    if client.asked.is_some() && self.random.chance(500) {
                        client.forget();
                    }
                }
            }
        }
        for client_index in 0..self.clients.len() {
            self.hear(client_index);
        }
    }

    fn act/*>send_request*/(&mut self, client_index: usize) {
        let client = &self.clients[client_index];
        let request = match &client.asked {
            // The reply was lost, or takes too long.
            Some(pending) if self.random.chance(200) => pending.request.clone(),
            Some(_) => return,
            None => self.wish(client_index),
        };
        let token = self.bench.send(request.clone());
        self.clients[client_index].asked = Some(Asked { token, request });
    }

    /// Chooses a client's next request.
    fn wish/*>choose_request*/(&mut self, client_index: usize) -> Request {
        let client = &mut self.clients[client_index];
        let protocol = self.protocol;
        let choice = self.random.below(20);
        let Some(producer) = client.producer.filter(|_| choice > 0) else {
            // The client restarts as a new incarnation.
            self.count += 1;
            client.incarnation = self.count;
            client.forget();
            return self.bench.init_request(&client.id, None);
        };
        match choice {
            1 => self.bench.init_request(&client.id, Some(producer)),
            2..8 if client.open.is_some() => {
                let fresh = Some(self.bench.fresh());
                end(&client.id, producer, protocol, choice < 7, fresh)
            }
            _ => {
                let index = i32::try_from(self.random.below(5)).unwrap();
                add(&client.id, producer, protocol, &[index])
            }
        }
    }

    /// Delivers the markers of one transaction. The coordinator sometimes gets the report twice, or
    /// later.
    fn deliver(&mut self) {
        if self.bench.marks.is_empty() {
            return;
        }
        let index = self.random.below(self.bench.marks.len() as u64);
        let index = usize::try_from(index).unwrap();
        let markers = self.bench.marks[index].clone();
        self.partitioned.end(&markers);
        if self.random.chance(200) {
            return;
        }
        self.bench.marks.remove(index);
        self.bench.delivered(&markers);
        if self.random.chance(200) {
            self.bench.delivered(&markers);
        }
    }

    fn hear/*>receive_reply*/(&mut self, client_index: usize) {
        let client = &mut self.clients[client_index];
        let Some(token) = client.asked.as_ref().map(|pending| pending.token) else {
            return;
        };
        let Some(reply) = self.bench.answers.remove(&token) else {
            return;
        };
        let pending = client.asked.take().expect("the request is pending");
        match (pending.request, reply) {
            (Request::Init(_), Ok(Reply::Producer(producer))) => {
                client.open = None;
                self.give(client_index, producer);
            }
            (Request::Add(add), Ok(_)) => self.write(client_index, &add),
            (Request::End(end), Ok(Reply::Producer(next))) => {
                let ended = client.open.take().expect("only what is open is ended");
                self.told.push((ended, end.committed));
                self.give(client_index, next);
            }
            (_, Err(Error::ConcurrentTransactions)) => {}
            // Some clients keep their producer id and epoch, and most restart.
            (_, Err(_)) if self.random.chance(300) => client.open = None,
            (_, Err(_)) => client.forget(),
            (_, Ok(other)) => panic!("an answer to something else: {other:?}"),
        }
    }

    fn give/*>assign_producer*/(&mut self, client_index: usize, producer: Producer) {
        let client = &mut self.clients[client_index];
        client.producer = Some(producer);
        assert!((0..=EPOCH_MAX).contains(&producer.epoch.0), "{producer:?}");
        let owner = *self.given.entry(producer).or_insert(client.incarnation);
        assert_eq!(owner, client.incarnation, "{producer:?} has two owners");
    }

    /// Writes a first batch to a partition, which the broker verifies before the append.
    fn write(&mut self, client_index: usize, add: &Add) {
        let client = &mut self.clients[client_index];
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

    /// Ends every transaction, and asserts that a new producer can commit.
    fn heal/*>finish_all*/(&mut self) {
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
                let reply = self.bench.answers.remove(&token).expect("it is answered");
                producer = reply.map(super::testing::producer_of);
            }
            let producer = producer.expect("alive");
            self.bench.add(id, producer, self.protocol).expect("alive");
            let ended = self.bench.end(id, producer, self.protocol, true);
            ended.expect("alive");
            assert_eq!(self.bench.state(id), "CompleteCommit");
        }
    }

    fn check(&self) {
        for ((producer, index), state) in &self.partitioned.producers {
            let open = &state.open;
            assert!(open.is_empty(), "{open:?} of {producer} hangs in {index}");
        }
        for (transaction, ends) in &self.partitioned.ends {
            let same = ends.iter().all(|end| *end == ends[0]);
            assert!(same, "{transaction} is torn: {ends:?}");
        }
        for (transaction, committed) in &self.told {
            let ends = &self.partitioned.ends[transaction];
            assert_eq!(ends[0], *committed, "{transaction} ended otherwise than confirmed");
        }
    }
}

impl Client {
    fn forget/*>reset*/(&mut self) {
        self.producer = None;
        self.asked = None;
        self.open = None;
    }
}

/// Prints the seed if the test panics.
struct Seed/*>SeedReporter*/(u64, Protocol);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}, {:?}", self.0, self.1);
        }
    }
}

#[test]
fn a_random_life_keeps_what_was_told/*>a_random_run_keeps_every_confirmed_outcome*/() {
    for seed in 0..120 {
        for protocol in [Protocol::Epochs, Protocol::Classic] {
            let _seed = Seed(seed, protocol);
            let mut run = Life::new(seed, protocol);
            for step in 0..STEPS {
                run.step();
                if step % 40 == 0 {
                    run.bench.check_replay();
                }
            }
            run.heal();
            run.check();
            run.bench.check_replay();
        }
    }
}
