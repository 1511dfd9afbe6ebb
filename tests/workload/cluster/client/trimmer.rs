//! A client that advances the log start of random partitions.

use std::time::Duration;

use corelog_base::{Offset, Random};
use corelog_history::{Action, Outcome, Process};
use corelog_simkafka::ErrorCode;

use super::context::{ClientContext, REQUEST_TIMEOUT};
use super::sessions::NodeConnections;

/// Sends DeleteRecords for random partitions and offsets until the run ends.
pub(in crate::cluster) async fn run_trimmer(
    cx: ClientContext,
    process: Process,
    mut random: Random,
) {
    let mut sessions = NodeConnections::default();
    while !cx.is_ending() {
        let pause = Duration::from_millis(random.below(3000));
        cx.rt.sleep(pause).await;
        let key = cx.random_key(&mut random);
        if cx.is_compacted(key) {
            // The broker refuses DeleteRecords for a compacted topic.
            continue;
        }
        let acknowledged = cx.history.with(|history| history.highest_acknowledged(key));
        let before = random.below(acknowledged.max(0) as u64 + 1) as i64;
        let node = cx.likely_leader(key, &mut random);
        if sessions.connect(&cx, &node).await.is_none() {
            continue;
        }

        let operation = cx.invoke(process, Action::Trim { key, before });
        let partition = cx.partition(key);
        let call = sessions.call(&cx, &node, |connection| {
            connection.delete_records(partition, Offset(before), REQUEST_TIMEOUT)
        });
        let outcome = match call.await.map(|response| response.body) {
            Some(Ok(())) => Outcome::Done,
            Some(Err(ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => {
                Outcome::Failed
            }
            // A leader that steps down may already have proposed the trim.
            _ => Outcome::Unknown,
        };
        cx.complete(operation, outcome);
    }
}
