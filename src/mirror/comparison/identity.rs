//! Whether the source's topics are still those that the destination's records name, and
//! whether their roles allow the switch.

use std::collections::BTreeMap;

use corelog_base::Role;
use corelog_client::{Metadata, MirroredTopic, TopicMetadata};
use corelog_wire::kafka::ErrorCode;

use crate::cluster::Cluster;
use crate::difference::{Scope, SwitchDirection};
use crate::{Difference, DifferenceKind, Error, Kind, Note, Severity, Sides};

/// Repeats this part of the comparison, just before a step that cannot be undone.
pub(crate) async fn check_identity(scope: &Scope<'_>) -> Result<(), Error> {
    let source = Cluster::source(&scope.sides.source);
    let metadata = source.newest_metadata(scope.topics).await?;
    match differences(scope, &metadata).await?.first() {
        Some(difference) => Err(Error::new(Kind::Refused, difference.to_string())),
        None => Ok(()),
    }
}

/// At most one difference per topic. The partitions of such a topic cannot be compared.
pub(super) async fn differences(
    scope: &Scope<'_>,
    source: &Metadata,
) -> Result<Vec<Difference>, Error> {
    let is_back = scope.direction == SwitchDirection::ToSource;
    let reverses = scope.switch.is_some_and(|flags| flags.reverse);
    let has_twins = scope.sides.source_has_roles && (is_back || reverses);
    let twins = if has_twins {
        Cluster::source(&scope.sides.source).mirrored().await?
    } else {
        BTreeMap::new()
    };
    let mut found = Vec::new();
    for topic in scope.topics {
        if let Some(difference) = replaced_topic(topic, source.topics.get(&topic.name)) {
            found.push(difference);
        } else if reverses {
            found.extend(irreversible(scope.sides, topic, twins.get(&topic.name))?);
        } else if has_twins {
            found.extend(wrong_role(scope, topic, twins.get(&topic.name)));
        }
    }
    Ok(found)
}

/// A difference unless `found`, the source's topic of this name, has the id on record.
pub(crate) fn replaced_topic(
    topic: &MirroredTopic,
    found: Option<&TopicMetadata>,
) -> Option<Difference> {
    const REPLACED: &str = "the source's topic was deleted or created again";
    Some(
        match found.filter(|found| found.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
            Some(found) if !found.error.is_none() => {
                let message = format!("the source doesn't describe it: {}", found.error);
                fatal(topic, &message).with_remedy("Check the topic and the mirror's ACLs there.")
            }
            Some(found) if found.id == topic.target.source => return None,
            _ if topic.target.role == Role::Mirror => fatal(topic, REPLACED).with_remedy(
                "'corelog mirror failover' makes a mirror writable without its source.",
            ),
            _ => fatal(topic, &format!("{REPLACED}, so there is no way back to it")).with_remedy(
                "The records stay here. 'corelog mirror end-reverse' ends the way back.",
            ),
        },
    )
}

/// Why the topic of a corelog source cannot take the records back.
fn wrong_role(
    scope: &Scope<'_>,
    topic: &MirroredTopic,
    twin: Option<&MirroredTopic>,
) -> Option<Difference> {
    let target = twin.map(|twin| &twin.target);
    if scope.has_new_offsets() {
        target.filter(|target| target.role != Role::Writable)?;
        return Some(fatal(topic, "the source takes no writes").with_remedy(
            "Keep the offsets with 'corelog mirror promote --reverse', or run \
             'corelog mirror failover' at the source first.",
        ));
    }
    if target.is_some_and(|target| target.role == Role::Mirror && target.source == topic.id) {
        return None;
    }
    let message = "the source is no longer its mirror, and may have other records";
    Some(fatal(topic, message).with_remedy("Add --new-offsets to 'corelog mirror failback'."))
}

/// Why `promote --reverse` cannot open a way back to the source's topic.
fn irreversible(
    sides: &Sides,
    topic: &MirroredTopic,
    twin: Option<&MirroredTopic>,
) -> Result<Option<Difference>, Error> {
    if Note::of(&topic.target)?.has_ended_reverse {
        let message = "its way back was ended, so the records can't go back at the same offsets";
        return Ok(Some(
            fatal(topic, message).with_remedy(other_way_back(sides)),
        ));
    }
    let Some(twin) = twin.filter(|twin| twin.target.reverse) else {
        return Ok(None);
    };
    // As our mirror, the source's topic would forget the way back to its own source.
    let third = Note::of(&twin.target)?.source_cluster;
    Ok((third != sides.destination_cluster).then(|| {
        let message = format!("the source sends its records back to the cluster {third}");
        fatal(topic, &message).with_remedy(
            "Leave out --reverse, or run 'corelog mirror end-reverse' against the source first.",
        )
    }))
}

/// The remedy for a promoted topic whose records can't go back at the same offsets.
pub(super) fn other_way_back(sides: &Sides) -> String {
    if sides.source_has_roles {
        format!(
            "Save what you need with 'corelog consume', delete the topic at the source, which is \
             cluster {}, and run this command again.",
            sides.source_cluster
        )
    } else {
        "'corelog mirror failback --new-offsets' appends this cluster's records to the source's."
            .to_owned()
    }
}

fn fatal(topic: &MirroredTopic, message: &str) -> Difference {
    let message = format!("topic '{}': {message}", topic.name);
    Difference::new(DifferenceKind::Topics, Severity::Fatal, message).with_topic(&topic.name)
}
