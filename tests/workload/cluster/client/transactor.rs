//! A producer that writes in transactions, of the older protocol or with an epoch for each.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{ProducerEpoch, ProducerId, Random};
use corelog_history::{Action, Key, Outcome, Process, Transaction};
use corelog_simkafka::{Connection, ErrorCode, Producer, Transactional};

use super::context::Context;
use super::coordinator::{Coordinator, Subject};
use super::offsets::Offsets;
use super::sender::Sender;

/// Until the cluster is healed. What is open then is ended, or left to its time-out.
pub(in crate::cluster) async fn transact(cx: Context, process: Process, mut random: Random) {
    let id = format!("transactor {}", process.0);
    let mut transactor = Transactor {
        offsets: Offsets::new(&cx, process, &mut random),
        coordinator: Coordinator::new(&cx, Subject::Transactions(id.clone()), &mut random),
        within: Transactional {
            id,
            has_epochs: random.chance(500),
        },
        sender: Sender::new(cx, process, random, ProducerId::NONE),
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
    coordinator: Coordinator,
    within: Transactional,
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
            within: self.within.clone(),
            id: self.sender.id,
            epoch: ProducerEpoch(self.sender.epoch),
        }
    }

    /// Takes the transactional id over from whoever had it: itself, before it gave up. None once there
    /// is to be no other transaction.
    async fn init(&mut self) -> Option<Producer> {
        let cx = self.cx();
        while !cx.is_ending() {
            let timeout = Duration::from_millis(1_000 + self.sender.random.below(9_000));
            let init = |to: &Connection| to.init_transactions(&self.within, timeout);
            if let Some(told) = self.coordinator.ask(init).await {
                return Some(told.expect("a producer gets its transactional id"));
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
        self.sender.within = Some((transaction, self.within.clone()));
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
            Some(_) if !self.within.has_epochs => committed,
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
            if is_new && !self.within.has_epochs {
                let producer = self.producer();
                let add = |to: &Connection| to.add_partition(&producer, cx.partition(key));
                if !goes_on(self.coordinator.insist(add).await) {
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

    /// Commits an offset of the group in the transaction. False if that is over.
    async fn commit_offset(&mut self) -> bool {
        let cx = self.cx();
        let producer = self.producer();
        let key = cx.any_key(&mut self.sender.random);
        let add = |to: &Connection| to.add_offsets(&producer, &self.offsets.group);
        let is_added = self.within.has_epochs || goes_on(self.coordinator.insist(add).await);
        is_added && goes_on(self.offsets.commit_within(&cx, key, &producer).await)
    }

    /// What to go on with; None if the coordinator has ended the transaction by time.
    async fn end(&mut self, transaction: Transaction, committed: bool) -> Option<Producer> {
        let cx = self.cx();
        let end = Action::End {
            transaction,
            committed,
        };
        let operation = cx.invoke(self.sender.process, end);
        let producer = self.producer();
        let end = |to: &Connection| to.end_transaction(&producer, committed);
        let told = self.coordinator.insist(end).await;
        let outcome = match told {
            Ok(_) => Outcome::Done,
            // Had an earlier attempt gone through, this one would have been told so.
            Err(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_TXN_STATE) => Outcome::Failed,
            Err(code) => panic!("a transaction does not end: {code}"),
        };
        cx.complete(operation, outcome);
        told.ok()
    }
}

/// False if the coordinator has ended the transaction by time.
fn goes_on(told: Result<(), ErrorCode>) -> bool {
    match told {
        Ok(()) => true,
        Err(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) => false,
        Err(code) => panic!("a transaction that keeps the rules is told: {code}"),
    }
}
