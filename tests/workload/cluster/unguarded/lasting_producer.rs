//! Producers that keep their id for the whole run, and repeat each request until it is answered.
//!
//! The transactional one acts like librdkafka: it uses the older protocol, and keeps its epoch
//! after an abort. So only a marker separates its aborted records from its next commit.

use std::time::Duration;

use corelog_base::{ProducerEpoch, ProducerId};
use corelog_history::excuses::Excuse;
use corelog_record::{BatchBuilder, BatchProducer, Codec};
use corelog_rt::{Shared, timeout};
use corelog_simkafka::{
    Connection, ErrorCode, ProduceParams, ProducerSession, ResponseFuture, TransactionConfig,
};

use super::groups;
use super::ledger::{RecordSender, TrackedRecord};
use super::marks::{self, RecordId};
use super::scenario::{REQUEST_TIMEOUT, UnguardedScenario};
use super::topics::WorkloadTopic;

/// Long enough that a transaction outlasts most recoveries.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE_MS_MAX: u64 = 1000;
/// The share of acknowledgements that a producer misses, so that it repeats a stored batch.
const MISSED_PER_MILLE: u64 = 100;
/// The errors after which a producer needs a new epoch. It repeats the request after all others.
const FATAL_ERRORS: [ErrorCode; 6] = [
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode::UNKNOWN_PRODUCER_ID,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::PRODUCER_FENCED,
];

/// Writes idempotent batches to a topic until `is_ending` is set.
pub(super) async fn run_idempotent(
    scenario: UnguardedScenario,
    topic: WorkloadTopic,
    is_ending: Shared<bool>,
) {
    let id = call_coordinator(&scenario, Connection::init_producer_id).await;
    let id = id.expect("a new producer is not fenced");

    let mut epoch = ProducerEpoch(0);
    let mut producer = LastingProducer::new(&scenario, topic, id, epoch);
    while !is_ending.with(|is_ending| *is_ending) {
        let record = producer.add_record(RecordSender::Idempotent);
        if producer.write(Some(record), None).await.is_none() {
            epoch.0 += 1;
            producer = LastingProducer::new(&scenario, topic, id, epoch);
        }
        scenario.sleep_ms(scenario.below(PAUSE_MS_MAX)).await;
    }
}

/// Runs transactions in [`WorkloadTopic::Kept`] until `is_ending` is set, and ends the last one.
///
/// The operator restarts this producer only after a restore.
pub(super) async fn run_transactional(scenario: UnguardedScenario, is_ending: Shared<bool>) {
    let config = TransactionConfig { id: "lasting".into(), has_epoch_per_transaction: false };
    let init =
        |coordinator: &Connection| coordinator.init_transactions(&config, TRANSACTION_TIMEOUT);

    while let Some(session) = call_coordinator(&scenario, init).await {
        let mut producer =
            LastingProducer::new(&scenario, WorkloadTopic::Kept, session.id, session.epoch);
        loop {
            scenario.sleep_ms(scenario.below(PAUSE_MS_MAX / 4)).await;
            if is_ending.with(|is_ending| *is_ending) {
                return;
            }
            if producer.run_transaction(&session).await.is_none() {
                break;
            }
        }
    }
}

/// A producer during one epoch.
struct LastingProducer<'a> {
    scenario: &'a UnguardedScenario,
    topic: WorkloadTopic,
    next_batch: BatchProducer,
    /// The number of the operator's restarts of producers before this epoch.
    restart_count: u32,
}

