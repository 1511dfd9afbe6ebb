//! Runs transactions of one record in [`WorkloadTopic::Kept`].
//!
//! Only a record that is to be committed has a mark. So a `read_committed` consumer must never
//! receive a record without one.

use std::time::Duration;

use corelog_record::{BatchBuilder, BatchProducer, Codec};
use corelog_rt::timeout;
use corelog_simkafka::{Acks, Connection, ProduceParams, ProducerSession, TransactionConfig};

use super::groups;
use super::ledger::TrackedRecord;
use super::marks::{self, RecordId};
use super::scenario::{REQUEST_TIMEOUT, UnguardedScenario};
use super::topics::WorkloadTopic;

/// The time after which the coordinator aborts a transaction whose producer has given up.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(4);

/// Runs one transaction under a new transactional id, and commits or aborts it. Returns whether the
/// coordinator has stored the id, whatever the transaction's outcome.
pub(super) async fn run_transaction(scenario: &UnguardedScenario) -> bool {
    let config = TransactionConfig {
        id: scenario.rt.now().0.to_string(),
        has_epoch_per_transaction: true,
    };
    let mut is_initialized = false;
    let transacting = async {
        let (_, coordinator) =
            groups::connect_to_coordinator(scenario, WorkloadTopic::Transactions).await?;
        let producer = coordinator
            .init_transactions(&config, TRANSACTION_TIMEOUT)
            .await?
            .body
            .ok()?;
        is_initialized = true;
        let record = TrackedRecord {
            is_transactional: true,
            ..TrackedRecord::new(WorkloadTopic::Kept, scenario.rt.now())
        };
        let id = scenario
            .chance(700)
            .then(|| scenario.ledger.with(|ledger| ledger.add_record(record)));
        write_record(scenario, &producer, id).await?;
        scenario.rt.sleep(scenario.random_duration(1000)).await;
        coordinator
            .end_transaction(&producer, id.is_some())
            .await?
            .body
            .ok()?;
        id
    };
    if let Ok(Some(id)) = timeout(&scenario.rt, REQUEST_TIMEOUT, transacting).await {
        scenario
            .ledger
            .with(|ledger| ledger.records[id as usize].is_committed = true);
    }
    is_initialized
}

/// Writes a transaction's record, with the mark of `id` if there is one. Returns `None` without an
/// acknowledgement.
async fn write_record(
    scenario: &UnguardedScenario,
    producer: &ProducerSession,
    id: Option<RecordId>,
) -> Option<()> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.transactional().producer(BatchProducer {
        id: producer.id,
        epoch: producer.epoch,
        base_sequence: 0,
    });
    let value = id.map(|id| marks::marked_value(id, 0));
    batch
        .push(scenario.rt.wall(), None, value.as_deref(), &[])
        .expect("a small record fits");
    let leader = scenario.leader(WorkloadTopic::Kept)?;
    let connection = Connection::open(&scenario.rt, leader.address())
        .await
        .ok()?;
    let response = connection.produce(&ProduceParams {
        acks: Acks::All,
        timeout: REQUEST_TIMEOUT,
        transaction: Some(producer.config.clone()),
        batches: vec![(
            scenario.kafka_partition(WorkloadTopic::Kept),
            batch.finish().freeze(),
        )],
    });
    let offset = response.await?.body[0].ok()?;
    if let Some(id) = id {
        scenario
            .ledger
            .with(|ledger| ledger.acknowledge(id, offset, leader.id));
    }
    Some(())
}
