//! Blocking administrative calls in Kafka's protocol, which are made around a measurement.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{NodeId, Offset};
use corelog_client::{
    Client, ClientOptions, ConfigResource, Isolation, NewTopic, TopicFilter, TopicPartition,
};
use corelog_metrics::{ClusterOverview, StatusDetail};
use corelog_wire::kafka::ErrorCode;
use tokio::runtime::Runtime;

use super::CLIENT_ID;
use super::discovery::{fetch_spans, wait_for_new_topic};
use crate::connection::runtime::new_runtime;
use crate::driver::assignment::PartitionSpan;
use crate::payload::has_foreign_record;
use crate::{BenchTarget, BrokerPhases, ClusterDescription, Error};

/// The time limit of a request whose result only adds to a report.
const OPTIONAL_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The bytes that are read at each end of a partition to find out who wrote it.
const SAMPLE_BYTES: u32 = 64 << 10;
/// How often a new topic may be reported as unknown. A busy broker learns of it late.
const UNKNOWN_TOPIC_TRIES: u32 = 20;
/// The broker's setting for the time until the files of a deleted topic are removed.
pub(crate) const DELETE_DELAY_SETTING: &str = "log.segment.delete.delay.ms";
/// The broker's setting for the time between two retention checks.
pub(crate) const RETENTION_CHECK_SETTING: &str = "log.retention.check.interval.ms";
/// The settings of Apache Kafka that a report shows.
const REPORTED_SETTINGS: [&str; 6] = [
    "inter.broker.protocol.version",
    "num.io.threads",
    "num.network.threads",
    "num.replica.fetchers",
    DELETE_DELAY_SETTING,
    RETENTION_CHECK_SETTING,
];

/// A client with its own runtime, which runs only during a call.
pub(crate) struct KafkaAdmin {
    client: Client,
    runtime: Runtime,
}

impl KafkaAdmin {
    /// Connects to the cluster of `target`.
    pub(crate) fn connect(target: &BenchTarget) -> Result<Self, Error> {
        let options =
            ClientOptions { unknown_topic_tries: UNKNOWN_TOPIC_TRIES, ..ClientOptions::default() };
        Self::connect_with(target, options)
    }

    /// Connects without retries, to a cluster that the run may have taken down.
    pub(crate) fn connect_once(target: &BenchTarget) -> Result<Self, Error> {
        let options = ClientOptions {
            connect_timeout: OPTIONAL_CALL_TIMEOUT,
            request_timeout: OPTIONAL_CALL_TIMEOUT,
            retry_for: Duration::ZERO,
            ..ClientOptions::default()
        };
        Self::connect_with(target, options)
    }

    fn connect_with(target: &BenchTarget, mut options: ClientOptions) -> Result<Self, Error> {
        let runtime = new_runtime()?;

        options.client_id = CLIENT_ID.to_owned();
        let connect = Client::connect_secure(&target.bootstrap, options, target.security.clone());
        let client = runtime.block_on(connect)?;
        Ok(Self { client, runtime })
    }

    /// Returns the result of `call`, or `None` if it fails or takes too long.
    fn optional<T, E>(&self, call: impl Future<Output = Result<T, E>>) -> Option<T> {
        let limited = async { tokio::time::timeout(OPTIONAL_CALL_TIMEOUT, call).await };
        self.runtime.block_on(limited).ok()?.ok()
    }

    /// Returns corelog's status, or `None` from another broker or without permission.
    fn status(&self) -> Option<ClusterOverview> {
        self.optional(self.client.status(StatusDetail::Metrics))?
    }

    /// Describes the cluster, and omits whatever it does not report.
    pub(crate) fn describe_cluster(&self) -> Result<ClusterDescription, Error> {
        let metadata = self.runtime.block_on(self.client.metadata(TopicFilter::None))?;
        let mut cluster = ClusterDescription {
            cluster_id: metadata.cluster_id,
            node_count: Some(metadata.brokers.len()),
            ..ClusterDescription::default()
        };

        if let Some(status) = self.status() {
            cluster.is_corelog = true;
            for node in status.nodes {
                cluster.versions.extend(node.version);
                cluster.cores.extend(node.figures.map(|figures| figures.cores.len()));
            }
        } else if let Some(node) = metadata.brokers.keys().next() {
            cluster.settings = self.reported_settings(*node);
        }
        Ok(cluster)
    }

