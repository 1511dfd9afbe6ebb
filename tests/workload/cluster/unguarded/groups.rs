//! Consumer groups that commit offsets. Each commit has a group of its own, whose name is a mark. So the ledger follows
//! it through the files of `__consumer_offsets` like any record.

use std::collections::BTreeMap;

use corelog_base::{NodeId, Offset};
use corelog_rt::timeout;
use corelog_simkafka::Connection;

use super::ledger::{Claim, Record};
use super::marks::{RecordId, mark};
use super::scene::{PATIENCE, Scene};
use super::topics::Topic;

/// Of all groups or all transactions: each internal topic has one partition.
pub(super) async fn coordinator(scene: &Scene, of: Topic) -> Option<(NodeId, Connection)> {
    let any = Connection::open(&scene.rt, scene.any_serving()?.address())
        .await
        .ok()?;
    let found = match of {
        Topic::Offsets => any.find_coordinator("any"),
        _ => any.find_transaction_coordinator("any"),
    };
    let address = found.await?.told.ok()?;
    let node = scene.nodes.iter().find(|node| node.address() == address)?;
    Some((node.id, Connection::open(&scene.rt, address).await.ok()?))
}

/// Commits an offset of a topic, once. True if that is acknowledged.
pub(super) async fn commit(scene: &Scene, of: Topic) -> bool {
    let committing = async {
        let (node, connection) = coordinator(scene, Topic::Offsets).await?;
        let record = Record {
            about: of,
            ..Record::new(Topic::Offsets, scene.rt.now())
        };
        let id = scene.ledger.with(|ledger| ledger.send(record));
        let offset = Offset(id.into());
        connection
            .commit_offset(&mark(id), scene.partition(of), offset)
            .await?
            .told
            .ok()?;
        scene
            .ledger
            .with(|ledger| ledger.acknowledge(id, offset, node));
        Some(())
    };
    timeout(&scene.rt, PATIENCE, committing).await == Ok(Some(()))
}

/// A coordinator that answers has the offsets of this topic. The end of a run can't tell that of a topic that is deleted.
pub(super) async fn check(scene: &Scene, of: Topic) {
    let mut owed = scene
        .ledger
        .with(|ledger| ledger.owed(Topic::Offsets, Claim::Served));
    scene
        .ledger
        .with(|ledger| owed.retain(|id| ledger.records[*id as usize].about == of));
    if let Ok(found) = read(scene, &owed).await
        && let Err(why) = scene.ledger.with(|ledger| ledger.check_read(&owed, &found))
    {
        scene.fail(format!("forgotten: the coordinator {why}"));
    }
}

/// Those of these commits that the coordinator has, by their offsets.
pub(super) async fn read(
    scene: &Scene,
    commits: &[RecordId],
) -> Result<BTreeMap<Offset, RecordId>, String> {
    let reading = async {
        let (_, connection) = coordinator(scene, Topic::Offsets).await?;
        let mut found = BTreeMap::new();
        for id in commits {
            let of = scene
                .ledger
                .with(|ledger| ledger.records[*id as usize].about);
            let answer = connection
                .committed_offset(&mark(*id), scene.partition(of))
                .await?;
            found.insert(answer.told.ok()?, *id);
        }
        Some(found)
    };
    let read = timeout(&scene.rt, PATIENCE, reading).await;
    read.ok()
        .flatten()
        .ok_or("its coordinator doesn't answer".into())
}
