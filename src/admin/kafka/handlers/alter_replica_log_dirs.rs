//! AlterReplicaLogDirs: a node has one data directory, so a replica can only be asked to stay there.
//!
//! `kafka-reassign-partitions` asks for that, because its rollback plan names each replica's directory.

use std::path::Path;

use corelog_base::PartitionIndex;
use corelog_front::Reply;
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, ErrorCode,
};

use super::describe_log_dirs::directory;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterReplicaLogDirsRequest::decode(call.version, call.body())?;
    let own = directory(call);
    let mut results = Vec::new();
    for dir in request.dirs.iter() {
        let is_own = Path::new(dir.path) == Path::new(&own);
        for topic in dir.topics.iter() {
            let result = |partition_index| AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: match is_own {
                    false => ErrorCode::LOG_DIR_NOT_FOUND,
                    true if has_replica(call, topic.name, partition_index) => ErrorCode::NONE,
                    // The tool asks again, because the reassignment may not have reached this node yet.
                    true => ErrorCode::REPLICA_NOT_AVAILABLE,
                },
            };
            results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name,
                partitions: topic.partitions.iter().map(result).collect(),
            });
        }
    }
    Ok(call.reply(&AlterReplicaLogDirsResponse {
        results: results.into(),
        ..Default::default()
    }))
}

fn has_replica(call: &Call, topic: &str, index: i32) -> bool {
    let broker = &call.context.broker;
    broker.image(|image| {
        let topic = image.topic_named(topic);
        let partition = topic.and_then(|topic| topic.partition(PartitionIndex(index)));
        partition.is_some_and(|p| p.members().any(|member| member.node == broker.node()))
    })
}
