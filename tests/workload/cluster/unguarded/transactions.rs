//! Transactions of one record in [`Topic::Kept`]. Only a record that is to be committed has a mark, so a reader of
//! committed records must never get one without.

use std::time::Duration;

use corelog_record::{BatchBuilder, Codec, ProducerState};
use corelog_rt::timeout;
use corelog_simkafka::{Acks, Connection, Produce, Producer, Transactional};

use super::groups;
use super::ledger::Record;
use super::marks::{self, RecordId};
use super::scene::{PATIENCE, Scene};
use super::topics::Topic;

/// The coordinator aborts a transaction whose producer has given up.
const ABORTED_AFTER: Duration = Duration::from_secs(4);

/// Each has a transactional id of its own. True if the coordinator has stored that id.
pub(super) async fn transact(scene: &Scene) -> bool {
    let within = Transactional {
        id: scene.rt.now().0.to_string(),
        has_epochs: true,
    };
    let mut has_id = false;
    let transacting = async {
        let (_, coordinator) = groups::coordinator(scene, Topic::Transactions).await?;
        let producer = coordinator
            .init_transactions(&within, ABORTED_AFTER)
            .await?
            .told
            .ok()?;
        has_id = true;
        let record = Record::new(Topic::Kept, scene.rt.now());
        let id = scene
            .chance(700)
            .then(|| scene.ledger.with(|ledger| ledger.send(record)));
        write(scene, &producer, id).await?;
        scene.rt.sleep(scene.any_time(1000)).await;
        coordinator
            .end_transaction(&producer, id.is_some())
            .await?
            .told
            .ok()?;
        id
    };
    if let Ok(Some(id)) = timeout(&scene.rt, PATIENCE, transacting).await {
        scene
            .ledger
            .with(|ledger| ledger.records[id as usize].is_committed = true);
    }
    has_id
}

async fn write(scene: &Scene, producer: &Producer, id: Option<RecordId>) -> Option<()> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.transactional().producer(ProducerState {
        id: producer.id,
        epoch: producer.epoch,
        base_sequence: 0,
    });
    let value = id.map(|id| marks::value(id, 0));
    batch
        .push(scene.rt.wall(), None, value.as_deref(), &[])
        .expect("a small record fits");
    let leader = scene.leader(Topic::Kept)?;
    let connection = Connection::open(&scene.rt, leader.address()).await.ok()?;
    let answer = connection.produce(&Produce {
        acks: Acks::All,
        timeout: PATIENCE,
        within: Some(producer.within.clone()),
        batches: vec![(scene.partition(Topic::Kept), batch.finish().freeze())],
    });
    let offset = answer.await?.told[0].ok()?;
    if let Some(id) = id {
        scene
            .ledger
            .with(|ledger| ledger.acknowledge(id, offset, leader.id));
    }
    Some(())
}