    /// Returns a broker's tuning. Its `metadata.version` is the only sign of Kafka's release.
    fn reported_settings(&self, node: NodeId) -> BTreeMap<String, String> {
        let entries = self.optional(self.client.describe_configs(&ConfigResource::Broker(node)));
        let mut settings: BTreeMap<String, String> = entries
            .into_iter()
            .flatten()
            .filter(|entry| REPORTED_SETTINGS.contains(&entry.name.as_str()))
            .filter_map(|entry| Some((entry.name, entry.value?)))
            .collect();

        let name = "metadata.version";
        let feature = self.optional(self.client.describe_feature(node, name)).flatten();
        if let Some(level) = feature.and_then(|feature| feature.finalized) {
            settings.insert(name.to_owned(), format!("feature level {level}"));
        }
        settings
    }

    /// Returns where recent produce requests spent their time, if the cluster reports it.
    pub(crate) fn produce_phases(&self) -> Option<BrokerPhases> {
        let status = self.status()?;
        Some(BrokerPhases {
            node: status.slowest_node?,
            queue_us: status.phases.queue_us,
            hop_us: status.phases.hop_us,
            flush_us: status.phases.flush_us,
            replication_us: status.phases.replication_us,
            send_us: status.phases.send_us,
            total_us: status.produce.p99_us,
        })
    }

    /// Returns the free disk space of the broker that has least, if any broker reports it.
    pub(crate) fn free_bytes_min(&self) -> Option<u64> {
        let metadata = self.optional(self.client.metadata(TopicFilter::None))?;
        let free = metadata.brokers.keys().filter_map(|node| {
            let dirs = self.optional(self.client.describe_log_dirs(*node))?;
            dirs.iter().filter_map(|dir| dir.usable_bytes).reduce(u64::saturating_add)
        });
        free.min()
    }

    /// Checks that the cluster would create the topic of `target` with `configs`.
    pub(crate) fn validate_topic(
        &self,
        target: &BenchTarget,
        configs: &[(String, String)],
    ) -> Result<(), Error> {
        let topics = [new_topic(target, configs)];
        for (_, outcome) in self.runtime.block_on(self.client.create_topics(&topics, true))? {
            outcome?;
        }
        Ok(())
    }

    /// Creates the topic of `target` with `configs`, and waits until all its leaders respond.
    pub(crate) fn create_topic(
        &self,
        target: &BenchTarget,
        configs: &[(String, String)],
    ) -> Result<(), Error> {
        let topics = [new_topic(target, configs)];
        for (_, outcome) in self.runtime.block_on(self.client.create_topics(&topics, false))? {
            outcome?;
        }
        self.runtime.block_on(wait_for_new_topic(&self.client, &target.topic))?;
        self.all_spans(target).map(drop)
    }

    /// Deletes the topics. One that does not exist counts as deleted.
    pub(crate) fn delete_topics(&self, names: &[String]) -> Result<(), Error> {
        let names = Vec::from_iter(names.iter().map(String::as_str));
        for (_, outcome) in self.runtime.block_on(self.client.delete_topics(&names))? {
            if let Err(error) = outcome
                && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Returns how many records have been deleted from the topic of `target` since its creation.
    pub(crate) fn deleted_records(&self, target: &BenchTarget) -> Option<u64> {
        let spans = self.optional(fetch_spans(&self.client, target))?;
        spans.iter().map(|span| u64::try_from(span.first.0).ok()).sum()
    }

    /// Returns the offsets of all partitions of the topic, even of those that a run doesn't use.
    fn all_spans(&self, target: &BenchTarget) -> Result<Vec<PartitionSpan>, Error> {
        self.runtime.block_on(async {
            let topics = self.client.topics(TopicFilter::Named(&[&target.topic])).await?;
            let count = topics.get(&target.topic).map_or(0, |topic| topic.partitions.len());
            fetch_spans(&self.client, &target.with_partitions(count)).await
        })
    }

    /// Returns whether a partition starts or ends with records that the benchmark did not write.
    ///
    /// # Errors
    /// If the topic cannot be read.
    pub(crate) fn has_foreign_records(&self, target: &BenchTarget) -> Result<bool, Error> {
        for span in self.all_spans(target)? {
            let partition = TopicPartition::new(&target.topic, span.index);
            for offset in span.outer_offsets() {
                if self.is_foreign_at(&partition, offset)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn is_foreign_at(&self, partition: &TopicPartition, offset: Offset) -> Result<bool, Error> {
        let fetch = self.client.fetch_raw(partition, offset, Isolation::Uncommitted, SAMPLE_BYTES);
        match self.runtime.block_on(fetch) {
            Ok(data) => has_foreign_record(&data.batches),
            // Retention has just deleted the record.
            Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn new_topic(target: &BenchTarget, configs: &[(String, String)]) -> NewTopic {
    NewTopic {
        name: target.topic.clone(),
        partitions: Some(target.partitions),
        replicas: target.replicas,
        configs: configs.to_vec(),
    }
}
