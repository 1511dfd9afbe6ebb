//! A producer that writes in transactions, of the older protocol or with an epoch for each.

use std::collections::BTreeSet;

use corelog_base::{ProducerEpoch, Random};
use corelog_coordinator::transactions::{Add, End, Init, Partitions, Protocol, Reply, Request};
use corelog_coordinator::{Error, Kind, Producer, Reply as Answer, Request as Asked};
use corelog_history::{Action, Key, Outcome, Process, Transaction};
use corelog_simkafka::Transactional;

use super::context::{Context, is_passing};
use super::offsets::Offsets;
use super::sender::Sender;

/// Until the cluster is healed. What is open then is ended, or left to its time-out.
pub(in crate::cluster) async fn transact(cx: Context, process: Process, mut random: Random) {
    let Some(id) = cx.producer_id(&mut random).await else {
        return;
    };
    let protocol = match random.chance(500) {
        true => Protocol::Classic,
        false => Protocol::Epochs,
    };
    let mut transactor = Transactor {
        offsets: Offsets::new(process),
        id: format!("transactor {}", process.0),
        protocol,
        sender: Sender::new(cx, process, random, id),
    };
    while let Some(producer) = transactor.init().await {
        transactor.sender.begin(producer.id, producer.epoch.0);
        while transactor.transaction().await {
            transactor.rest().await;
        }
    }
    let Transactor {
        mut sender,
        mut offsets,
        ..
    } = transactor;
    offsets.check(&sender.cx, &mut sender.random).await;
}

struct Transactor {
    sender: Sender,
    /// Of a group whose offsets it commits with what it writes.
    offsets: Offsets,
    /// The transactional id.
    id: String,
    protocol: Protocol,
}

impl Transactor {
    fn cx(&self) -> Context {
        self.sender.cx.clone()
    }

    /// For about as long as a few requests take.
    async fn rest(&mut self) {
        for _ in 0..self.sender.random.below(8) {
            self.sender.cx.rest(&mut self.sender.random).await;
        }
    }

    fn producer(&self) -> Producer {
        Producer {
            id: self.sender.id,
            epoch: ProducerEpoch(self.sender.epoch),
        }
    }

    async fn ask(&mut self, request: Request) -> Result<Reply, Error> {
        let (cx, random) = (self.sender.cx.clone(), &mut self.sender.random);
        let asked = Asked::Transaction(request);
        let told = cx.coordinate(Kind::Transactions, &self.id, asked, random);
        match told.await? {
            Answer::Transaction(reply) => Ok(reply),
            _ => unreachable!("a coordinator of transactions answers about them"),
        }
    }

    /// Takes the transactional id over from whoever had it: itself, before it gave up. None once there
    /// is to be no other transaction.
    async fn init(&mut self) -> Option<Producer> {
        let cx = self.cx();
        while !cx.is_ending() {
            let fresh = cx.producer_id(&mut self.sender.random).await?;
            let init = Request::Init(Init {
                id: self.id.clone(),
                timeout_ms: 1_000 + self.sender.random.below(9_000) as i32,
                current: None,
                fresh,
            });
            match self.ask(init).await {
                Ok(Reply::Producer(producer)) => return Some(producer),
                Ok(_) => unreachable!("a producer gets its id"),
                Err(error) => assert!(is_passing(error), "no transactional id: {error}"),
            }
            cx.rest(&mut self.sender.random).await;
        }
        None
    }

    /// One transaction. False if the producer has to begin anew.
    async fn transaction(&mut self) -> bool {
        let cx = self.cx();
        if cx.is_ending() {
            return false;
        }
        let transaction = cx.next_transaction();
        let within = Transactional {
            id: self.id.clone(),
            has_epochs: self.protocol == Protocol::Epochs,
        };
        self.sender.within = Some((transaction, within));
        let goes_well = self.write().await;
        if self.sender.random.chance(80) {
            // It has crashed, or hangs.
            self.sender.give_up().await;
            self.offsets.ended(false);
            self.rest().await;
            self.rest().await;
            return false;
        }
        let committed = goes_well && self.sender.random.chance(700);
        if !committed {
            self.sender.give_up().await;
        }
        let next = self.end(transaction, committed).await;
        self.offsets.ended(committed && next.is_some());
        self.sender.within = None;
        match next {
            // What was given up has left gaps in the sequences.
            Some(_) if self.protocol == Protocol::Classic => committed,
            Some(next) => {
                self.sender.begin(next.id, next.epoch.0);
                true
            }
            None => false,
        }
    }

