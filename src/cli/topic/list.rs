//! The output of `corelog topic list`, with each topic's size and throughput.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_client::{Client, TopicMetadata};
use corelog_metrics::humanize::format_bytes;
use corelog_metrics::{StatusDetail, TopicOverview};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connection::flags::CommonArgs;
use crate::output::error::CommandError;
use crate::output::print::{print, print_json};
use crate::output::terminal::format_table;

/// How long the list waits for sizes and rates. It is then printed without the missing ones.
const METRICS_TIMEOUT: Duration = Duration::from_secs(4);

/// Fetches the sizes and rates, and prints one row per topic.
pub(super) async fn print_topic_list(
    client: &Client,
    common: &CommonArgs,
    topics: &[(&String, &TopicMetadata)],
) -> Result<(), CommandError> {
    let (sizes, rates) = tokio::join!(fetch_topic_sizes(client), fetch_topic_rates(client));
    let metrics = |name: &str| {
        let rate = rates.get(name);
        [
            sizes.get(name).copied(),
            rate.map(|topic| topic.in_bytes_per_second),
            rate.map(|topic| topic.out_bytes_per_second),
        ]
    };

    if common.is_json() {
        let values = topics.iter().map(|(name, topic)| {
            let [size, written, read] = metrics(name);
            json!({
                "name": name,
                "id": topic.id.to_string(),
                "partitions": topic.partitions.len(),
                "replicas": replication_factor(topic),
                "internal": topic.internal,
                "size_bytes": size,
                "in_bytes_per_second": written,
                "out_bytes_per_second": read,
            })
        });
        return print_json(&values.collect());
    }

    let rows = topics.iter().map(|(name, topic)| {
        let counts =
            [topic.partitions.len(), replication_factor(topic)].map(|count| count.to_string());
        // A cell has no space, because scripts split lines there.
        let cell = |metric: Option<u64>| {
            metric.map_or("-".to_owned(), |n| format_bytes(n).replace(' ', ""))
        };
        [&[(*name).clone()][..], &counts, &metrics(name).map(cell)].concat()
    });

    let header = ["NAME", "PARTITIONS", "REPLICAS", "SIZE", "IN/S", "OUT/S"];
    print(&format_table(&header, &rows.collect::<Vec<_>>()))
}

/// Returns the highest number of replicas among the topic's partitions.
pub(super) fn replication_factor(topic: &TopicMetadata) -> usize {
    topic.partitions.values().map(|p| p.replicas.len()).max().unwrap_or(0)
}

/// Returns the bytes of each topic, summed over its replicas on the brokers that respond. Works
/// with Apache Kafka too.
async fn fetch_topic_sizes(client: &Client) -> BTreeMap<String, u64> {
    let mut requests = JoinSet::new();
    for node in client.cached_metadata().brokers.keys().copied() {
        let client = client.clone();
        requests
            .spawn(async move { timeout(METRICS_TIMEOUT, client.describe_log_dirs(node)).await });
    }

    // Skip the requests that timed out or failed.
    let dirs = requests.join_all().await.into_iter().flatten().flatten().flatten();
    let mut sizes = BTreeMap::new();
    for replica in dirs.flat_map(|dir| dir.replicas) {
        *sizes.entry(replica.partition.topic).or_default() += replica.bytes;
    }
    sizes
}

/// Returns the throughput of the busiest topics, by name. Empty if the cluster reports none.
async fn fetch_topic_rates(client: &Client) -> BTreeMap<String, TopicOverview> {
    let status = timeout(METRICS_TIMEOUT, client.status(StatusDetail::Metrics)).await;
    let status = status.ok().and_then(Result::ok).flatten();
    let topics = status.into_iter().flat_map(|status| status.topics);
    topics.map(|topic| (topic.name.clone(), topic)).collect()
}
