//! Serves the status page's list of topics, and one topic's stats, settings and groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use corelog_cluster::{ConfigSource, MetadataImage, PartitionRegistration, TopicImage};
use corelog_front::ClientIdentity;
use corelog_metrics::{ClusterOverview, NodeOverview, StatusResource};
use serde::Serialize;
use serde_json::{Value, json};

use super::breakdown::{ConsumerLag, PartitionLoad};
use super::browse::find_topic;
use super::collector::{StatusSnapshot, missing_stats_notes};
use super::error::StatusError;
use super::health::TopicHealth;
use super::listing::{ListQuery, UNPAGED_ROWS_MAX};
use super::lookup::LookupRequest;
use super::service::StatusService;

/// A topic with its rates and size, as the status page shows it. `None` means that a value is
/// unknown or hidden from the viewer.
#[derive(Serialize)]
struct TopicRow<'a> {
    name: &'a str,
    /// The number of partitions.
    partitions: u32,
    /// The replication factor.
    replicas: usize,
    health: TopicHealth,
    in_records_per_second: Option<u64>,
    in_bytes_per_second: Option<u64>,
    out_bytes_per_second: Option<u64>,
    size_bytes: Option<u64>,
}

impl StatusService {
    /// Serves `/api/topics`: one page of the topics that the viewer may describe.
    pub(crate) async fn list_topics(
        &self,
        viewer: &ClientIdentity,
        query: ListQuery,
    ) -> Result<Value, StatusError> {
        let snapshot = self.status_snapshot().await?;
        let StatusSnapshot { status, image, .. } = &*snapshot;
        let permissions = self.permissions(image, viewer)?;
        permissions.require_describe_cluster("/api/topics")?;

        let visible = status
            .topics
            .iter()
            .filter(|stats| permissions.may_describe(StatusResource::Topic(&stats.name)));
        let rows = visible.filter_map(|stats| {
            Some(TopicRow::new(&snapshot, image.topic_named(&stats.name)?, Some(stats)))
        });

        let mut page = query.select_page(
            rows.collect::<Vec<TopicRow<'_>>>(),
            |row| row.name,
            &[
                ("in_bytes_per_second", |row| row.in_bytes_per_second.map(i128::from)),
                ("in_records_per_second", |row| row.in_records_per_second.map(i128::from)),
                ("out_bytes_per_second", |row| row.out_bytes_per_second.map(i128::from)),
                ("size_bytes", |row| row.size_bytes.map(i128::from)),
                ("partitions", |row| Some(row.partitions.into())),
                ("replicas", |row| Some(row.replicas as i128)),
                ("health", |row| Some(row.health.severity())),
            ],
            |row| json!(row),
        )?;

        page["gaps"] = missing_stats_notes(status).into();
        Ok(page)
    }

    /// Serves `/api/topic`: a topic's stats, settings and consuming groups, as far as the viewer's
    /// ACLs allow.
    pub(crate) async fn describe_topic(
        &self,
        viewer: &ClientIdentity,
        name: &str,
    ) -> Result<Value, StatusError> {
        let image = self.fetch_image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.require_describe_topic(name, "/api/topic")?;

        let topic = find_topic(&image, name)?;
        let responses = self.look_up(&image, LookupRequest::Readers(topic.id.0)).await?;
        let snapshot = self.status_snapshot().await?;
        let stats = snapshot.status.topics.iter().find(|stats| stats.name == name);
        let stats = stats.filter(|_| permissions.may_describe_cluster());

        let mut groups = BTreeMap::new();
        for (id, lag) in responses.by_node.values().flat_map(|response| &response.readers) {
            if permissions.may_describe(StatusResource::Group(id)) {
                let total_lag = groups.entry(id).or_insert(ConsumerLag::ZERO);
                *total_lag = total_lag.combine(*lag);
            }
        }

        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, lag)| Reverse(lag.lag_records));
        let listed = groups.iter().take(UNPAGED_ROWS_MAX).map(|(id, lag)| {
            json!({
                "id": id,
                "lag_records": lag.lag_records,
                "lag_seconds": lag.lag_seconds,
                "is_age_partial": lag.is_age_partial,
            })
        });

        Ok(json!({
            "topic": TopicRow::new(&snapshot, topic, stats),
            "settings": permissions.may_describe_configs(name).then(|| non_default_settings(&image, topic)),
            "effective_settings": permissions.may_describe_configs(name).then(|| effective_settings(&image, topic)),
            "groups": Vec::from_iter(listed),
            "group_count": groups.len(),
            "gaps": responses.failures,
        }))
    }

    /// Adds rates and sizes to the JSON rows of consecutive partitions, starting at index `first`.
    /// The values are null for a partition whose leader has not responded.
    pub(super) async fn add_partition_loads(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        first: usize,
        rows: &mut [Value],
    ) {
        let index = |index: usize| i32::try_from(index).unwrap_or(i32::MAX);
        let partitions = index(first)..index(first.saturating_add(rows.len()));
        let responses = self
            .look_up(image, LookupRequest::Loads(topic.id.0, partitions.clone()))
            .await
            .unwrap_or_default();

        for (index, row) in partitions.zip(rows) {
            // Sum the rates over all nodes, because followers serve consumers too.
            let loads =
                responses.by_node.values().filter_map(|response| response.loads.get(&index));
            // Only the leader reports a size, so without one the rates would be incomplete.
            let size = loads.clone().find_map(|load| load.size_bytes);
            let sum = |rate: fn(&PartitionLoad) -> f64| {
                size.map(|_| loads.clone().map(rate).sum::<f64>().round() as u64)
            };

            row["in_records_per_second"] = sum(|load| load.in_records).into();
            row["in_bytes_per_second"] = sum(|load| load.in_bytes).into();
            row["out_bytes_per_second"] = sum(|load| load.out_bytes).into();
            row["size_bytes"] = size.into();
        }
    }
}

