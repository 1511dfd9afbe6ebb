//! The comparison of topics: those that a switch would leave behind.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Exclusion, Role};
use corelog_client::{Metadata, MirroredTopic, TopicFilter};

use super::unpaired::{Listing, Listings, Unpaired};
use crate::cluster::Cluster;
use crate::difference::{Scope, SwitchDirection};
use crate::{Difference, DifferenceKind, Error, Note, Selection, Severity, Sides, Step};

/// The topics of both clusters, as they were just read.
pub(super) struct Inventory {
    source: Metadata,
    source_mirrors: BTreeMap<String, MirroredTopic>,
    destination: Metadata,
    destination_mirrors: BTreeMap<String, MirroredTopic>,
}

/// The selected topics without a mirror. A switch also warns of those that only the stored
/// patterns select.
pub(crate) async fn differences(scope: &Scope<'_>) -> Result<Vec<Difference>, Error> {
    let sides = scope.sides;
    let is_switch = scope.switch.is_some();
    if !is_switch && scope.direction == SwitchDirection::ToSource && scope.topics.is_empty() {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    let mut of_pair = None;
    if is_switch {
        of_pair = stored_selection(sides).await?;
        found.extend(of_pair.is_none().then(unknown_patterns));
    }
    let inventory = Inventory::read(sides).await?;
    if is_switch {
        for topic in inventory.destination_mirrors.values() {
            found.extend(missed_by_plan(scope, topic));
        }
    }
    let is_known = |name: &str| {
        scope.selection.matches(name) || of_pair.as_ref().is_some_and(|all| all.matches(name))
    };
    for (name, reason) in inventory
        .listings()
        .unpaired(&sides.destination, is_known)
        .await?
    {
        let is_selected = scope.selection.matches(&name);
        let blocks = reason.blocks(scope.direction);
        // `run` compares in both directions, and reports each warning once.
        let is_reported = scope.direction == SwitchDirection::ToDestination
            && !matches!(reason, Unpaired::Excluded);
        if is_selected && blocks {
            found.push(reason.to_difference(&name, Severity::Blocking));
        } else if blocks || (is_selected && (is_switch || is_reported)) {
            found.push(reason.to_difference(&name, Severity::Warning));
        }
    }
    Ok(found)
}

/// The topics that hold the state of these groups, and that would not move with them.
pub(crate) async fn of_groups(
    scope: &Scope<'_>,
    groups: &[&str],
) -> Result<Vec<Difference>, Error> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let groups = BTreeSet::from_iter(groups.iter().copied());
    let metadata = (scope.old_primary().metadata(TopicFilter::All).await)
        .map_err(|error| Error::of(error, "list the topics of the groups' cluster"))?;
    let mut owned = Vec::new();
    for name in metadata.topics.keys() {
        if scope
            .topics
            .binary_search_by(|topic| topic.name.cmp(name))
            .is_err()
        {
            owned.extend(owner(name, &groups).map(|group| (name.as_str(), group)));
        }
    }
    if owned.is_empty() {
        return Ok(Vec::new());
    }
    let destination = &scope.sides.destination;
    let mirrors = Cluster::destination(destination).mirrored().await?;
    let names = Vec::from_iter(owned.iter().map(|(name, _)| *name));
    let mut stored = (destination.pair_topics(&names).await)
        .map_err(|error| Error::of(error, "read the destination's excluded topics"))?;
    let found = owned.into_iter().filter_map(|(name, group)| {
        let exclusion = stored
            .remove(name)
            .and_then(|stored| stored.ok()?.exclusion);
        let (severity, state, remedy) = judge_owned(scope, mirrors.get(name), exclusion)?;
        let message = format!("topic '{name}' belongs to group '{group}', and {state}");
        let difference = Difference::new(DifferenceKind::Topics, severity, message);
        Some(
            difference
                .with_topic(name)
                .with_group(group)
                .with_remedy(remedy),
        )
    });
    Ok(found.collect())
}

/// Whether the name is that of an internal topic of the Kafka Streams application with this id.
pub(crate) fn belongs_to(topic: &str, group: &str) -> bool {
    let Some(rest) = topic
        .strip_prefix(group)
        .filter(|rest| rest.starts_with('-'))
    else {
        return false;
    };
    let is_of_foreign_key_join =
        rest.ends_with("-topic") && rest.to_ascii_lowercase().contains("-subscription-");
    rest.ends_with("-changelog") || rest.ends_with("-repartition") || is_of_foreign_key_join
}

