//! The lag of many groups at once, for `corelog group list`. It asks only what Apache Kafka answers too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::Offset;
use corelog_client::{Client, ListedGroup, OffsetAt, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::group_details::{led, positions};

/// Groups whose offsets are asked for at a time.
const ASKED_MAX: usize = 32;
/// For the groups' offsets, and again for the partitions' ends.
const ANSWERS_WAIT: Duration = Duration::from_secs(10);

type Offsets = BTreeMap<TopicPartition, Offset>;

/// By group id, from its committed offsets. A group is missing if it has none, or if a part of its lag is not known.
pub(super) async fn lags(client: &Client, groups: &[ListedGroup]) -> BTreeMap<String, i64> {
    let committed = committed(client, groups).await;
    let all: BTreeSet<TopicPartition> = committed
        .iter()
        .flat_map(|(_, of)| of.keys())
        .cloned()
        .collect();
    if all.is_empty() {
        return BTreeMap::new();
    }
    let asked = async {
        let (led, deleted) = led(client, &all).await.ok()?;
        Some((positions(client, &led, OffsetAt::Latest).await, deleted))
    };
    let (ends, deleted) = timeout(ANSWERS_WAIT, asked)
        .await
        .ok()
        .flatten()
        .unwrap_or_default();
    let lags = committed.into_iter().filter_map(|(group, offsets)| {
        let existing = offsets.iter().filter(|(p, _)| !deleted.contains(&p.topic));
        let lags = existing.map(|(partition, at)| Some((ends.get(partition)?.0 - at.0).max(0)));
        Some((group, lags.sum::<Option<i64>>()?))
    });
    lags.collect()
}

/// Of the groups that have offsets, and whose coordinators tell them in time.
async fn committed(client: &Client, groups: &[ListedGroup]) -> Vec<(String, Offsets)> {
    let (mut found, until) = (Vec::new(), Instant::now() + ANSWERS_WAIT);
    for some in groups.chunks(ASKED_MAX) {
        let mut asked = JoinSet::new();
        for group in some {
            let (client, id, is_share) = (client.clone(), group.id.clone(), group.kind == "share");
            asked.spawn(timeout_at(until, async move {
                let offsets = match is_share {
                    true => client.share_starts(&id).await,
                    false => client.committed(&id).await,
                };
                offsets.map(|offsets| (id, offsets))
            }));
        }
        found.extend(asked.join_all().await.into_iter().flatten().flatten());
    }
    found.retain(|(_, offsets)| !offsets.is_empty());
    found
}
