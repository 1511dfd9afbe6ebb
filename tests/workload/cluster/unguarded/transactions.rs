//! Runs transactions of one record in [`Topic::Kept`].
//!
//! Only a record that is to be committed has a mark. So a `read_committed` consumer must never
//! receive a record without one.

use std::time::Duration;

use corelog_record::{BatchBuilder, Codec, ProducerState};
use corelog_rt::timeout;
use corelog_simkafka::{Acks, Connection, Produce, Producer, Transactional};

use super::groups;
use super::ledger::Record;
use super::marks::{self, RecordId};
use super::scene::{PATIENCE, Scene};
use super::topics::Topic;

/// The time after which the coordinator aborts a transaction whose producer has given up.
const ABORTED_AFTER/*>TRANSACTION_TIMEOUT*/: Duration = Duration::from_secs(4);

/// Runs one transaction under a new transactional id, and commits or aborts it. Returns whether the
/// coordinator has stored the id, whatever the transaction's outcome.
pub(super) async fn transact/*>run_transaction*/(scenario: &Scene) -> bool {
    let config = Transactional {
        id: scenario.rt.now().0.to_string(),
        has_epochs: true,
    };
    let mut is_initialized = false;
    let transacting = async {
        let (_, coordinator) = groups::coordinator(scenario, Topic::Transactions).await?;
        let producer = coordinator
            .init_transactions(&config, ABORTED_AFTER)
            .await?
            .told
            .ok()?;
        is_initialized = true;
        let record = Record::new(Topic::Kept, scenario.rt.now());
        let id = scenario
            .chance(700)
            .then(|| scenario.ledger.with(|ledger| ledger.send(record)));
        write(scenario, &producer, id).await?;
        scenario.rt.sleep(scenario.any_time(1000)).await;
        coordinator
            .end_transaction(&producer, id.is_some())
            .await?
            .told
            .ok()?;
        id
    };
    if let Ok(Some(id)) = timeout(&scenario.rt, PATIENCE, transacting).await {
        scenario
            .ledger
            .with(|ledger| ledger.records[id as usize].is_committed = true);
    }
    is_initialized
}

/// Writes a transaction's record, with the mark of `id` if there is one. Returns `None` without an
/// acknowledgement.
async fn write/*>write_record*/(scenario: &Scene, producer: &Producer, id: Option<RecordId>) -> Option<()> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.transactional().producer(ProducerState {
        id: producer.id,
        epoch: producer.epoch,
        base_sequence: 0,
    });
    let value = id.map(|id| marks::value(id, 0));
    batch
        .push(scenario.rt.wall(), None, value.as_deref(), &[])
        .expect("a small record fits");
    let leader = scenario.leader(Topic::Kept)?;
    let connection = Connection::open(&scenario.rt, leader.address()).await.ok()?;
    let response = connection.produce(&Produce {
        acks: Acks::All,
        timeout: PATIENCE,
        within: Some(producer.within.clone()),
        batches: vec![(scenario.partition(Topic::Kept), batch.finish().freeze())],
    });
    let offset = response.await?.told[0].ok()?;
    if let Some(id) = id {
        scenario
            .ledger
            .with(|ledger| ledger.acknowledge(id, offset, leader.id));
    }
    Some(())
}
