//! Lists the groups of one cluster, and detects whether the list may be incomplete.

use corelog_client::{ListedGroup, TopicFilter};

use super::side::ClusterSide;
use crate::{Difference, DifferenceKind, Error, Severity};

/// The internal topic whose partition leaders are the group coordinators.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Lists the groups, and adds a difference to `failures` for each reason why some may be missing.
pub(crate) async fn list_groups(
    side: &ClusterSide,
    failures: &mut Vec<Difference>,
) -> Result<Vec<ListedGroup>, Error> {
    let failed = |error| side.request_error(error, "list the groups");
    let (listed, failed_brokers) = side.client.list_reachable_groups().await.map_err(failed)?;

    // A named request would be logged as a denial where the user may not describe this topic.
    let metadata = side.client.metadata(TopicFilter::All).await.map_err(failed)?;
    let partitions =
        metadata.topics.get(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions.values());
    let coordinators: Vec<_> = partitions.map(|partition| partition.leader).collect();

    let incomplete = |reason: String| {
        let message = format!("groups may be missing: {reason}");
        Difference::new(DifferenceKind::Groups, Severity::Blocking, message)
            .with_remedy(format!("Check the brokers of the {}, and try again.", side.name))
    };

    for (broker, error) in failed_brokers {
        if coordinators.is_empty() || coordinators.contains(&Some(broker.node)) {
            let action = format!("list the groups of broker {}", broker.node);
            failures.push(incomplete(side.request_error(error, &action).to_string()));
        }
    }

    // A group that only an offline partition knows would move without its offsets.
    if coordinators.contains(&None) {
        let reason = format!("partitions of {OFFSETS_TOPIC} are offline at the {}", side.name);
        failures.push(incomplete(reason).transient());
    }

    Ok(listed)
}
