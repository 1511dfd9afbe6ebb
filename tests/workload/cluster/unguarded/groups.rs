//! Commits and checks the offsets of consumer groups.
//!
//! Each commit uses a new group whose name is a mark. So the ledger tracks the commit through the
//! files of `__consumer_offsets` like any record.

use std::collections::BTreeMap;

use corelog_base::{NodeId, Offset};
use corelog_rt::timeout;
use corelog_simkafka::Connection;

use super::ledger::{Claim, Record};
use super::marks::{RecordId, mark};
use super::scene::{PATIENCE, Scene};
use super::topics::Topic;

/// Connects to the group or transaction coordinator, whichever uses `internal_topic`. Each internal
/// topic has one partition, so there is one coordinator of each kind.
pub(super) async fn coordinator/*>connect_to_coordinator*/(scenario: &Scene, internal_topic: Topic) -> Option<(NodeId, Connection)> {
    let bootstrap = Connection::open(&scenario.rt, scenario.any_serving()?.address())
        .await
        .ok()?;
    let lookup = match internal_topic {
        Topic::Offsets => bootstrap.find_coordinator("any"),
        _ => bootstrap.find_transaction_coordinator("any"),
    };
    let address = lookup.await?.told.ok()?;
    let node = scenario.nodes.iter().find(|node| node.address() == address)?;
    Some((node.id, Connection::open(&scenario.rt, address).await.ok()?))
}

/// Tries once to commit an offset of `topic` for a new group, and enters it in the ledger. Returns
/// whether it is acknowledged.
pub(super) async fn commit/*>try_commit*/(scenario: &Scene, topic: Topic) -> bool {
    let committing = async {
        let (node, connection) = coordinator(scenario, Topic::Offsets).await?;
        let record = Record {
            about: topic,
            ..Record::new(Topic::Offsets, scenario.rt.now())
        };
        let id = scenario.ledger.with(|ledger| ledger.send(record));
        let offset = Offset(id.into());
        connection
            .commit_offset(&mark(id), scenario.partition(topic), offset)
            .await?
            .told
            .ok()?;
        scenario
            .ledger
            .with(|ledger| ledger.acknowledge(id, offset, node));
        Some(())
    };
    timeout(&scenario.rt, PATIENCE, committing).await == Ok(Some(()))
}

/// Fails the seed if the coordinator responds and lacks an owed offset of `topic`. The final checks
/// come too late for a topic that is deleted during the run.
pub(super) async fn check/*>check_offsets*/(scenario: &Scene, topic: Topic) {
    let mut owed = scenario
        .ledger
        .with(|ledger| ledger.owed(Topic::Offsets, Claim::Served));
    scenario
        .ledger
        .with(|ledger| owed.retain(|id| ledger.records[*id as usize].about == topic));
    if let Ok(offsets) = read(scenario, &owed).await
        && let Err(reason) = scenario.ledger.with(|ledger| ledger.check_read(&owed, &offsets))
    {
        scenario.fail(format!("forgotten: the coordinator {reason}"));
    }
}

/// Fetches the offset of each commit's group from the coordinator, and returns the commits by
/// offset.
///
/// # Errors
/// If the coordinator returns an error, or doesn't respond in time.
pub(super) async fn read/*>fetch_offsets*/(
    scenario: &Scene,
    commits: &[RecordId],
) -> Result<BTreeMap<Offset, RecordId>, String> {
    let reading = async {
        let (_, connection) = coordinator(scenario, Topic::Offsets).await?;
        let mut offsets = BTreeMap::new();
        for id in commits {
            let topic = scenario
                .ledger
                .with(|ledger| ledger.records[*id as usize].about);
            let response = connection
                .committed_offset(&mark(*id), scenario.partition(topic))
                .await?;
            offsets.insert(response.told.ok()?, *id);
        }
        Some(offsets)
    };
    let read = timeout(&scenario.rt, PATIENCE, reading).await;
    read.ok()
        .flatten()
        .ok_or("its coordinator doesn't respond".into())
}
