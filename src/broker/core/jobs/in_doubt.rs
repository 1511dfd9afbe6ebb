//! Requests the outcomes of a recovered partition's open transactions from their coordinators.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, LeaderEpoch};
use corelog_cluster::MetadataImage;
use corelog_coordinator::transactions::{TxnReply, TxnRequest, TxnResolution};
use corelog_coordinator::{
    CoordinatorKind, CoordinatorReply, CoordinatorRequest, ProducerIdAndEpoch,
};
use corelog_partition::ProducerInfo;

use crate::api::{PartitionKey, TransactionVerification};
use crate::core::core::Core;
use crate::core::{peers, remote_leader, route};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{ShardCoordinatorRequest, ShardReply, ShardRequest};

/// How long to wait for one coordinator's reply.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The first pause between two rounds of requests. It doubles with each round.
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The longest pause between two rounds of requests.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Ends the transactions in doubt of a partition. Returns when none is left, or when the local
/// replica no longer leads in `epoch`.
pub(super) async fn run(core: &Rc<Core>, group: GroupId, epoch: LeaderEpoch) {
    let mut backoff = RETRY_BACKOFF_MIN;
    while !core.is_shutting_down() {
        let producers = core.view(|view| match view.replicas.get(&group) {
            Some(replica) if replica.partition().leading_epoch() == Some(epoch) => {
                replica.transactions_in_doubt().collect()
            }
            _ => Vec::new(),
        });
        if producers.is_empty() {
            break;
        }

        for producer in &producers {
            if let Some(resolution) = request_outcome(core, producer).await {
                core.run(|shard, effects| {
                    shard.with_replica(group, effects, |replica, cx| {
                        if replica.partition().leading_epoch() == Some(epoch) {
                            replica.resolve_doubt(producer, &resolution, cx);
                        }
                    });
                });
            }
        }

        core.rt.sleep(backoff).await;
        backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
    }

    core.run(|shard, effects| {
        shard.with_replica(group, effects, |replica, _| replica.finish_resolving_doubts(epoch));
    });
}

/// Requests the outcome of a producer's open transaction from each coordinator in turn, because a
/// partition stores no transactional ids. Returns `None` if the producer may belong to a
/// coordinator that has not replied.
async fn request_outcome(core: &Rc<Core>, open: &ProducerInfo) -> Option<TxnResolution> {
    if !core.view(|view| view.boot.is_complete()) {
        return None;
    }

    let mut have_all_replied = true;
    for key in core.view(|view| coordinator_partitions(view.image)) {
        if core.is_shutting_down() {
            return None;
        }

        let request =
            TxnRequest::Resolve(ProducerIdAndEpoch { id: open.producer, epoch: open.epoch });
        match call_coordinator(core, key, request).await {
            Some(TxnReply::Resolved(resolution)) => {
                if resolution.transactional_id.is_some() {
                    return Some(resolution);
                }
            }
            _ => have_all_replied = false,
        }
    }

    if !have_all_replied {
        return None;
    }

    // No coordinator has this producer.
    Some(TxnResolution::default())
}

/// Returns the partitions of `__transaction_state`.
fn coordinator_partitions(image: &MetadataImage) -> Vec<PartitionKey> {
    let Some(topic) = image.topic_named(CoordinatorKind::Transactions.topic()) else {
        return Vec::new();
    };

    topic
        .partitions()
        .iter()
        .map(|partition| PartitionKey { topic: topic.id, partition: partition.index })
        .collect()
}

/// Sends a request to the coordinator of `key`, on any node. Returns `None` after any failure.
async fn call_coordinator(
    core: &Rc<Core>,
    key: PartitionKey,
    request: TxnRequest,
) -> Option<TxnReply> {
    let (group, owner) = route(core, key).ok()?;
    if let Some(leader) = remote_leader(core, key) {
        let request = PeerRequest::Transaction(group, request);
        let call = peers::call_node(core, leader.node, leader.core, request, REPLY_WAIT_MAX);
        return match call.await {
            Ok(PeerResponse::Transaction(reply)) => reply.ok(),
            _ => None,
        };
    }

    let request = ShardRequest::Coordinate(ShardCoordinatorRequest {
        group,
        request: CoordinatorRequest::Transaction(request),
        verified: TransactionVerification::Unverified,
    });
    match core.call(owner, request, REPLY_WAIT_MAX).await.ok()? {
        ShardReply::CoordinatorResult(Ok(CoordinatorReply::Transaction(reply))) => Some(reply),
        _ => None,
    }
}
