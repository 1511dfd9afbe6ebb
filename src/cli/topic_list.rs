//! What `corelog topic list` prints.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_client::{Client, TopicMetadata};
use corelog_metrics::words::bytes;
use corelog_metrics::{Detail, Topic};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::common::{Common, Failure, print, print_json, table};

/// The list waits no longer for sizes and rates. It is printed without those that are missing then.
const FIGURES_WAIT: Duration = Duration::from_secs(4);

pub(super) async fn list(
    client: &Client,
    common: &Common,
    topics: &[(&String, &TopicMetadata)],
) -> Result<(), Failure> {
    let (sizes, rates) = tokio::join!(sizes(client), rates(client));
    let figures = |name: &str| {
        let rate = rates.get(name);
        [
            sizes.get(name).copied(),
            rate.map(|topic| topic.in_bytes_per_second),
            rate.map(|topic| topic.out_bytes_per_second),
        ]
    };
    if common.is_json() {
        let values = topics.iter().map(|(name, topic)| {
            let [size, written, read] = figures(name);
            json!({
                "name": name,
                "id": topic.id.to_string(),
                "partitions": topic.partitions.len(),
                "replicas": replicas(topic),
                "internal": topic.internal,
                "size_bytes": size,
                "in_bytes_per_second": written,
                "out_bytes_per_second": read,
            })
        });
        return print_json(&values.collect());
    }
    let rows = topics.iter().map(|(name, topic)| {
        let counts = [topic.partitions.len(), replicas(topic)].map(|count| count.to_string());
        // A cell has no space, because scripts split lines there.
        let cell =
            |figure: Option<u64>| figure.map_or("-".to_owned(), |n| bytes(n).replace(' ', ""));
        [&[(*name).clone()][..], &counts, &figures(name).map(cell)].concat()
    });
    let head = ["NAME", "PARTITIONS", "REPLICAS", "SIZE", "IN/S", "OUT/S"];
    print(&table(&head, &rows.collect::<Vec<_>>()))
}

pub(super) fn replicas(topic: &TopicMetadata) -> usize {
    let counts = topic.partitions.values().map(|p| p.replicas.len());
    counts.max().unwrap_or(0)
}

/// The bytes of all replicas on the brokers that answer. Apache Kafka tells them too.
async fn sizes(client: &Client) -> BTreeMap<String, u64> {
    let mut asked = JoinSet::new();
    for node in client.known().brokers.keys().copied() {
        let client = client.clone();
        asked.spawn(async move { timeout(FIGURES_WAIT, client.describe_log_dirs(node)).await });
    }
    let dirs = asked
        .join_all()
        .await
        .into_iter()
        .flatten()
        .flatten()
        .flatten();
    let mut sizes = BTreeMap::new();
    for replica in dirs.flat_map(|dir| dir.replicas) {
        *sizes.entry(replica.partition.topic).or_default() += replica.bytes;
    }
    sizes
}

/// Of the busiest topics. Empty until all nodes tell their figures, because the rate of one node would mislead.
async fn rates(client: &Client) -> BTreeMap<String, Topic> {
    let status = timeout(FIGURES_WAIT, client.status(Detail::Figures)).await;
    let status = status.ok().and_then(Result::ok).flatten();
    let status = status.filter(|status| status.is_upgrade_finalized || status.nodes.len() == 1);
    let topics = status.into_iter().flat_map(|status| status.topics);
    topics.map(|topic| (topic.name.clone(), topic)).collect()
}