    /// Writes to some partitions, and waits until everything is there. False if that cannot be.
    async fn write(&mut self) -> bool {
        let cx = self.cx();
        let mut keys: BTreeSet<Key> = BTreeSet::new();
        for _ in 0..1 + self.sender.random.below(6) {
            let key = cx.any_key(&mut self.sender.random);
            let is_new = keys.insert(key);
            if is_new && self.protocol == Protocol::Classic {
                let (topic, partition) = cx.name(key);
                let partitions = Partitions::from([(topic, BTreeSet::from([partition]))]);
                if !self.add(partitions).await {
                    return false;
                }
            }
            self.sender.write(key);
            if self.sender.random.chance(500) {
                self.sender.turn().await;
            }
        }
        if self.sender.random.chance(300) && !self.commit_offset().await {
            return false;
        }
        while !self.sender.is_done() && !self.sender.is_doomed {
            self.sender.turn().await;
        }
        !self.sender.is_doomed
    }

    /// Names partitions to the coordinator, as older clients do before they write to them. False if the
    /// transaction is over.
    async fn add(&mut self, partitions: Partitions) -> bool {
        let cx = self.cx();
        loop {
            let add = Request::Add(Add {
                id: self.id.clone(),
                producer: self.producer(),
                protocol: self.protocol,
                partitions: partitions.clone(),
            });
            match self.ask(add).await {
                Ok(_) => return true,
                Err(error) if is_passing(error) => cx.rest(&mut self.sender.random).await,
                Err(error) => {
                    assert_eq!(error, Error::ProducerFenced, "its time was over");
                    return false;
                }
            }
        }
    }

    /// Commits an offset of the group in the transaction. False if that is over.
    async fn commit_offset(&mut self) -> bool {
        let (cx, producer) = (self.cx(), self.producer());
        let random = &mut self.sender.random;
        let key = cx.any_key(random);
        let partitions = loop {
            match cx.offsets_partition(&self.offsets.group, random).await {
                Ok(partitions) => break partitions,
                Err(_) => cx.rest(random).await,
            }
        };
        if !self.add(partitions).await {
            return false;
        }
        let random = &mut self.sender.random;
        loop {
            let committed = self.offsets.commit_within(&cx, key, producer, random);
            match committed.await {
                Ok(()) => return true,
                Err(error) if is_passing(error) => cx.rest(random).await,
                Err(error) => {
                    assert_eq!(error, Error::ProducerFenced, "its time was over");
                    return false;
                }
            }
        }
    }

    /// What to go on with; None if the coordinator has ended the transaction by time.
    async fn end(&mut self, transaction: Transaction, committed: bool) -> Option<Producer> {
        let cx = self.cx();
        let end = Action::End {
            transaction,
            committed,
        };
        let operation = cx.invoke(self.sender.process, end);
        loop {
            let end = Request::End(End {
                id: self.id.clone(),
                producer: self.producer(),
                protocol: self.protocol,
                committed,
                fresh: None,
            });
            match self.ask(end).await {
                Ok(Reply::Producer(next)) => {
                    cx.complete(operation, Outcome::Done);
                    return Some(next);
                }
                Ok(_) => unreachable!("an end is answered by a producer"),
                Err(error) if is_passing(error) => cx.rest(&mut self.sender.random).await,
                // Had an earlier attempt gone through, this one would have been told so.
                Err(error) => {
                    let is_over = matches!(
                        error,
                        Error::ProducerFenced | Error::InvalidTransactionState
                    );
                    assert!(is_over, "a transaction does not end: {error}");
                    cx.complete(operation, Outcome::Failed);
                    return None;
                }
            }
        }
    }
}
