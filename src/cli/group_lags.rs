//! The lag of many groups at once, for `corelog group list`. It asks only what Apache Kafka answers too.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_client::{Client, ListedGroup};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::group_details::{Row, add_log_offsets, commits, lag};

/// Groups whose offsets are asked for at a time.
const ASKED_MAX: usize = 32;
/// For the groups' offsets, and again for the partitions' ends.
const ANSWERS_WAIT: Duration = Duration::from_secs(10);

/// By group id. A group is missing if it has no partitions, or if a part of its lag is not known.
pub(super) async fn lags(client: &Client, groups: &[ListedGroup]) -> BTreeMap<String, u64> {
    let mut groups = committed(client, groups).await;
    let all: Vec<&mut Row> = groups.iter_mut().flat_map(|(_, rows)| rows).collect();
    if !all.is_empty() {
        // After a failure, the rows have no ends.
        drop(timeout(ANSWERS_WAIT, add_log_offsets(client, all)).await);
    }
    let known = |(id, rows): (String, Vec<Row>)| Some((id, lag(&rows)?));
    groups.into_iter().filter_map(known).collect()
}

/// Of the groups that have partitions, and whose coordinators tell them in time.
async fn committed(client: &Client, groups: &[ListedGroup]) -> Vec<(String, Vec<Row>)> {
    let mut found = Vec::new();
    let until = Instant::now() + ANSWERS_WAIT;
    for some in groups.chunks(ASKED_MAX) {
        let mut asked = JoinSet::new();
        for group in some {
            let client = client.clone();
            let id = group.id.clone();
            asked.spawn(timeout_at(until, async move {
                let described = client.describe_group(&id).await.ok()?;
                let rows = commits(&client, &id, &described).await.ok()?;
                Some((id, rows))
            }));
        }
        found.extend(asked.join_all().await.into_iter().flatten().flatten());
    }
    found.retain(|(_, rows)| !rows.is_empty());
    found
}
