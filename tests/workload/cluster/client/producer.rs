//! An idempotent producer, which uses no transactions.

use corelog_base::{ProducerId, Random};
use corelog_history::Process;
use corelog_simkafka::Connection;

use super::context::Context;
use super::sender::Sender;
use super::sessions::Sessions;

/// Writes until the cluster is healed; then every batch must get its answer.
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

/// An id that nobody else has; None if the cluster is healed before anybody has given one.
async fn producer_id(cx: &Context, random: &mut Random) -> Option<ProducerId> {
    let mut sessions = Sessions::default();
    while !cx.is_ending() {
        let asked = sessions.ask_any(cx, random, Connection::init_producer_id);
        if let Some(id) = asked.await {
            return Some(id);
        }
        cx.rest(random).await;
    }
    None
}
