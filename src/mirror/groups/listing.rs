//! Lists the groups of one cluster, and finds out whether the list may lack some.

use corelog_client::{ListedGroup, TopicFilter};

use super::side::Side;
use crate::{Difference, DifferenceKind, Error, Severity};

/// The leaders of this topic's partitions are the coordinators of groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Returns the groups, and adds a difference to `gaps` for each reason why some may be missing.
pub(crate) async fn list_groups(
    side: &Side,
    gaps: &mut Vec<Difference>,
) -> Result<Vec<ListedGroup>, Error> {
    let failed = |error| side.error(error, "list the groups");
    let (listed, silent) = side.client.list_known_groups().await.map_err(failed)?;
    // A named request would be logged as a denial where the user may not describe this topic.
    let metadata = side
        .client
        .metadata(TopicFilter::All)
        .await
        .map_err(failed)?;
    let partitions = metadata
        .topics
        .get(OFFSETS_TOPIC)
        .into_iter()
        .flat_map(|topic| topic.partitions.values());
    let coordinators: Vec<_> = partitions.map(|partition| partition.leader).collect();
    let mut add = |severity, why: String| {
        let gap = Difference::new(
            DifferenceKind::Groups,
            severity,
            format!("groups may be missing: {why}"),
        );
        gaps.push(gap.with_remedy(format!(
            "Check the brokers of the {}, and try again.",
            side.name
        )));
    };
    for (broker, error) in silent {
        if coordinators.is_empty() || coordinators.contains(&Some(broker.node)) {
            add(
                Severity::Blocking,
                side.error(error, &format!("list the groups of broker {}", broker.node))
                    .to_string(),
            );
        }
    }
    // The groups that either cluster lists are requested by name, and block if they are offline.
    if coordinators.contains(&None) {
        add(
            Severity::Warning,
            format!(
                "partitions of {OFFSETS_TOPIC} are offline at the {}",
                side.name
            ),
        );
    }
    Ok(listed)
}
