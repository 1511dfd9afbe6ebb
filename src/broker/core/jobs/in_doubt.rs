//! Requests the outcomes of a recovered partition's open transactions from their coordinators.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, LeaderEpoch, Offset};
use corelog_coordinator::transactions::{ResolveTxnParams, TxnReply, TxnRequest, TxnResolution};
use corelog_coordinator::{
    CoordinatorKind, CoordinatorReply, CoordinatorRequest, ProducerIdAndEpoch,
};
use corelog_partition::ProducerInfo;

use crate::Broker;
use crate::core::core::Core;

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
        shard.with_replica(group, effects, |replica, _| {
            replica.finish_resolving_doubts(epoch)
        });
    });
}

/// Requests the outcome of a producer's open transaction from each coordinator in turn, because a
/// partition stores no transactional ids. Returns `None` if the producer may belong to a
/// coordinator that has not replied.
async fn request_outcome(core: &Rc<Core>, open: &ProducerInfo) -> Option<TxnResolution> {
    if !core.view(|view| view.boot.is_complete()) {
        return None;
    }

    let broker = Broker(Rc::clone(core));
    let mut have_all_replied = true;
    for key in broker.coordinator_partitions(CoordinatorKind::Transactions) {
        if core.is_shutting_down() {
            return None;
        }

        let floor = broker.image(|image| image.offset_floor(key.topic, key.partition));
        let request = CoordinatorRequest::Transaction(TxnRequest::Resolve(ResolveTxnParams {
            producer: ProducerIdAndEpoch {
                id: open.producer,
                epoch: open.epoch,
            },
            is_coordinator_recovered: floor > Offset(0),
        }));
        match broker
            .call_coordinator_at(key, request, REPLY_WAIT_MAX)
            .await
        {
            Ok(CoordinatorReply::Transaction(TxnReply::Resolved(resolution))) => {
                if resolution.transactional_id.is_some() {
                    return Some(resolution);
                }
            }
            _ => have_all_replied = false,
        }
    }

    have_all_replied.then(TxnResolution::default)
}
