//! Serves the status page's list of topics, and one topic's stats, settings and groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use corelog_cluster::{ConfigSource, Image, LEVEL_OF_LOOKUPS, Partition, Topic};
use corelog_front::Viewer;
use corelog_metrics::{Node, Resource, Status};
use serde::Serialize;
use serde_json::{Value, json};

use super::breakdown::{Backlog, Load};
use super::browse::topic;
use super::desk::Desk;
use super::listing::{Listing, UNPAGED_MAX};
use super::lookup::Lookup;
use super::refusal::Refusal;
use super::survey::gaps;

/// A topic with its rates and size, as the status page shows it. `None` means that a value is
/// unknown or hidden from the viewer.
#[derive(Serialize)]
struct Row/*>TopicRow*/<'a> {
    name: &'a str,
    /// The number of partitions.
    partitions: u32,
    /// The replication factor.
    replicas: usize,
    in_records_per_second: Option<u64>,
    in_bytes_per_second: Option<u64>,
    out_bytes_per_second: Option<u64>,
    size_bytes: Option<u64>,
}

impl Desk {
    /// Serves `/api/topics`: one page of the topics that the viewer may describe.
    pub(crate) async fn topics/*>list_topics*/(&self, viewer: &Viewer, query: Listing) -> Result<Value, Refusal> {
        let snapshot = self.surveyed().await?;
        let (status, image) = &*snapshot;
        let permissions = self.permissions(image, viewer)?;
        permissions.describe_cluster("/api/topics")?;
        let visible = status
            .topics
            .iter()
            .filter(|stats| permissions.may_describe(Resource::Topic(&stats.name)));
        let rows = visible.filter_map(|stats| {
            Some(Row::new(
                status,
                image,
                image.topic_named(&stats.name)?,
                Some(stats),
            ))
        });
        let mut page = query.page(
            rows.collect::<Vec<Row<'_>>>(),
            |row| row.name,
            &[
                ("in_bytes_per_second", |row| {
                    row.in_bytes_per_second.map(i128::from)
                }),
                ("in_records_per_second", |row| {
                    row.in_records_per_second.map(i128::from)
                }),
                ("out_bytes_per_second", |row| {
                    row.out_bytes_per_second.map(i128::from)
                }),
                ("size_bytes", |row| row.size_bytes.map(i128::from)),
                ("partitions", |row| Some(row.partitions.into())),
                ("replicas", |row| Some(row.replicas as i128)),
            ],
            |row| json!(row),
        )?;
        page["gaps"] = gaps(status, image.level()).into();
        Ok(page)
    }

    /// Serves `/api/topic`: a topic's stats, non-default settings and consuming groups, as far as
    /// the viewer's ACLs allow.
    pub(crate) async fn topic/*>describe_topic*/(&self, viewer: &Viewer, name: &str) -> Result<Value, Refusal> {
        let image = self.image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.describe_topic(name, "/api/topic")?;
        let topic = topic(&image, name)?;
        let responses = self.look_up(&image, Lookup::Readers(topic.id.0)).await?;
        let snapshot = self.surveyed().await?;
        let stats = snapshot.0.topics.iter().find(|stats| stats.name == name);
        let stats = stats.filter(|_| permissions.may_describe_cluster());
        let mut groups = BTreeMap::new();
        for (id, lag) in responses.found.values().flat_map(|response| &response.readers) {
            if permissions.may_describe(Resource::Group(id)) {
                let total_lag = groups.entry(id).or_insert(Backlog::ZERO);
                *total_lag = total_lag.plus(*lag);
            }
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, lag)| Reverse(lag.lag_records));
        let listed = groups.iter().take(UNPAGED_MAX).map(|(id, lag)| {
            json!({ "id": id, "lag_records": lag.lag_records, "lag_seconds": lag.lag_seconds })
        });
        Ok(json!({
            "topic": Row::new(&snapshot.0, &image, topic, stats),
            "settings": permissions.may_describe_configs(name).then(|| settings(&image, topic)),
            "groups": Vec::from_iter(listed),
            "group_count": groups.len(),
            "gaps": responses.gaps,
        }))
    }

    /// Adds rates and sizes to the JSON rows of consecutive partitions, starting at index `first`.
    /// The values are null for a partition whose leader has not responded.
    pub(super) async fn add_loads/*>add_partition_loads*/(
        &self,
        image: &Image,
        topic: &Topic,
        first: usize,
        rows: &mut [Value],
    ) {
        let index = |index: usize| i32::try_from(index).unwrap_or(i32::MAX);
        let partitions = index(first)..index(first.saturating_add(rows.len()));
        let responses = self
            .look_up(image, Lookup::Loads(topic.id.0, partitions.clone()))
            .await
            .unwrap_or_default();
        for (index, row) in partitions.zip(rows) {
            // Sum the rates over all nodes, because followers serve consumers too.
            let loads = responses
                .found
                .values()
                .filter_map(|response| response.loads.get(&index));
            // Only the leader reports a size, so without one the rates would be incomplete.
            let size = loads.clone().find_map(|load| load.size_bytes);
            let sum = |rate: fn(&Load) -> f64| {
                size.map(|_| loads.clone().map(rate).sum::<f64>().round() as u64)
            };
            row["in_records_per_second"] = sum(|load| load.in_records).into();
            row["in_bytes_per_second"] = sum(|load| load.in_bytes).into();
            row["out_bytes_per_second"] = sum(|load| load.out_bytes).into();
            row["size_bytes"] = size.into();
        }
    }
}

impl<'a> Row<'a> {
    /// Builds a topic's row. Omits `stats` unless they cover every partition.
    fn new(
        status: &Status,
        image: &Image,
        topic: &'a Topic,
        stats: Option<&corelog_metrics::Topic>,
    ) -> Self {
        let stats = stats.filter(|_| {
            topic
                .partitions()
                .iter()
                .all(|partition| is_measured(status, partition))
        });
        // The reports of earlier versions count no records.
        let has_record_counts = status.nodes.len() == 1 || image.level() >= LEVEL_OF_LOOKUPS;
        Self {
            name: &topic.name,
            partitions: topic.partition_count(),
            replicas: topic.replication(),
            in_records_per_second: stats
                .filter(|_| has_record_counts)
                .map(|stats| stats.in_records_per_second),
            in_bytes_per_second: stats.map(|stats| stats.in_bytes_per_second),
            out_bytes_per_second: stats.map(|stats| stats.out_bytes_per_second),
            size_bytes: stats.map(|stats| stats.size_bytes),
        }
    }
}

/// Returns whether a partition's stats are complete: at least one replica is on a reachable node,
/// and all such nodes have reported.
fn is_measured(status: &Status, partition: &Partition) -> bool {
    let hosts_live_replica = |node: &&Node| {
        node.is_reachable && partition.replicas.iter().any(|replica| replica.node.0 == node.id)
    };
    let mut running = status.nodes.iter().filter(hosts_live_replica).peekable();
    running.peek().is_some() && running.all(|node| node.figures.is_some())
}

/// Returns, as JSON, the topic's settings that differ from the built-in default or from the value
/// that the topic would inherit.
fn settings/*>non_default_settings*/(image: &Image, topic: &Topic) -> Vec<Value> {
        let empty_image = Image::default();
        let inherited = image.describe_topic_of(&Default::default());
        let built_in = empty_image.describe_topic_of(&Default::default());
    let configs = image
        .describe_topic(topic)
        .into_iter()
        .zip(inherited)
        .zip(built_in);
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