/// The difference for a selected topic that got its present role only after the switch's plan.
fn missed_by_plan(scope: &Scope<'_>, topic: &MirroredTopic) -> Option<Difference> {
    let name = &topic.name;
    let old_role = match scope.direction {
        SwitchDirection::ToDestination => Role::Mirror,
        SwitchDirection::ToSource => Role::Writable,
    };
    let is_missed = topic.target.role == old_role
&& scope.topics.binary_search_by(|planned| planned.name.cmp(name)).is_err()
&& scope.selection.matches(name)
// The topics of an interrupted switch join the scope behind the fence.
&& Note::of(&topic.target).is_ok_and(|note| note.step == Step::None);
    is_missed.then(|| {
        let message =
            format!("topic '{name}' is newer than the plan, so this switch leaves it out");
        Difference::new(DifferenceKind::Topics, Severity::Blocking, message)
            .with_topic(name)
            .with_remedy("Run the command again.")
    })
}

/// The group with the longest id to which the topic belongs.
fn owner<'a>(topic: &'a str, groups: &BTreeSet<&str>) -> Option<&'a str> {
    let mut prefixes = topic.rmatch_indices('-').map(|(end, _)| &topic[..end]);
    prefixes.find(|prefix| groups.contains(prefix) && belongs_to(topic, prefix))
}

/// The severity, state and remedy of a group's topic that the scope lacks. None if it has moved.
fn judge_owned(
    scope: &Scope<'_>,
    record: Option<&MirroredTopic>,
    exclusion: Option<Exclusion>,
) -> Option<(Severity, &'static str, &'static str)> {
    let is_promotion = scope.direction == SwitchDirection::ToDestination;
    match (record, exclusion) {
        (Some(record), _) => {
            let has_moved = (record.target.role == Role::Writable) == is_promotion;
            let remedy = "Name all topics of the application in one command.";
            // The scope of `run` lacks the topics of other mirror processes.
            let is_left_out = scope.switch.is_some() && !scope.selection.matches(&record.name);
            (is_left_out && !has_moved).then_some((
                Severity::Blocking,
                "this switch leaves it out",
                remedy,
            ))
        }
        (None, Some(Exclusion::PromotedDeleted(_))) if is_promotion => None,
        (None, Some(Exclusion::Requested)) => Some((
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

/// The patterns of all mirror processes of this pair. None if none is stored.
async fn stored_selection(sides: &Sides) -> Result<Option<Selection>, Error> {
    let stored = super::stored::read_patterns(&sides.destination).await?;
    let of_pair = (stored.unwrap_or_default().into_keys())
        .filter(|stored| stored.source_cluster == sides.source_cluster);
    let patterns = Vec::from_iter(of_pair.map(|stored| stored.pattern));
    Ok(Selection::parse(&patterns)
        .ok()
        .filter(|_| !patterns.is_empty()))
}

fn unknown_patterns() -> Difference {
    let message = "the mirror's patterns are not known, so only the named topics were compared";
    Difference::new(DifferenceKind::Topics, Severity::Warning, message).with_remedy(
        "This version's 'corelog mirror run' stores them once the destination has feature level 7.",
    )
}

impl Inventory {
    pub(super) async fn read(sides: &Sides) -> Result<Self, Error> {
        // A broker that is cut off from its controller lacks the newest topics.
        let source = (sides.source.metadata_from_all(TopicFilter::All).await)
            .map_err(|error| Error::of(error, "list the source's topics"))?;
        let destination = (sides.destination.metadata(TopicFilter::All).await)
            .map_err(|error| Error::of(error, "list the destination's topics"))?;
        let mut source_mirrors = BTreeMap::new();
        if sides.source_has_roles {
            source_mirrors = Cluster::source(&sides.source).mirrored().await?;
        }
        Ok(Self {
            source,
            source_mirrors,
            destination,
            destination_mirrors: Cluster::destination(&sides.destination).mirrored().await?,
        })
    }

    pub(super) fn listings(&self) -> Listings<'_> {
        Listings {
            source: Listing {
                metadata: &self.source,
                mirrors: &self.source_mirrors,
            },
            destination: Listing {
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
            (
                "shop-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic",
                Some("shop"),
            ),
            ("shop-join-subscription-registration-topic", Some("shop")),
            ("shop-orders", None),
            ("shopping-counts-changelog", None),
        ] {
            assert_eq!(owner(topic, &groups), expected, "{topic}");
        }
    }
}
