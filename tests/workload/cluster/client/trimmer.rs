//! Deletes records from the front, now and then.

use std::time::Duration;

use corelog_base::{Offset, Random};
use corelog_history::{Action, Outcome, Process};

use super::context::{Context, PATIENCE};
use super::sessions::Sessions;

pub(in crate::cluster) async fn trim(cx: Context, process: Process, mut random: Random) {
    let mut sessions = Sessions::default();
    while !cx.is_ending() {
        let pause = Duration::from_millis(random.below(3000));
        cx.rt.sleep(pause).await;
        let key = cx.any_key(&mut random);
        if cx.is_compacted(key) {
            // The broker refuses it.
            continue;
        }
        let sent = cx.history.with(|h| h.highest_acknowledged(key));
        let before = random.below(sent.max(0) as u64 + 1) as i64;
        let id = cx.invoke(process, Action::Trim { key, before });
        let node = cx.pick(key, &mut random);
        let partition = cx.partition(key);
        let asked = sessions.ask(&cx, &node, |to| {
            to.delete_records(partition, Offset(before), PATIENCE)
        });
        let outcome = match asked.await.map(|answer| answer.told) {
            Some(Ok(())) => Outcome::Done,
            _ => Outcome::Unknown,
        };
        cx.complete(id, outcome);
    }
}
