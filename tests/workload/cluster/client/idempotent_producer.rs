//! An idempotent producer, which uses no transactions.

use corelog_base::{ProducerId, Random};
use corelog_history::Process;
use corelog_simkafka::Connection;

use super::context::ClientContext;
use super::sender::BatchSender;
use super::sessions::NodeConnections;

/// Runs an idempotent producer until the faults are healed, and then until every queued batch has
/// an outcome.
pub(in crate::cluster) async fn produce_idempotently(
    cx: ClientContext,
    process: Process,
    mut random: Random,
) {
    let Some(id) = init_producer_id(&cx, &mut random).await else {
        return;
    };

    let mut sender = BatchSender::new(cx.clone(), process, random, id);
    loop {
        if !cx.is_ending() {
            for _ in 0..sender.random.below(4) {
                let key = cx.random_key(&mut sender.random);
                sender.enqueue_batch(key);
            }
        } else if sender.is_done() {
            return;
        }

        sender.send_and_receive().await;
        cx.random_pause(&mut sender.random).await;
    }
}

/// Requests a new producer id until a node grants one. Returns `None` if the run ends first.
async fn init_producer_id(cx: &ClientContext, random: &mut Random) -> Option<ProducerId> {
    let mut sessions = NodeConnections::default();
    while !cx.is_ending() {
        let response = sessions.call_any_node(cx, random, Connection::init_producer_id);
        if let Some(id) = response.await {
            return Some(id);
        }
        cx.random_pause(random).await;
    }

    None
}
