//! A producer without idempotence: it sends each batch once.

use std::time::Duration;

use corelog_base::{Offset, Random};
use corelog_history::{Action, Outcome, Process};
use corelog_record::ProducerState;
use corelog_simkafka::{Acks, ErrorCode, Produce, Refusal};

use super::context::Context;
use super::sender::random_shape;
use super::sessions::Sessions;
use crate::batch::{Kind, value_batch};

/// Sends requests with batches for some partitions.
pub(in crate::cluster) async fn produce(cx: Context, process: Process, mut random: Random) {
    let mut sessions = Sessions::default();
    while !cx.is_ending() {
        let mut operations = Vec::new();
        let mut request = Produce {
            acks: if random.chance(500) {
                Acks::Leader
            } else {
                Acks::All
            },
            timeout: Duration::from_secs(1 + random.below(4)),
            within: None,
            batches: Vec::new(),
        };
        let first = cx.any_key(&mut random);
        let node = cx.pick(first, &mut random);
        let others = cx.all_keys().into_iter();
        let keys = others.filter(|key| *key == first || random.chance(200));
        for key in keys.collect::<Vec<_>>() {
            let (count, padding) = random_shape(&mut random);
            let values = cx.values(count);
            let kind = Kind {
                producer: ProducerState::NONE,
                is_transactional: false,
                has_keys: cx.is_compacted(key),
            };
            let batch = value_batch(&values, &kind, cx.rt.wall(), padding);
            request.batches.push((cx.partition(key), batch.freeze()));
            let send = Action::Send {
                key,
                values,
                within: None,
            };
            operations.push(cx.invoke(process, send));
        }
        match sessions.ask(&cx, &node, |to| to.produce(&request)).await {
            Some(answer) => {
                for (operation, told) in operations.into_iter().zip(answer.told) {
                    cx.complete_at(answer.at, operation, outcome(told));
                }
            }
            None => {
                for operation in operations {
                    cx.complete(operation, Outcome::Unknown);
                }
            }
        }
        // The next connection may lead to another core.
        if random.chance(100) {
            sessions.close(node.id);
        }
        cx.rest(&mut random).await;
    }
}

fn outcome(told: Result<Offset, Refusal>) -> Outcome {
    match told.map_err(|refusal| refusal.code) {
        Ok(base) => Outcome::Sent { base: base.0 },
        // Refused before anything was appended.
        Err(
            ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID,
        ) => Outcome::Failed,
        Err(code) => {
            assert!(code.is_retriable(), "a plain producer is told: {code}");
            Outcome::Unknown
        }
    }
}
