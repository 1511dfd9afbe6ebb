//! A transactional producer. It uses either the older protocol or that of KIP-890, with one epoch
//! per transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{ProducerEpoch, ProducerId, Random};
use corelog_history::{Action, Key, Outcome, Process, Transaction};
use corelog_simkafka::{Connection, ErrorCode, Producer, Transactional};

use super::context::Context;
use super::coordinator::{Coordinator, Subject};
use super::offsets::Offsets;
use super::sender::Sender;

/// Runs a transactional producer until the faults are healed. The last transaction is ended, or
/// left to time out.
pub(in crate::cluster) async fn transact/*>produce_transactionally*/(cx: Context, process: Process, mut random: Random) {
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

/// A producer that writes records and offsets in transactions, and commits, aborts or abandons them
/// at random.
struct Transactor/*>TransactionalProducer*/ {
    sender: Sender,
    /// Commits a group's offsets as part of the transactions.
    offsets: Offsets,
    coordinator: Coordinator,
    /// The transactional id and the choice of protocol.
    within/*>config*/: Transactional,
}

impl Transactor {
    fn cx(&self) -> Context {
        self.sender.cx.clone()
    }

    /// Sleeps for about as long as a few requests take.
    async fn rest/*>random_pause*/(&mut self) {
        for _ in 0..self.sender.random.below(8) {
            self.sender.cx.rest(&mut self.sender.random).await;
        }
    }

    /// Returns the transactional id with the current producer id and epoch.
    fn producer/*>session*/(&self) -> Producer {
        Producer {
            within: self.within.clone(),
            id: self.sender.id,
            epoch: ProducerEpoch(self.sender.epoch),
        }
    }

    /// Sends InitProducerId until it succeeds, which fences this producer's earlier session.
    /// Returns `None` once the run is ending.
    async fn init/*>init_transactions*/(&mut self) -> Option<Producer> {
        let cx = self.cx();
        while !cx.is_ending() {
            let timeout = Duration::from_millis(1_000 + self.sender.random.below(9_000));
            let init = |connection: &Connection| connection.init_transactions(&self.within, timeout);
            if let Some(result) = self.coordinator.ask(init).await {
                return Some(result.expect("a producer gets its transactional id"));
            }
            cx.rest(&mut self.sender.random).await;
        }
        None
    }

    /// Runs one transaction. Returns `false` if the producer must initialize again, or the run is
    /// ending.
    async fn transaction/*>run_transaction*/(&mut self) -> bool {
        let cx = self.cx();
        if cx.is_ending() {
            return false;
        }
        let transaction = cx.next_transaction();
        self.sender.within = Some((transaction, self.within.clone()));
        let may_commit = self.write().await;
        if self.sender.random.chance(80) {
            // Act as a producer that crashes or hangs: leave the transaction open.
            self.sender.give_up().await;
            self.offsets.ended(false);
            self.rest().await;
            self.rest().await;
            return false;
        }
        let committed = may_commit && self.sender.random.chance(700);
        if !committed {
            self.sender.give_up().await;
        }
        let next_session = self.end(transaction, committed).await;
        self.offsets.ended(committed && next_session.is_some());
        self.sender.within = None;
        match next_session {
            // An abort may have dropped batches and left sequence gaps, which need a new epoch.
            Some(_) if !self.within.has_epochs => committed,
            Some(next_session) => {
                self.sender.begin(next_session.id, next_session.epoch.0);
                true
            }
            None => false,
        }
    }

    /// Writes to random partitions, sometimes commits an offset, and waits for all
    /// acknowledgements. Returns `false` if the transaction must abort.
    async fn write/*>write_records*/(&mut self) -> bool {
        let cx = self.cx();
        let mut keys: BTreeSet<Key> = BTreeSet::new();
        for _ in 0..1 + self.sender.random.below(6) {
            let key = cx.any_key(&mut self.sender.random);
            let is_new = keys.insert(key);
            if is_new && !self.within.has_epochs {
                let producer = self.producer();
                let add = |connection: &Connection| connection.add_partition(&producer, cx.partition(key));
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

    /// Commits an offset of the group in the transaction. Returns `false` if the transaction has
    /// timed out.
    async fn commit_offset(&mut self) -> bool {
        let cx = self.cx();
        let producer = self.producer();
        let key = cx.any_key(&mut self.sender.random);
        let add = |connection: &Connection| connection.add_offsets(&producer, &self.offsets.group);
        let is_added = self.within.has_epochs || goes_on(self.coordinator.insist(add).await);
        is_added && goes_on(self.offsets.commit_within(&cx, key, &producer).await)
    }

    /// Commits or aborts the transaction. Returns the producer id and epoch to continue with, or
    /// `None` if the transaction had timed out.
    async fn end/*>end_transaction*/(&mut self, transaction: Transaction, committed: bool) -> Option<Producer> {
        let cx = self.cx();
        let end = Action::End {
            transaction,
            committed,
        };
        let operation = cx.invoke(self.sender.process, end);
        let producer = self.producer();
        let end = |connection: &Connection| connection.end_transaction(&producer, committed);
        let result = self.coordinator.insist(end).await;
        let outcome = match result {
            Ok(_) => Outcome::Done,
            // If an earlier attempt had succeeded, the retry would have succeeded too.
            Err(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_TXN_STATE) => Outcome::Failed,
            Err(code) => panic!("EndTxn failed: {code}"),
        };
        cx.complete(operation, outcome);
        result.ok()
    }
}

/// Returns `true` if a request succeeded, and `false` if the transaction has timed out. Panics on
/// any other error.
fn goes_on/*>is_transaction_alive*/(result: Result<(), ErrorCode>) -> bool {
    match result {
        Ok(()) => true,
        Err(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) => false,
        Err(code) => panic!("a transactional producer got an unexpected error: {code}"),
    }
}
