//! Computes the lag of many groups at once, for `corelog group list`. It uses only requests that
//! Apache Kafka supports too.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_client::{Client, ListedGroup};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::details::{GroupPartitionRow, add_log_offsets, fetch_committed_rows, total_lag};

/// The number of groups whose offsets are requested concurrently.
const CONCURRENT_GROUPS_MAX: usize = 32;
/// The time limit for fetching all committed offsets, and again for fetching the log offsets.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the total lag by group id. A group is missing if it has no partitions, or if a part of
/// its lag is unknown.
pub(crate) async fn fetch_group_lags(
    client: &Client,
    groups: &[ListedGroup],
) -> BTreeMap<String, u64> {
    let mut groups = fetch_committed_by_group(client, groups).await;
    let all_rows: Vec<&mut GroupPartitionRow> =
        groups.iter_mut().flat_map(|(_, rows)| rows).collect();
    if !all_rows.is_empty() {
        // After a failure the rows have no end offsets, so their lag stays unknown.
        drop(timeout(OFFSETS_TIMEOUT, add_log_offsets(client, all_rows)).await);
    }

    let known_lag = |(id, rows): (String, Vec<GroupPartitionRow>)| Some((id, total_lag(&rows)?));
    groups.into_iter().filter_map(known_lag).collect()
}

/// Returns the id and committed offsets of each group that has partitions, and whose coordinator
/// responds in time.
async fn fetch_committed_by_group(
    client: &Client,
    groups: &[ListedGroup],
) -> Vec<(String, Vec<GroupPartitionRow>)> {
    let mut rows_by_group = Vec::new();
    let deadline = Instant::now() + OFFSETS_TIMEOUT;
    for chunk in groups.chunks(CONCURRENT_GROUPS_MAX) {
        let mut requests = JoinSet::new();
        for group in chunk {
            let client = client.clone();
            let id = group.id.clone();
            requests.spawn(timeout_at(deadline, async move {
                let described = client.describe_group(&id).await.ok()?;
                let rows = fetch_committed_rows(&client, &id, &described).await.ok()?;
                Some((id, rows))
            }));
        }
        rows_by_group.extend(requests.join_all().await.into_iter().flatten().flatten());
    }

    rows_by_group.retain(|(_, rows)| !rows.is_empty());
    rows_by_group
}