impl<'a> TopicRow<'a> {
    /// Builds a topic's row. Omits `stats` unless they cover every partition.
    fn new(
        snapshot: &StatusSnapshot,
        topic: &'a TopicImage,
        stats: Option<&corelog_metrics::TopicOverview>,
    ) -> Self {
        let status = &snapshot.status;
        let stats = stats
            .filter(|_| topic.partitions().iter().all(|partition| is_measured(status, partition)));

        Self {
            name: &topic.name,
            partitions: topic.partition_count(),
            replicas: topic.replication_factor(),
            health: snapshot.topic_health.get(&topic.name).copied().unwrap_or_default(),
            in_records_per_second: stats.map(|stats| stats.in_records_per_second),
            in_bytes_per_second: stats.map(|stats| stats.in_bytes_per_second),
            out_bytes_per_second: stats.map(|stats| stats.out_bytes_per_second),
            size_bytes: stats.map(|stats| stats.size_bytes),
        }
    }
}

/// Returns whether a partition's stats are complete: at least one replica is on a reachable node,
/// and all such nodes have reported.
fn is_measured(status: &ClusterOverview, partition: &PartitionRegistration) -> bool {
    let hosts_live_replica = |node: &&NodeOverview| {
        node.is_reachable && partition.replicas.iter().any(|replica| replica.node.0 == node.id)
    };
    let mut running = status.nodes.iter().filter(hosts_live_replica).peekable();
    running.peek().is_some() && running.all(|node| node.figures.is_some())
}

/// Returns each setting of the topic as JSON, with its effective value and its source.
fn effective_settings(image: &MetadataImage, topic: &TopicImage) -> Vec<Value> {
    let settings = image.describe_topic(topic).into_iter().map(|config| {
        let broker_setting = config.synonyms.first().map(|synonym| synonym.name);
        let (source, inherited_from) = match config.source {
            ConfigSource::DynamicTopic => ("topic", None),
            ConfigSource::DynamicBroker => ("broker", broker_setting),
            ConfigSource::DynamicDefaultBroker => ("cluster", broker_setting),
            ConfigSource::StaticBroker => ("file", broker_setting),
            // A topic inherits nothing from groups or loggers.
            ConfigSource::Default
            | ConfigSource::DynamicGroup
            | ConfigSource::DynamicBrokerLogger => ("default", None),
        };

        json!({
            "name": config.name,
            "value": config.value,
            "source": source,
            "inherited_from": inherited_from,
            "documentation": config.documentation,
        })
    });
    settings.collect()
}

/// Returns, as JSON, the topic's settings that differ from the built-in default or from the value
/// that the topic would inherit.
fn non_default_settings(image: &MetadataImage, topic: &TopicImage) -> Vec<Value> {
    let empty_image = MetadataImage::default();
    let inherited_configs = image.describe_topic_with_configs(&Default::default());
    let built_in_configs = empty_image.describe_topic_with_configs(&Default::default());
    let configs =
        image.describe_topic(topic).into_iter().zip(inherited_configs).zip(built_in_configs);

    let differing = configs.filter_map(|((effective, inherited), built_in)| {
        let default = [inherited.value, built_in.value]
            .into_iter()
            .find(|value| *value != effective.value)?;
        let set_on = match effective.source {
            ConfigSource::Default => return None,
            ConfigSource::DynamicTopic => "topic",
            _ => "brokers",
        };
        Some(json!({
            "name": effective.name,
            "value": effective.value,
            "default": default,
            "set_on": set_on,
            "documentation": effective.documentation,
        }))
    });
    differing.collect()
}
