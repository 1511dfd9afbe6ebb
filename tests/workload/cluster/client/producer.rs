//! An idempotent producer, which uses no transactions.

use corelog_base::Random;
use corelog_history::Process;

use super::context::Context;
use super::sender::Sender;

/// Writes until the cluster is healed; then every batch must get its answer.
pub(in crate::cluster) async fn produce_idempotently(
    cx: Context,
    process: Process,
    mut random: Random,
) {
    let Some(id) = cx.producer_id(&mut random).await else {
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
