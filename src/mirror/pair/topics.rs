//! Finds the topics that a switch would leave behind.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorExclusion, MirrorRole};
use corelog_client::{Metadata, MirroredTopic, TopicFilter};

use super::unpaired::{TopicListing, TopicListings, UnpairedReason};
use crate::cluster::ClusterClient;
use crate::difference::{ComparisonScope, SwitchDirection};
use crate::{
    ClusterPair, Difference, DifferenceKind, Error, Severity, SwitchStep, TopicNote, TopicSelection,
};

/// A snapshot of the topics and mirror targets of both clusters.
pub(super) struct TopicInventory {
    source: Metadata,
    source_mirrors: BTreeMap<String, MirroredTopic>,
    destination: Metadata,
    destination_mirrors: BTreeMap<String, MirroredTopic>,
}

/// Returns the differences for selected topics that have no mirror. A switch also warns of the
/// topics that only the stored patterns select.
pub(crate) async fn differences(scope: &ComparisonScope<'_>) -> Result<Vec<Difference>, Error> {
    let sides = scope.sides;
    let is_switch = scope.switch.is_some();
    if !is_switch && scope.direction == SwitchDirection::ToSource && scope.topics.is_empty() {
        return Ok(Vec::new());
    }

    let mut differences = Vec::new();
    let mut pair_selection = None;
    if is_switch {
        pair_selection = stored_selection(sides).await?;
        differences.extend(pair_selection.is_none().then(unknown_patterns_warning));
    }

    let inventory = TopicInventory::read(sides).await?;
    if is_switch {
        for topic in inventory.destination_mirrors.values() {
            differences.extend(missed_by_plan(scope, topic));
        }
    }

    let is_compared = |name: &str| {
        scope.selection.matches(name)
            || pair_selection.as_ref().is_some_and(|stored| stored.matches(name))
    };
    for (name, reason) in
        inventory.listings().find_unpaired(&sides.source, &sides.destination, is_compared).await?
    {
        let is_selected = scope.selection.matches(&name);
        // A failback may have left the clients on the source's older topic of this name.
        let is_ambiguous =
            is_switch && is_selected && matches!(reason, UnpairedReason::PromotedRecreated);
        let blocks = reason.blocks(scope.direction) || is_ambiguous;
        // `run` compares in both directions, and reports each warning once.
        let is_reported = scope.direction == SwitchDirection::ToDestination
            && !matches!(reason, UnpairedReason::Excluded);

        if is_selected && blocks {
            differences.push(reason.to_difference(&name, Severity::Blocking));
        } else if blocks || (is_selected && (is_switch || is_reported)) {
            differences.push(reason.to_difference(&name, Severity::Warning));
        }
    }

    Ok(differences)
}

/// Returns the differences for the Kafka Streams topics that hold the state of these groups, and
/// that would not move with them.
pub(crate) async fn group_topic_differences(
    scope: &ComparisonScope<'_>,
    groups: &[&str],
) -> Result<Vec<Difference>, Error> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }

    let groups = BTreeSet::from_iter(groups.iter().copied());
    let metadata = (scope.old_primary().metadata(TopicFilter::All).await)
        .map_err(|error| Error::from_client(error, "list the topics of the groups' cluster"))?;
    let mut owned = Vec::new();
    for name in metadata.topics.keys() {
        if scope.topics.binary_search_by(|topic| topic.name.cmp(name)).is_err() {
            owned.extend(owning_group(name, &groups).map(|group| (name.as_str(), group)));
        }
    }

    if owned.is_empty() {
        return Ok(Vec::new());
    }

    let destination = &scope.sides.destination;
    let mirrors = ClusterClient::destination(destination).mirrored_topics().await?;
    let names = Vec::from_iter(owned.iter().map(|(name, _)| *name));
    let mut stored = (destination.topic_mirror_configs(&names).await)
        .map_err(|error| Error::from_client(error, "read the destination's excluded topics"))?;

    let differences = owned.into_iter().filter_map(|(name, group)| {
        let exclusion = stored.remove(name).and_then(|configs| configs.ok()?.exclusion);
        let (severity, state, remedy) = assess_group_topic(scope, mirrors.get(name), exclusion)?;
        let message = format!("topic '{name}' belongs to group '{group}', and {state}");
        let difference = Difference::new(DifferenceKind::Topics, severity, message);
        Some(difference.with_topic(name).with_group(group).with_remedy(remedy))
    });
    Ok(differences.collect())
}

/// Returns whether `topic` is named like an internal topic of the Kafka Streams application whose
/// id is `group`.
pub(crate) fn is_streams_topic_of(topic: &str, group: &str) -> bool {
    let Some(rest) = topic.strip_prefix(group).filter(|rest| rest.starts_with('-')) else {
        return false;
    };
    let is_foreign_key_join =
        rest.ends_with("-topic") && rest.to_ascii_lowercase().contains("-subscription-");
    rest.ends_with("-changelog") || rest.ends_with("-repartition") || is_foreign_key_join
}

