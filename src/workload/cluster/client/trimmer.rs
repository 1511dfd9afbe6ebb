//! Deletes records from the front, now and then.

use std::time::Duration;

use corelog_base::{Offset, Random};
use corelog_history::{Action, Outcome, Process};
use corelog_rt::Runtime;

use super::sessions::Sessions;
use super::shop::{PATIENCE, Shop};

pub(in crate::cluster) async fn trim(shop: Shop, process: Process, mut random: Random) {
    let mut sessions = Sessions::default();
    while !shop.is_ending() {
        let pause = Duration::from_millis(random.below(3000));
        shop.rt.sleep(pause).await;
        let key = shop.any_key(&mut random);
        if shop.is_compacted(key) {
            // The broker refuses it.
            continue;
        }
        let sent = shop.history.with(|h| h.highest_acknowledged(key));
        let before = random.below(sent.max(0) as u64 + 1) as i64;
        let id = shop.invoke(process, Action::Trim { key, before });
        let (node, partition) = (shop.pick(key, &mut random), shop.partition(key));
        let asked = sessions.ask(&shop, &node, |to| {
            to.delete_records(partition, Offset(before), PATIENCE)
        });
        let outcome = match asked.await.map(|answer| answer.told) {
            Some(Ok(())) => Outcome::Done,
            _ => Outcome::Unknown,
        };
        shop.complete(id, outcome);
    }
}
