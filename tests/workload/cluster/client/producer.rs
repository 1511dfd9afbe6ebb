//! An idempotent producer, which uses no transactions.

use corelog_base::{ProducerId, Random};
use corelog_history::Process;
use corelog_simkafka::Connection;

use super::context::Context;
use super::sender::Sender;
use super::sessions::Sessions;

/// Runs an idempotent producer until the faults are healed, and then until every queued batch has
/// an outcome.
pub(in crate::cluster) async fn produce_idempotently(
    cx: Context,
    process: Process,
    mut random: Random,
) {
    let Some(id) = producer_id(&cx, &mut random).await else {
        return;
    };
    let mut sender = Sender::new(cx.clone(), process, random, id);
    loop {
        if !cx.is_ending() {
            for _ in 0..sender.random.below(4) {
                let key = cx.any_key(&mut sender.random);
                sender.write(key);
            }
        } else if sender.is_done() {
            return;
        }
        sender.turn().await;
        cx.rest(&mut sender.random).await;
    }
}

/// Requests a new producer id until a node grants one. Returns `None` if the run ends first.
async fn producer_id/*>init_producer_id*/(cx: &Context, random: &mut Random) -> Option<ProducerId> {
    let mut sessions = Sessions::default();
    while !cx.is_ending() {
        let response = sessions.ask_any(cx, random, Connection::init_producer_id);
        if let Some(id) = response.await {
            return Some(id);
        }
        cx.rest(random).await;
    }
    None
}
