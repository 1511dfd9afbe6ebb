//! A producer that sends one batch again and again. It costs little, and keeps no history.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{PartitionIndex, TimestampMs};
use corelog_client::{Client, Options, TopicFilter};
use corelog_record::{BatchBuilder, Codec};
use corelog_wire::kafka::{PartitionProduceData, ProduceRequest, TopicProduceData};
use tokio::task::JoinSet;

use crate::pause;

const RETRY_AFTER: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) client: &'static str,
    pub(crate) topic: &'static str,
    pub(crate) codec: Codec,
    /// Of one batch.
    pub(crate) records: usize,
    pub(crate) value_bytes: usize,
    /// Per partition. Each waits for `pause` after its answer.
    pub(crate) in_flight: usize,
    pub(crate) pause: Duration,
}

impl Traffic {
    /// Writes to these partitions until `tasks` is dropped. Errors are passed over.
    ///
    /// # Errors
    /// If no broker answers.
    pub(crate) async fn start(
        self,
        brokers: &[String],
        partitions: &[i32],
        tasks: &mut JoinSet<()>,
    ) -> Result<(), String> {
        let options = Options {
            client_id: self.client.to_owned(),
            ..Options::default()
        };
        let client = Client::connect(brokers, options).await;
        let client = client.map_err(|e| e.to_string())?;
        let batch = self.batch()?;
        for partition in partitions {
            for _ in 0..self.in_flight {
                tasks.spawn(self.write(client.clone(), *partition, batch.clone()));
            }
        }
        Ok(())
    }

    fn batch(self) -> Result<Bytes, String> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let now = TimestampMs(i64::try_from(now.as_millis()).unwrap_or(0));
        let mut builder = BatchBuilder::new(self.codec);
        let value = vec![b'.'; self.value_bytes];
        for _ in 0..self.records {
            let pushed = builder.push(now, None, Some(&value), &[]);
            pushed.map_err(|e| e.to_string())?;
        }
        Ok(builder.finish().freeze())
    }

    async fn write(self, client: Client, index: i32, batch: Bytes) {
        loop {
            let known = client.known();
            let topic = known.topics.get(self.topic);
            let leader =
                topic.and_then(|topic| topic.partitions.get(&PartitionIndex(index))?.leader);
            let partition = PartitionProduceData {
                index,
                records: batch.clone().into(),
            };
            let topic = TopicProduceData {
                name: self.topic,
                partition_data: vec![partition].into(),
                ..Default::default()
            };
            let request = ProduceRequest {
                transactional_id: None,
                acks: -1,
                timeout_ms: 5_000,
                topic_data: vec![topic].into(),
            };
            let is_answered = match leader {
                Some(node) => client
                    .call_node(node, 3..=12, &request, Duration::ZERO)
                    .await
                    .is_ok(),
                None => false,
            };
            if !is_answered {
                pause(RETRY_AFTER).await;
                drop(client.metadata(TopicFilter::Named(&[self.topic])).await);
            } else if !self.pause.is_zero() {
                pause(self.pause).await;
            }
        }
    }
}
