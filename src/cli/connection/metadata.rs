//! Fetches the metadata of topics, with a bounded wait for their leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_client::{Client, Error, TopicFilter, TopicMetadata};

/// How long a command waits for offline partitions to get a leader, before it continues without
/// them.
pub(crate) const LEADERS_WAIT: Duration = Duration::from_secs(3);

/// Fetches the metadata of the named topics. Waits at most [`LEADERS_WAIT`] for offline partitions,
/// so that they don't block the others.
pub(crate) async fn fetch_topics(
    client: &Client,
    names: &[String],
) -> Result<BTreeMap<String, TopicMetadata>, Error> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let filter = TopicFilter::Named(&names);
    client.topics_with_leader_wait(filter, LEADERS_WAIT).await
}