impl<'a> LastingProducer<'a> {
    fn new(
        scenario: &'a UnguardedScenario,
        topic: WorkloadTopic,
        id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Self {
        Self {
            scenario,
            topic,
            next_batch: BatchProducer { id, epoch, base_sequence: 0 },
            restart_count: scenario.notes.with(|notes| notes.producer_restarts),
        }
    }

    /// Writes up to three batches, and commits or aborts them. Returns `None` if the producer must
    /// initialize again.
    async fn run_transaction(&mut self, session: &ProducerSession) -> Option<()> {
        let scenario = self.scenario;
        let partition = scenario.kafka_partition(self.topic);
        call_coordinator(scenario, |coordinator| coordinator.add_partition(session, partition))
            .await?;

        let commits = scenario.chance(600);
        let sender = RecordSender::Transactional(scenario.rt.now());
        let mut records = Vec::new();
        for _ in 0..=scenario.below(3) {
            let record = commits.then(|| self.add_record(sender));
            self.write(record, Some(&session.config)).await?;
            records.extend(record);
            scenario.notes.with(|notes| notes.pending_commit = Some(commits));
            scenario.sleep_ms(scenario.below(PAUSE_MS_MAX)).await;
        }
        scenario.notes.with(|notes| notes.pending_commit = None);

        let sends_commit = commits && !scenario.notes.with(|notes| notes.planted.aborts_commits);
        let end = async || {
            let (_, coordinator) =
                groups::connect_to_coordinator(scenario, WorkloadTopic::Transactions).await?;
            if scenario.notes.with(|notes| notes.producer_restarts) != self.restart_count {
                Excuse::RestartedProducer.count_applied();
                if sends_commit {
                    Excuse::RestartedProducer.count_needed();
                }
                return Some(Err(ErrorCode::PRODUCER_FENCED));
            }
            Some(coordinator.end_transaction(session, sends_commit).await?.body)
        };
        repeat(scenario, end).await?;

        for id in records {
            scenario.ledger.with(|ledger| ledger.records[id as usize].is_committed = true);
        }
        Some(())
    }

    /// Enters the producer's next record in the ledger.
    fn add_record(&self, sender: RecordSender) -> RecordId {
        let record = TrackedRecord {
            sender: Some(sender),
            is_transactional: sender != RecordSender::Idempotent,
            ..TrackedRecord::new(self.topic, self.scenario.rt.now())
        };
        self.scenario.ledger.with(|ledger| ledger.add_record(record))
    }

    /// Writes one record, with the mark of `id` if any. Returns `None` after a fatal error.
    async fn write(
        &mut self,
        id: Option<RecordId>,
        transaction: Option<&TransactionConfig>,
    ) -> Option<()> {
        let scenario = self.scenario;
        let mut batch = BatchBuilder::new(Codec::None);
        batch.producer(self.next_batch);
        if transaction.is_some() {
            batch.transactional();
        }
        let value = id.map(|id| marks::marked_value(id, 0));
        batch.push(scenario.rt.wall(), None, value.as_deref(), &[]).expect("a small record fits");
        let partition = scenario.kafka_partition(self.topic);
        let request = ProduceParams {
            transaction: transaction.cloned(),
            ..ProduceParams::one_batch(partition, batch.finish(), REQUEST_TIMEOUT)
        };

        let send = async || {
            let leader = scenario.leader(self.topic)?;
            if let Some(id) = id {
                scenario
                    .ledger
                    .with(|ledger| ledger.records[id as usize].sent_at = scenario.rt.now());
            }
            let connection = Connection::open(&scenario.rt, leader.address()).await.ok()?;
            let result =
                connection.produce(&request).await?.body[0].map_err(|refusal| refusal.code);
            (!scenario.chance(MISSED_PER_MILLE)).then_some(result.map(|offset| (offset, leader.id)))
        };
        let (offset, leader) = repeat(scenario, send).await?;

        self.next_batch.base_sequence += 1;
        if let Some(id) = id {
            scenario.ledger.with(|ledger| ledger.acknowledge(id, offset, leader));
        }
        Some(())
    }
}

/// Sends a request to the transaction coordinator, as in [`repeat`].
async fn call_coordinator<T>(
    scenario: &UnguardedScenario,
    request: impl Fn(&Connection) -> ResponseFuture<Result<T, ErrorCode>>,
) -> Option<T> {
    let send = async || {
        let (_, coordinator) =
            groups::connect_to_coordinator(scenario, WorkloadTopic::Transactions).await?;
        Some(request(&coordinator).await?.body)
    };
    repeat(scenario, send).await
}

/// Repeats a request until it succeeds. Returns `None` after a fatal error.
async fn repeat<T>(
    scenario: &UnguardedScenario,
    send: impl AsyncFn() -> Option<Result<T, ErrorCode>>,
) -> Option<T> {
    loop {
        match timeout(&scenario.rt, REQUEST_TIMEOUT, send()).await {
            Ok(Some(Ok(response))) => return Some(response),
            Ok(Some(Err(code))) if FATAL_ERRORS.contains(&code) => {
                scenario.log_step(format!("a producer gets {code}"));
                return None;
            }
            _ => scenario.sleep_ms(scenario.below(PAUSE_MS_MAX)).await,
        }
    }
}
