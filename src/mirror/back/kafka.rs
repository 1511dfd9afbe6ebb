//! Connections to Kafka's leaders, its topics, and its permissions.

use std::collections::BTreeMap;

use corelog_base::{MirrorCause, NodeId, PartitionIndex, TimestampMs};
use corelog_client::{
    Client, Connection, Error as ClientError, MirroredTopic, TopicFilter, TopicPartition,
};
use corelog_record::{BatchBuilder, Codec};
use corelog_wire::kafka::ErrorCode;

use super::piece::Piece;
use crate::{Error, Kind, Sides};

/// Checks that Kafka would take records and markers for this topic. Nothing is written: both requests name a partition
/// that cannot exist, and Kafka checks permissions first.
///
/// # Errors
/// Names the missing permission, or why Kafka cannot be asked.
pub async fn check(sides: &Sides, topic: &str) -> Result<(), Error> {
    if sides.source_has_roles {
        return Ok(());
    }
    let kafka = &sides.source;
    kafka
        .topics(TopicFilter::Named(&[topic]))
        .await
        .map_err(at_kafka)?;
    let first = TopicPartition::new(topic, PartitionIndex(0));
    let leader = Leaders::default().of(kafka, &first).await?;
    let nowhere = TopicPartition::new(topic, PartitionIndex(i32::MAX));
    let passed = |outcome: Result<(), ClientError>| match outcome {
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(()),
        outcome => outcome.map_err(|mut error| {
            error.context = format!("topic '{topic}'");
            at_kafka(error)
        }),
    };
    let mut batch = BatchBuilder::new(Codec::None);
    batch
        .push(TimestampMs(0), None, None, &[])
        .expect("an empty record fits a batch");
    passed(
        leader
            .produce_raw(&nowhere, batch.finish().freeze())
            .await
            .map(drop),
    )?;
    let producer = kafka.init_producer().await.map_err(at_kafka)?;
    passed(leader.write_abort_markers(&nowhere, producer, 1).await)
}

/// At most one connection per broker. They have one user at a time, so no request waits behind another.
#[derive(Default)]
pub(super) struct Leaders(BTreeMap<NodeId, Connection>);

impl Leaders {
    pub(super) async fn of(
        &mut self,
        kafka: &Client,
        at: &TopicPartition,
    ) -> Result<Connection, Error> {
        let broker = kafka.known_leader(at).map_err(at_kafka)?;
        let connection = reopened(kafka, self.0.remove(&broker.node), &broker.address())
            .await
            .map_err(at_kafka)?;
        self.0.insert(broker.node, connection.clone());
        Ok(connection)
    }
}

pub(super) async fn reopened(
    client: &Client,
    open: Option<Connection>,
    address: &str,
) -> Result<Connection, ClientError> {
    match open.filter(|open| !open.is_ended() && open.address() == address) {
        Some(open) => Ok(open),
        None => client.open(address).await,
    }
}

/// Refuses if the latest metadata shows another topic of this name.
pub(super) fn check_not_replaced(kafka: &Client, topic: &MirroredTopic) -> Result<(), Error> {
    let known = kafka.known();
    let found = known.topics.get(&topic.name);
    if found.is_some_and(|found| found.error.is_none() && found.id != topic.target.source) {
        let why = "the source's topic was deleted and created again, so there is no way back to it. The records stay here. End it with `corelog mirror end-reverse`";
        return Err(Error::new(Kind::Refused, why));
    }
    Ok(())
}

/// Adds the partitions that Kafka lacks by the latest metadata.
pub(super) async fn add_partitions(kafka: &Client, topic: &MirroredTopic) -> Result<(), Error> {
    let count = topic.partitions.cast_signed();
    let last = PartitionIndex(count - 1);
    let known = kafka.known();
    let found = known
        .topics
        .get(&topic.name)
        .filter(|found| found.error.is_none());
    if found.is_none_or(|found| found.partitions.contains_key(&last)) {
        return Ok(());
    }
    match kafka.create_partitions(&topic.name, count, false).await {
        // That code says that the topic has grown meanwhile.
        Err(error) if error.code() != Some(ErrorCode::INVALID_PARTITIONS) => Err(Error::of(
            error,
            "add partitions at the source, which needs Alter on the topic",
        )),
        _ => Ok(()),
    }
}

/// Kafka has refused the piece before any append, and may take its records in smaller batches.
pub(super) fn wants_smaller(error: &Error, piece: &Piece) -> bool {
    let codes = [
        ErrorCode::MESSAGE_TOO_LARGE,
        ErrorCode::RECORD_LIST_TOO_LARGE,
    ]
    .map(Some);
    piece.count > 1 && matches!(&error.kind, Kind::Client(error) if codes.contains(&error.code()))
}

/// Classifies a failure after which the way back tries again.
pub(super) fn cause_of(error: &Error) -> MirrorCause {
    let Kind::Client(error) = &error.kind else {
        return MirrorCause::Other;
    };
    match error.code() {
        Some(ErrorCode::INVALID_TIMESTAMP) => MirrorCause::TimestampRefused,
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            MirrorCause::Forbidden
        }
        _ => MirrorCause::Other,
    }
}

pub(super) fn at_kafka(error: ClientError) -> Error {
    let context = match error.code() {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            "the way back needs Write on the source's topic"
        }
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            "the way back needs Alter on the source's cluster, or ClusterAction on older versions of Kafka"
        }
        Some(ErrorCode::MESSAGE_TOO_LARGE) => {
            "the way back needs a larger max.message.bytes at the source"
        }
        Some(ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT) => {
            "the way back needs message.format.version 0.11 or later on the source's topic"
        }
        Some(ErrorCode::INVALID_TIMESTAMP) => {
            "the way back needs wider limits in the source's settings message.timestamp.*.max.ms"
        }
        _ => "write back to the source",
    };
    Error::of(error, context)
}

#[cfg(test)]
mod tests {
    use corelog_base::{MirrorReport, Role};

    use super::*;

    #[test]
    fn a_refusal_by_kafka_is_reported_with_its_remedy() {
        for (code, remedy) in [
            (
                ErrorCode::INVALID_TIMESTAMP,
                "Raise message.timestamp.before.max.ms",
            ),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, "needs Write"),
        ] {
            let error = at_kafka(ClientError::broker(code, None, "write"));
            let report = MirrorReport {
                cause: cause_of(&error),
                message: error.to_string(),
                ..MirrorReport::default()
            };
            assert!(report.explain(Role::Writable, "A").contains(remedy));
        }
    }
}
