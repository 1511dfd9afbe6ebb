//! An idempotent producer, which uses no transactions.

use corelog_base::Random;
use corelog_history::Process;

use super::sender::Sender;
use super::shop::Shop;

/// Writes until the cluster is healed; then every batch must get its answer.
pub(in crate::cluster) async fn produce_idempotently(
    shop: Shop,
    process: Process,
    mut random: Random,
) {
    let Some(id) = shop.producer_id(&mut random).await else {
        return;
    };
    let mut sender = Sender::new(shop.clone(), process, random, id);
    loop {
        if !shop.is_ending() {
            for _ in 0..sender.random.below(4) {
                let key = shop.any_key(&mut sender.random);
                sender.write(key);
            }
        } else if sender.is_done() {
            return;
        }
        sender.turn().await;
        shop.rest(&mut sender.random).await;
    }
}
