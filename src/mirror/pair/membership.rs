//! `mirror include` and `mirror exclude`: an operator decides which topics belong to the pair.

use corelog_base::{MirrorExclusion, MirrorRole, MirrorTarget, PairChange, TopicId};
use corelog_client::{Client, PairPatterns};

use super::stored::{apply_pair_changes, read_patterns};
use super::topics::TopicInventory;
use super::unpaired::UnpairedReason;
use crate::cluster::ClusterClient;
use crate::{ClusterPair, Error, ErrorKind, Severity, TopicNote, TopicSelection};

/// Allows deleted and excluded topics to be mirrored again. A topic that only the destination has
/// counts as promoted afterwards. Returns each topic's name with a message for the operator.
///
/// # Errors
/// `Refused` if a pattern matches no topic, or a topic can't be mirrored. `Client` if a request
/// fails.
pub async fn include(
    sides: &ClusterPair,
    patterns: &[String],
) -> Result<Vec<(String, String)>, Error> {
    let selection = TopicSelection::parse(patterns)?;
    let destination = &sides.destination;
    let inventory = TopicInventory::read(sides).await?;
    let listings = inventory.listings();

    let destination_topics = &listings.destination.metadata.topics;
    let names = Vec::from_iter(
        listings.source.metadata.topics.keys().chain(destination_topics.keys()).map(String::as_str),
    );
    if let Some(pattern) = selection.unmatched(&names).first() {
        let message = format!("no topic of either cluster matches '{pattern}'");
        return Err(Error::new(ErrorKind::Refused, message));
    }

    let is_selected = |name: &str| selection.matches(name);
    let find_unpaired = || listings.find_unpaired(&sides.source, destination, is_selected);
    let mut changes = Vec::new();
    for (name, reason) in find_unpaired().await? {
        if matches!(
            reason,
            UnpairedReason::Excluded
                | UnpairedReason::MirrorDeleted
                | UnpairedReason::PromotedDeleted
        ) {
            changes.push(PairChange::Include(name));
        }
    }
    apply_pair_changes(destination, &changes).await?;

    let mut lines = Vec::new();
    let mut refusals = Vec::new();
    // With the exclusions removed, this shows what else prevents a mirror.
    for (name, reason) in find_unpaired().await? {
        match reason {
            UnpairedReason::New => {
                let text = "will be mirrored by a 'corelog mirror run' whose --topics match it";
                lines.push((name, text.to_owned()));
            }
            // A topic keeps its mirror target permanently, so require its exact name.
            UnpairedReason::OnlyAtDestination
                if sides.source_has_roles && patterns.contains(&name) =>
            {
                mark_as_promoted(sides, destination_topics[&name].id).await?;
                let text = format!(
                    "counts as promoted. Now create its mirror at the source with \
                     'corelog mirror promote {name} --source FILE --reverse'"
                );
                lines.push((name, text));
            }
            _ => refusals.push(reason.to_difference(&name, Severity::Fatal).to_string()),
        }
    }

    if refusals.is_empty() {
        return Ok(lines);
    }

    refusals.extend(lines.iter().map(|(name, text)| format!("topic '{name}' {text}")));
    Err(Error::new(ErrorKind::Refused, refusals.join("\n")))
}

/// Excludes the named topics from every pair, and removes the named patterns with their stored
/// findings. Returns each name with a message for the operator.
///
/// # Errors
/// `Refused` for a mirrored topic, or a pattern that is not stored. `Client` if a request fails.
pub async fn exclude(
    destination: &Client,
    names: &[String],
) -> Result<Vec<(String, String)>, Error> {
    let stored = read_patterns(destination).await?;
    let mirrors = ClusterClient::destination(destination).mirrored_topics().await?;
    let mut changes = Vec::new();
    let mut lines = Vec::new();

    for name in names {
        let patterns = Vec::from_iter(stored.keys().filter(|key| key.pattern == *name).cloned());
        let is_reported = stored.values().flatten().any(|finding| finding.topic == *name);
        let text = if name.contains(['*', '?']) {
            if patterns.is_empty() {
                return Err(unknown_pattern_error(name, &stored));
            }
            "is no longer stored. A 'corelog mirror run' that still has this pattern stores it again"
        } else if mirrors.contains_key(name) && !is_reported {
            let message =
                format!("topic '{name}' is mirrored or promoted, so it can't be excluded");
            return Err(Error::new(ErrorKind::Refused, message));
        } else {
            changes.push(PairChange::Exclude(name.clone(), MirrorExclusion::Requested));
            "gets no mirror until you run 'corelog mirror include'"
        };

        changes.extend(patterns.into_iter().map(PairChange::RemovePattern));
        lines.push((name.clone(), text.to_owned()));
    }

    apply_pair_changes(destination, &changes).await?;
    Ok(lines)
}

/// Gives an ordinary topic the mirror target of a promoted topic that its source has deleted.
async fn mark_as_promoted(sides: &ClusterPair, topic: TopicId) -> Result<(), Error> {
    let note =
        TopicNote { source_cluster: sides.source_cluster_id.clone(), ..TopicNote::default() };
    let target = MirrorTarget {
        revision: 0,
        role: MirrorRole::Writable,
        generation: 0,
        source: TopicId::ZERO,
        reverse: false,
        note: note.encode(),
    };

    let stored = sides.destination.alter_mirror(topic, &target).await;
    stored
        .map(drop)
        .map_err(|error| Error::from_client(error, "include a topic at the destination"))
}

fn unknown_pattern_error(pattern: &str, stored: &PairPatterns) -> Error {
    let stored_patterns = Vec::from_iter(stored.keys().map(|key| key.pattern.as_str()));
    let message = format!(
        "'{pattern}' is not among the stored patterns, {stored_patterns:?}. To exclude topics, give their names"
    );
    Error::new(ErrorKind::Refused, message)
}
