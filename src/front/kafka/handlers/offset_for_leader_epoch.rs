//! OffsetForLeaderEpoch: returns where an epoch ends, so that a consumer can detect that the log
//! was truncated below its position (KIP-320).

use corelog_base::LeaderEpoch;
use corelog_broker::EpochPart;
use corelog_wire::kafka::{
    EpochEndOffset, ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};

use super::super::call::{Call, Fault, Malformed};
use super::parts::{good, key_of, merge};
use crate::connection::Reply;
use crate::operation::ask_leaders;

/// Handles OffsetForLeaderEpoch: returns the end offset of the requested epoch in each partition.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = OffsetForLeaderEpochRequest::decode(call.version, call.body())?;
    let mut parts = Vec::new();
    for topic in request.topics.iter() {
        for partition in topic.partitions.iter() {
            let current = partition.current_leader_epoch;
            let key = key_of(call, topic.topic, partition.partition);
            parts.push(key.map_err(Fault::from).map(|key| EpochPart {
                key,
                current: (current >= 0).then_some(LeaderEpoch(current)),
                asked: LeaderEpoch(partition.leader_epoch),
            }));
        }
    }
    let broker = &call.context.broker;
    let query = async |parts| broker.epoch_ends(parts).await;
    let results = ask_leaders(broker, good(&parts), |part| part.key, query).await;
    let mut results = merge(parts, results).into_iter();
    let topics = request
        .topics
        .iter()
        .map(|topic| OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions: topic
                .partitions
                .iter()
                .zip(&mut results)
                .map(|(partition, result)| match result {
                    Ok(epoch_end) => EpochEndOffset {
                        error_code: ErrorCode::NONE,
                        partition: partition.partition,
                        leader_epoch: epoch_end.epoch.0,
                        end_offset: epoch_end.end.0,
                    },
                    Err(api_error) => EpochEndOffset {
                        error_code: api_error.code,
                        partition: partition.partition,
                        ..Default::default()
                    },
                })
                .collect(),
        });
    Ok(call.reply(&OffsetForLeaderEpochResponse {
        topics: topics.collect(),
        ..Default::default()
    }))
}
