//! The list of all topics, and one topic's figures, settings and groups.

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

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    partitions: u32,
    replicas: usize,
    in_records_per_second: Option<u64>,
    in_bytes_per_second: Option<u64>,
    out_bytes_per_second: Option<u64>,
    size_bytes: Option<u64>,
}

impl Desk {
    pub(crate) async fn topics(&self, viewer: &Viewer, listing: Listing) -> Result<Value, Refusal> {
        let surveyed = self.surveyed().await?;
        let (status, image) = &*surveyed;
        let permissions = self.permissions(image, viewer)?;
        permissions.describe_cluster("/api/topics")?;
        let visible = status
            .topics
            .iter()
            .filter(|sum| permissions.may_describe(Resource::Topic(&sum.name)));
        let rows = visible.filter_map(|sum| {
            Some(Row::new(
                status,
                image,
                image.topic_named(&sum.name)?,
                Some(sum),
            ))
        });
        let mut page = listing.page(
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

    pub(crate) async fn topic(&self, viewer: &Viewer, name: &str) -> Result<Value, Refusal> {
        let image = self.image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.describe_topic(name, "/api/topic")?;
        let topic = topic(&image, name)?;
        let gathered = self.look_up(&image, Lookup::Readers(topic.id.0)).await?;
        let surveyed = self.surveyed().await?;
        let sum = surveyed.0.topics.iter().find(|sum| sum.name == name);
        let sum = sum.filter(|_| permissions.may_describe_cluster());
        let mut groups = BTreeMap::new();
        for (id, lag) in gathered.found.values().flat_map(|found| &found.readers) {
            if permissions.may_describe(Resource::Group(id)) {
                let sum = groups.entry(id).or_insert(Backlog::ZERO);
                *sum = sum.plus(*lag);
            }
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, lag)| Reverse(lag.lag_records));
        let listed = groups.iter().take(UNPAGED_MAX).map(|(id, lag)| {
            json!({ "id": id, "lag_records": lag.lag_records, "lag_seconds": lag.lag_seconds })
        });
        Ok(json!({
            "topic": Row::new(&surveyed.0, &image, topic, sum),
            "settings": permissions.may_describe_configs(name).then(|| settings(&image, topic)),
            "groups": Vec::from_iter(listed),
            "group_count": groups.len(),
            "gaps": gathered.gaps,
        }))
    }

    /// Adds rates and sizes to the rows of consecutive partitions. They are null where no leader has answered.
    pub(super) async fn add_loads(
        &self,
        image: &Image,
        topic: &Topic,
        first: usize,
        rows: &mut [Value],
    ) {
        let index = |index: usize| i32::try_from(index).unwrap_or(i32::MAX);
        let partitions = index(first)..index(first.saturating_add(rows.len()));
        let gathered = self
            .look_up(image, Lookup::Loads(topic.id.0, partitions.clone()))
            .await
            .unwrap_or_default();
        for (index, row) in partitions.zip(rows) {
            // Followers serve consumers too.
            let loads = gathered
                .found
                .values()
                .filter_map(|found| found.loads.get(&index));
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
    fn new(
        status: &Status,
        image: &Image,
        topic: &'a Topic,
        sum: Option<&corelog_metrics::Topic>,
    ) -> Self {
        let sum = sum.filter(|_| {
            topic
                .partitions()
                .iter()
                .all(|one| is_measured(status, one))
        });
        // The reports of earlier versions count no records.
        let has_records = status.nodes.len() == 1 || image.level() >= LEVEL_OF_LOOKUPS;
        Self {
            name: &topic.name,
            partitions: topic.partition_count(),
            replicas: topic.replication(),
            in_records_per_second: sum
                .filter(|_| has_records)
                .map(|sum| sum.in_records_per_second),
            in_bytes_per_second: sum.map(|sum| sum.in_bytes_per_second),
            out_bytes_per_second: sum.map(|sum| sum.out_bytes_per_second),
            size_bytes: sum.map(|sum| sum.size_bytes),
        }
    }
}

/// Whether a replica runs, and all that run have told their figures.
fn is_measured(status: &Status, partition: &Partition) -> bool {
    let runs = |node: &&Node| {
        node.is_reachable && partition.replicas.iter().any(|one| one.node.0 == node.id)
    };
    let mut running = status.nodes.iter().filter(runs).peekable();
    running.peek().is_some() && running.all(|node| node.figures.is_some())
}

/// Those that differ from the built-in default, or from what the topic would have without its own setting.
fn settings(image: &Image, topic: &Topic) -> Vec<Value> {
    let [inherited, built_in] =
        [image, &Image::default()].map(|image| image.describe_topic_of(&Default::default()));
    let all = image
        .describe_topic(topic)
        .into_iter()
        .zip(inherited)
        .zip(built_in);
    let differing = all.filter_map(|((own, inherited), built_in)| {
        let default = [inherited.value, built_in.value]
            .into_iter()
            .find(|value| *value != own.value)?;
        let set_on = match own.source {
            ConfigSource::Default => return None,
            ConfigSource::DynamicTopic => "topic",
            _ => "brokers",
        };
        Some(json!({
            "name": own.name,
            "value": own.value,
            "default": default,
            "set_on": set_on,
            "documentation": own.documentation,
        }))
    });
    differing.collect()
}