/// Returns a difference if the topic is selected, but got its current role only after the switch
/// was planned.
fn missed_by_plan(scope: &ComparisonScope<'_>, topic: &MirroredTopic) -> Option<Difference> {
    let name = &topic.name;
    let old_role = match scope.direction {
        SwitchDirection::ToDestination => MirrorRole::Mirror,
        SwitchDirection::ToSource => MirrorRole::Writable,
    };
    let is_missed = topic.target.role == old_role
&& scope.topics.binary_search_by(|planned| planned.name.cmp(name)).is_err()
&& scope.selection.matches(name)
// The topics of an interrupted switch join the scope only after fencing.
&& TopicNote::from_target(&topic.target).is_ok_and(|note| note.step == SwitchStep::None);

    is_missed.then(|| {
        let message =
            format!("topic '{name}' is newer than the plan, so this switch leaves it out");
        Difference::new(DifferenceKind::Topics, Severity::Blocking, message)
            .with_topic(name)
            .with_remedy("Run the command again.")
    })
}

/// Returns the group of which this is an internal Kafka Streams topic. The longest id wins.
fn owning_group<'a>(topic: &'a str, groups: &BTreeSet<&str>) -> Option<&'a str> {
    let mut prefixes = topic.rmatch_indices('-').map(|(end, _)| &topic[..end]);
    prefixes.find(|prefix| groups.contains(prefix) && is_streams_topic_of(topic, prefix))
}

/// Returns the severity, description and remedy for a group's internal topic that is outside the
/// scope. Returns `None` if that is no problem, for example because the topic has moved.
fn assess_group_topic(
    scope: &ComparisonScope<'_>,
    record: Option<&MirroredTopic>,
    exclusion: Option<MirrorExclusion>,
) -> Option<(Severity, &'static str, &'static str)> {
    let is_promotion = scope.direction == SwitchDirection::ToDestination;
    match (record, exclusion) {
        (Some(record), _) => {
            let has_moved = (record.target.role == MirrorRole::Writable) == is_promotion;
            let remedy = "Name all topics of the application in one command.";
            // The scope of `run` lacks the topics of other mirror processes.
            let is_left_out = scope.switch.is_some() && !scope.selection.matches(&record.name);
            (is_left_out && !has_moved).then_some((
                Severity::Blocking,
                "this switch leaves it out",
                remedy,
            ))
        }
        (None, Some(MirrorExclusion::PromotedDeleted(_))) if is_promotion => None,
        (None, Some(MirrorExclusion::Requested)) => Some((
            Severity::Warning,
            "was excluded",
            "If the application needs it, run 'corelog mirror include'.",
        )),
        (None, _) => Some((
            Severity::Blocking,
            "is not mirrored",
            "The application would lose its state. Make --topics of 'corelog mirror run' match \
             the topic, and see 'corelog mirror status'.",
        )),
    }
}

/// Reads the stored patterns of all mirror processes of this pair. Returns `None` if there are
/// none.
async fn stored_selection(sides: &ClusterPair) -> Result<Option<TopicSelection>, Error> {
    let stored = super::stored::read_patterns(&sides.destination).await?;
    let for_source =
        stored.into_keys().filter(|entry| entry.source_cluster == sides.source_cluster_id);
    let patterns = Vec::from_iter(for_source.map(|entry| entry.pattern));
    Ok(TopicSelection::parse(&patterns).ok().filter(|_| !patterns.is_empty()))
}

/// Returns the warning that the destination stores no patterns for this pair.
fn unknown_patterns_warning() -> Difference {
    let message = "the mirror's patterns are not known, so only the named topics were compared";
    Difference::new(DifferenceKind::Topics, Severity::Warning, message)
        .with_remedy("Start 'corelog mirror run', which stores them.")
}

impl TopicInventory {
    /// Lists all topics of both clusters, and then their mirror targets.
    pub(super) async fn read(sides: &ClusterPair) -> Result<Self, Error> {
        // A broker that is cut off from its controller lacks the newest topics.
        let source = (sides.source.metadata_from_all_brokers(TopicFilter::All).await)
            .map_err(|error| Error::from_client(error, "list the source's topics"))?;
        let destination = (sides.destination.metadata(TopicFilter::All).await)
            .map_err(|error| Error::from_client(error, "list the destination's topics"))?;

        let mut source_mirrors = BTreeMap::new();
        if sides.source_has_roles {
            source_mirrors = ClusterClient::source(&sides.source).mirrored_topics().await?;
        }

        Ok(Self {
            source,
            source_mirrors,
            destination,
            destination_mirrors: ClusterClient::destination(&sides.destination)
                .mirrored_topics()
                .await?,
        })
    }

    /// Returns a borrowed view of the inventory.
    pub(super) fn listings(&self) -> TopicListings<'_> {
        TopicListings {
            source: TopicListing { metadata: &self.source, mirrors: &self.source_mirrors },
            destination: TopicListing {
                metadata: &self.destination,
                mirrors: &self.destination_mirrors,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_owns_the_internal_topics_of_streams() {
        let groups = BTreeSet::from(["shop", "shop-eu"]);
        for (topic, expected) in [
            ("shop-counts-changelog", Some("shop")),
            ("shop-eu-by-key-repartition", Some("shop-eu")),
            ("shop-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", Some("shop")),
            ("shop-join-subscription-registration-topic", Some("shop")),
            ("shop-orders", None),
            ("shopping-counts-changelog", None),
        ] {
            assert_eq!(owning_group(topic, &groups), expected, "{topic}");
        }
    }
}
